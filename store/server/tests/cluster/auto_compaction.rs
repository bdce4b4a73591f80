//! Tests that the current leader compacts the history automatically.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;

use crate::leadership::lead;

const TIMEOUT: Duration = Duration::from_secs(180);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

async fn until_compacted(member: &Member, revision: i64) {
    let deadline = Instant::now() + TIMEOUT;
    let request = pb::RangeRequest { key: "k".into(), revision, serializable: true, ..Default::default() };
    while member.kv().range(request.clone()).await.is_ok() {
        assert!(Instant::now() < deadline, "revision {revision} is still there\n{}", member.log());
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[tokio::test]
async fn old_revisions_are_compacted_automatically_also_after_a_leadership_transfer() {
    let dir = tempfile::tempdir().unwrap();
    let members = Member::static_cluster(dir.path(), 3).into_iter();
    let mut members: Vec<Member> = members.map(|member| member.with_flag("--auto-compaction-retention=1s")).collect();
    members.iter_mut().for_each(Member::start);
    for (leads, value) in ["first", "second"].into_iter().enumerate() {
        lead(&members, leads).await;
        let old = members[0].put("k", value).await.header.unwrap().revision;
        members[0].put("k", "newer").await;
        for member in &members {
            until_compacted(member, old).await;
        }
    }
    assert_eq!(members[0].count().await.0, 1, "what is newest stays");
}
