//! Alerts for a standby whose source is down, has lost its data, or still runs after the promotion.

use quorate_api::admin::PromoteRequest;
use quorate_e2e::crash::workspace::Workspace;

use crate::member::{cluster, put};
use crate::watch;

#[tokio::test]
async fn a_standby_that_has_lost_its_source_alerts_until_it_is_promoted() {
    let workspace = Workspace::create().unwrap();
    let mut source = cluster(&workspace.path().join("source"), 1, &[]).remove(0);
    let flag = format!("--standby-source={}", source.client_url());
    let mut members = cluster(workspace.path(), 1, &[&flag]);
    source.start_etcd(&[]);
    members[0].start();
    put(&members[0], "key", Vec::new()).await;
    let prometheus = watch(&workspace, &members).await;

    source.kill();
    prometheus.begin(&["QuorateStandbyLags"]).await;
    std::fs::remove_dir_all(source.data_dir()).unwrap();
    source.start_etcd(&[]);
    prometheus.begin(&["QuorateStandbyDiffers"]).await;
    members[0].standby().promote(PromoteRequest { force: true, ..Default::default() }).await.unwrap();
    prometheus.end(&["QuorateStandbyLags", "QuorateStandbyDiffers"]).await;
    prometheus.begin(&["QuorateFormerSourceRunning"]).await;
    source.kill();
    prometheus.end(&["QuorateFormerSourceRunning"]).await;
}
