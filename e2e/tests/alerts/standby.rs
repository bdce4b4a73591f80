//! Alerts for a standby whose source is down, has lost its data, or still runs after the promotion.

use quorate_api::admin::{ExportRequest, PromoteRequest, StandbyStatusRequest};
use quorate_api::etcdserverpb::CompactionRequest;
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
    members[0].kill();
    let revision = source.put("key", "changed").await.header.unwrap().revision;
    source.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
    members[0].start();
    members[0].put("seeded", "again").await;
    let prometheus = watch(&workspace, &members).await;
    prometheus.begin(&["QuorateStandbyHasExports"]).await;
    let name = members[0].standby().status(StandbyStatusRequest {}).await.unwrap().into_inner().exports.remove(0);
    members[0].standby().delete_export(ExportRequest { name }).await.unwrap();
    prometheus.end(&["QuorateStandbyHasExports"]).await;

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
