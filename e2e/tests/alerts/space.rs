//! Data that grow until the quota is reached.

use std::time::Duration;

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::{AlarmRequest, AlarmType, DeleteRangeRequest, StatusRequest};
use quorate_e2e::crash::workspace::Workspace;

use crate::member::{Writer, cluster, compact, put};
use crate::watch;

const QUOTA_BYTES: usize = 8 << 20;
/// Few of these reach the quota, also where each takes its time.
const VALUE_BYTES: usize = 64 << 10;
/// Makes the quota last for 40 seconds, so that the growth alert fires before the quota is reached.
const VALUE_EVERY: Duration = Duration::from_millis(320);

#[tokio::test]
async fn reaching_the_quota_alerts_until_space_is_freed() {
    let workspace = Workspace::create().unwrap();
    let flag = format!("--quota-backend-bytes={QUOTA_BYTES}");
    let mut members = cluster(workspace.path(), 1, &[&flag]);
    members[0].start();
    put(&members[0], "first", Vec::new()).await;
    let prometheus = watch(&workspace, &members).await;

    let writer = Writer::start(&members[0], VALUE_BYTES, VALUE_EVERY);
    prometheus.begin(&["etcdExcessiveDatabaseGrowth"]).await;
    let full = [
        "QuorateQuotaNearlyReached",
        "etcdDatabaseQuotaLowSpace",
        "QuorateNoSpace",
        // Writes are rejected.
        "etcdHighNumberOfFailedGRPCRequests",
    ];
    prometheus.begin(&full).await;
    drop(writer);

    let all = DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let deleted = members[0].kv().delete_range(all).await.unwrap().into_inner();
    compact(&members[0], deleted.header.unwrap().revision).await;
    let member_id = members[0].maintenance().status(StatusRequest {}).await.unwrap().into_inner().leader;
    let disarm = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm: AlarmType::Nospace.into() };
    members[0].maintenance().alarm(disarm).await.unwrap();
    prometheus.end(&full).await;
    prometheus.end(&["etcdExcessiveDatabaseGrowth"]).await;
}
