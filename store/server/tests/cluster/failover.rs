//! Tests the fast failover with real processes.

use std::time::{Duration, Instant};

use quorate_testkit::Member;

use crate::leadership::{follow_another, lead};
use crate::live_settings::set_timers;

#[tokio::test]
async fn a_killed_leader_is_replaced_without_an_election_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    members[0].put("before", "v").await;
    let ids = lead(&members, 0).await;
    for member in &members {
        set_timers(member, 1, 1_000, 50_000).await.unwrap();
    }
    let killed = Instant::now();
    members[0].kill();
    follow_another(&members[1..], ids[0]).await;
    members[1].put("after", "v").await;
    assert!(killed.elapsed() < Duration::from_secs(40), "the election timeout expired\n{}", members[1].log());
}
