//! Tests that every member shows all alarms in `etcd_debugging_server_alarms`. Also has helpers for other tests to
//! query alarms.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::{self as pb, AlarmType};
use quorate_testkit::Member;

use crate::leadership::lead;

const TIMEOUT: Duration = Duration::from_secs(180);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The labels and values of the metric's series.
fn shown(member: &Member) -> Vec<String> {
    let (_, page) = member.get("/metrics");
    page.lines().filter_map(|line| line.strip_prefix("etcd_debugging_server_alarms")).map(str::to_owned).collect()
}

async fn until_shown(members: &[Member], wanted: &[String]) {
    let deadline = Instant::now() + TIMEOUT;
    for member in members {
        member.listens().await;
        while shown(member) != wanted {
            assert!(Instant::now() < deadline, "{} shows {:?}\n{}", member.name, shown(member), member.log());
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}

/// The members that have an alarm of this kind raised; `None` if the member does not respond.
pub async fn raised(member: &Member, kind: AlarmType) -> Option<Vec<u64>> {
    let alarms = member.maintenance().alarm(pb::AlarmRequest::default()).await.ok()?.into_inner().alarms;
    Some(alarms.into_iter().filter(|one| one.alarm == i32::from(kind)).map(|one| one.member_id).collect())
}

pub async fn until_raised(member: &Member, kind: AlarmType, wanted: &[u64]) {
    let deadline = Instant::now() + TIMEOUT;
    while raised(member, kind).await.as_deref() != Some(wanted) {
        assert!(Instant::now() < deadline, "{:?}\n{}", raised(member, kind).await, member.log());
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

async fn alarm(member: &Member, action: AlarmAction, member_id: u64) {
    let request = pb::AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Nospace.into() };
    assert_eq!(member.maintenance().alarm(request).await.unwrap().into_inner().alarms.len(), 1);
}

/// etcd instead counts the alarm commands applied since its start: 2 when an alarm is raised twice, nothing after a
/// restart, and -1 when the alarm is then disarmed.
#[tokio::test]
async fn an_alarm_is_1_on_every_member_while_it_is_raised_also_after_a_restart_and_0_when_it_is_disarmed() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    members[0].put("key", "v").await;
    until_shown(&members, &[]).await;
    let id = lead(&members, 0).await[0];
    let sample = |value: u64| format!("{{alarm_type=\"NOSPACE\",server_id=\"{id:x}\"}} {value}");

    alarm(&members[1], AlarmAction::Activate, id).await;
    alarm(&members[1], AlarmAction::Activate, id).await;
    until_shown(&members, &[sample(1)]).await;
    members[2].kill();
    members[2].start();
    members[2].until(|state| state.leader_id != 0).await;
    until_shown(&members, &[sample(1)]).await;

    alarm(&members[1], AlarmAction::Deactivate, id).await;
    until_shown(&members, &[sample(0)]).await;
    members[0].put("key", "again").await;
    assert_eq!(members[2].terminate(), Some(0), "{}", members[2].log());
    members[2].start();
    members[2].until(|state| state.leader_id != 0).await;
    until_shown(&members[..2], &[sample(0)]).await;
    until_shown(&members[2..], &[]).await;
}
