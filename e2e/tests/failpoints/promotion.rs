//! A standby that dies at any step of its promotion leaves the source as the primary, and can be promoted afterwards.

use quorate_api::admin::{PromoteRequest, StandbyStatusRequest};
use quorate_api::etcdserverpb::{PutRequest, RangeRequest};
use quorate_e2e::crash::workspace::Workspace;

use super::server::{member, settled};

/// The point at which the standby dies, and whether the source is fenced by then.
const POINTS: [(&str, bool); 3] =
    [("standby::before_fence", false), ("standby::after_fence", true), ("standby::before_promotion", true)];

fn put(key: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_that_dies_at_any_step_is_aborted_by_the_next_start() {
    let dir = Workspace::create().unwrap();
    let mut source = member(&dir, "source", None);
    source.start();
    source.until_serving().await;
    let mut standby = member(&dir, "standby", None).with_flag(&format!("--standby-source={}", source.client_url()));
    let request = PromoteRequest { allow_clients: true, ..Default::default() };
    for (point, is_fenced) in POINTS {
        standby.start_with_failpoints(&format!("{point}=panic"));
        standby.until_serving().await;
        settled(async || standby.kv().put(put(point)).await).await.unwrap();
        standby.standby().promote(request).await.unwrap_err();
        standby.until_exit().await;
        assert!(standby.log_tail().contains(point), "{}", standby.log_tail());
        assert_eq!(source.kv().put(put("direct")).await.is_err(), is_fenced, "at {point}");
        if is_fenced {
            // It dies once more, between the abort and the removal of the fence.
            standby.start_with_failpoints("standby::before_disarm=panic");
            standby.until_exit().await;
        }
        standby.start();
        // A linearizable read waits until the fence is gone.
        standby.until_serving().await;
        let state = standby.standby().status(StandbyStatusRequest {}).await.unwrap().into_inner().state.unwrap();
        assert_eq!((state.promotion, state.failure.as_str()), (None, "the standby's leader changed"), "after {point}");
        source.kv().put(put("direct")).await.unwrap();
        standby.kill();
    }
    standby.start();
    standby.until_serving().await;
    standby.standby().promote(request).await.unwrap();
    assert!(source.kv().put(put("late")).await.is_err());
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    assert_eq!(standby.kv().range(all).await.unwrap().into_inner().count, 4);
}
