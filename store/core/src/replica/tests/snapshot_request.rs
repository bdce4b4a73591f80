//! Tests that each snapshot request gets exactly one snapshot (`replica/snapshot_request.rs`).

use super::*;

#[test]
fn a_member_requests_no_other_snapshot_while_one_is_being_installed() {
    let mut replica = asking();
    assert!(snapshot_to_first(&mut replica, 3, 2));
    let asks = |replica: &mut Replica| {
        replica.request_snapshot();
        sent(replica).iter().any(|sent| sent.request_snapshot != 0)
    };
    replica.set_installing(true);
    assert!(!asks(&mut replica), "its database is not replaced yet");
    replica.set_installing(false);
    assert!(asks(&mut replica), "this is another request");
}

/// Member 2 requests a snapshot that reaches entry `last` at least, and has this one and all before it.
fn request(replica: &mut Replica, last: Index) {
    let mut request = message(MessageType::MsgAppendResponse, 2, 2);
    (request.index, request.reject, request.request_snapshot) = (last, true, last);
    step(replica, request);
}

/// Member 2 responds to a heartbeat. Returns how many snapshots were sent to it since the last call.
fn snapshots(replica: &mut Replica) -> usize {
    step(replica, message(MessageType::MsgHeartbeatResponse, 2, 2));
    sent(replica).iter().filter(|sent| sent.get_msg_type() == MessageType::MsgSnapshot).count()
}

/// Member 1 leads, and sends member 2 the snapshot that it has requested. That ends at entry 4, which was written since.
fn sending() -> Replica {
    let mut replica = leader();
    replica.propose(bytes::Bytes::from_static(b"four")).unwrap();
    let (number, _) = drain(&mut replica);
    replica.persisted(number);
    request(&mut replica, 3);
    assert!(replica.snapshot_wanted());
    let conf_state = ConfState { voters: vec![1, 2], ..Default::default() };
    replica.snapshot_built(SnapshotMeta { index: 4, term: 2, conf_state });
    assert_eq!(snapshots(&mut replica), 1);
    replica
}

#[test]
fn a_leader_sends_no_second_snapshot_for_a_request_repeated_after_the_first_arrived() {
    let mut replica = sending();
    replica.report_snapshot(2, true);
    request(&mut replica, 3);
    assert_eq!(snapshots(&mut replica), 0);
    acknowledge(&mut replica, 4);
    assert_eq!(snapshots(&mut replica), 0);
    request(&mut replica, 4);
    assert_eq!(snapshots(&mut replica), 1, "this is another request");
}

#[test]
fn a_leader_sends_no_second_snapshot_if_the_first_is_acknowledged_before_it_is_reported() {
    let mut replica = sending();
    acknowledge(&mut replica, 4);
    assert_eq!(snapshots(&mut replica), 0);
    replica.report_snapshot(2, true);
    assert_eq!(snapshots(&mut replica), 0);
    request(&mut replica, 4);
    assert_eq!(snapshots(&mut replica), 1, "this is another request");
}

#[test]
fn a_request_is_served_again_if_the_delivered_snapshot_is_never_acknowledged() {
    let mut replica = sending();
    replica.report_snapshot(2, true);
    for _ in 0..10 {
        request(&mut replica, 3);
        assert_eq!(snapshots(&mut replica), 0);
        replica.tick();
    }
    request(&mut replica, 3);
    assert_eq!(snapshots(&mut replica), 1);
}
