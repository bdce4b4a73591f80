//! Alerts for a standby whose source is down, or has lost its data.

use quorate_api::admin::PromoteRequest;
use quorate_e2e::crash::workspace::Workspace;

use crate::member::{Member, addresses};
use crate::watch;

#[tokio::test]
async fn a_standby_that_has_lost_its_source_alerts_until_it_is_promoted() {
    let workspace = Workspace::create().unwrap();
    let mut source = Member::cluster(&workspace, addresses(&workspace, &["source"]), &[]).remove(0);
    let flags = [format!("--standby-source={}", source.address.client_url)];
    let mut members = Member::cluster(&workspace, addresses(&workspace, &["m1"]), &flags);
    source.start();
    members[0].start();
    members[0].put("key", Vec::new()).await;
    let prometheus = watch(&workspace, &members).await;

    source.kill();
    prometheus.begin(&["QuorateStandbyLags"]).await;
    std::fs::remove_dir_all(&source.data).unwrap();
    source.start();
    prometheus.begin(&["QuorateStandbyDiffers"]).await;
    members[0].standby().promote(PromoteRequest { force: true, ..Default::default() }).await.unwrap();
    prometheus.end(&["QuorateStandbyLags", "QuorateStandbyDiffers"]).await;
}
