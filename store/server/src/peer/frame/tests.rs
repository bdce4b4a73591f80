//! Tests that frames are decoded as they were encoded, and that released encodings do not change.

use super::*;
use quorate_core::membership::Change;

const ROOM: DiskSpaceReport = DiskSpaceReport { has_room: true, alarm_raised: false, goes_on: false };

#[test]
fn the_frames_of_protocols_7_and_8_keep_their_encoding() {
    let report = |is_chosen| Report {
        since: 2,
        points: Vec::new(),
        applied: None,
        source: Some(SnapshotSource { sender: 3, revision: 4, is_chosen }),
    };
    let call = Frame::Call { number: 1, call: Call::Outvoted(Point { revision: 2, hash: 3 }) };
    let reply = |is_chosen| Frame::Reply { number: 1, reply: Reply::Integrity(report(is_chosen)) };
    for (frame, expected) in [
        (call, "04 0000000000000001 06 0000000000000002 0000000000000003"),
        (Frame::Call { number: 1, call: Call::ListExports }, "04 0000000000000001 07"),
        (
            Frame::Call { number: 1, call: Call::ReadExport { name: "a".into(), offset: 2 } },
            "04 0000000000000001 08 00000001 61 0000000000000002",
        ),
        (
            Frame::Reply { number: 1, reply: Reply::Exports(vec![("a".into(), 2)]) },
            "05 0000000000000001 07 00000001 00000001 61 0000000000000002",
        ),
        (Frame::Reply { number: 1, reply: Reply::ExportChunk("a".into()) }, "05 0000000000000001 08 00000001 61"),
        (reply(false), "05 0000000000000001 05 0000000000000002 00000000 0000000000000003 0000000000000004"),
        (reply(true), "05 0000000000000001 05 0000000000000002 00000000 0000000000000003 0000000000000004 01"),
        (
            Frame::Reply { number: 1, reply: Reply::Integrity(Report::of_corrupt_member(true)) },
            "05 0000000000000001 05 0000000000000000 00000000 0000000000000000 0000000000000000 01",
        ),
        (
            Frame::Reply {
                number: 1,
                reply: Reply::Integrity(Report { applied: Some(5), source: None, ..report(false) }),
            },
            "05 0000000000000001 05 0000000000000002 00000000 0000000000000000 0000000000000000 00 0000000000000005",
        ),
    ] {
        let mut bytes = BytesMut::new();
        frame.encode(&mut bytes);
        assert_eq!(hex::encode(&bytes), expected.replace(' ', ""));
        assert_eq!(Frame::decode(bytes.freeze()).unwrap(), frame);
    }
}

fn frames() -> Vec<Frame> {
    let id = CommandId { member: 1, boot: 2, counter: 3 };
    let change = Proposed { id, change: Change::Remove(7), expected_index: Some(4), learners_max: 1 };
    let proposals = vec![
        Proposal { id, payload: Payload::Command(Bytes::from_static(b"command")), patience_ms: None },
        Proposal { id, payload: Payload::Change(change), patience_ms: None },
    ];
    let keys = vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")];
    vec![
        Frame::Forward { sequence: 5, term: 6, proposals: proposals.clone() },
        Frame::Refused { proposals },
        Frame::Call { number: 1, call: Call::KeepAlive { id: -3 } },
        Frame::Call { number: 2, call: Call::TimeToLive { id: 4, keys: true } },
        Frame::Call { number: 3, call: Call::IsCaughtUp { member: 9 } },
        Frame::Reply { number: 1, reply: Reply::KeepAlive { ttl_seconds: 5 } },
        Frame::Reply { number: 2, reply: Reply::TimeToLive { ttl_seconds: 1, granted_seconds: 2, keys } },
        Frame::Reply { number: 3, reply: Reply::CaughtUp(true) },
        Frame::Reply { number: 4, reply: Reply::Failed(ApiError::NotLeader) },
        Frame::Call { number: 5, call: Call::Integrity },
        Frame::Reply {
            number: 5,
            reply: Reply::Integrity(Report {
                source: None,
                applied: None,
                since: 2,
                points: vec![Point { revision: 1000, hash: u64::MAX }],
            }),
        },
        Frame::Call { number: 6, call: Call::DiskRoom },
        Frame::Reply { number: 6, reply: Reply::DiskRoom(ROOM) },
        Frame::Reply { number: 7, reply: Reply::DiskRoom(DiskSpaceReport { goes_on: true, ..ROOM }) },
        Frame::Reply {
            number: 8,
            reply: Reply::DiskRoom(DiskSpaceReport { has_room: false, alarm_raised: true, goes_on: false }),
        },
        Frame::Ping { sent: 8 },
        Frame::Reachable(PeerAnnouncement { index: 9, urls: vec!["https://a:2380".into(), "https://b:2380".into()] }),
        Frame::Pong { sent: 8 },
        Frame::FetchSnapshot,
        Frame::Patience { sent: 8, for_ms: vec![0, 5_000, u32::MAX] },
    ]
}

#[test]
fn frames_round_trip_and_truncated_frames_are_rejected() {
    for frame in frames() {
        let mut data = BytesMut::new();
        frame.encode(&mut data);
        let data = data.freeze();
        assert_eq!(Frame::decode(data.clone()).unwrap(), frame);
        for cut in 0..data.len() {
            assert!(Frame::decode(data.slice(..cut)).is_err(), "{cut} bytes of {frame:?} were taken for a frame");
        }
    }
}

#[test]
fn the_trace_frame_of_protocol_6_has_these_bytes() {
    let frame = Frame::Trace { id: CommandId { member: 1, boot: 2, counter: 3 }, traceparent: "00-a".to_owned() };
    let mut data = BytesMut::new();
    frame.encode(&mut data);
    assert_eq!(hex::encode(&data), "0b0000000000000001000000000000000200000000000000030000000430302d61");
    assert_eq!(Frame::decode(data.freeze()).unwrap(), frame);
}

#[test]
fn the_health_frame_of_protocol_9_has_these_bytes() {
    let bytes = "0c0000002b080110021803200128013001380740084809500a580b60ffffffffffffffffff0168017001800110880101";
    let frame = Frame::decode(hex::decode(bytes).unwrap().into()).unwrap();
    let fields = "sent_us: 1, echo_us: Some(2), applied: 3, is_serving: true, can_lead: true, is_slow: true, peak_us: 7, penalty_us: 8, \
        distance_us: 9, reached_min: 10, reached_max: 11, preference: LastResort, suspends_preference: true, \
        is_log_stalled: true, losses: 16, has_serving_majority: true";
    assert_eq!(format!("{frame:?}"), format!("Health(Report {{ {fields} }})"));
    let mut data = BytesMut::new();
    frame.encode(&mut data);
    assert_eq!(hex::encode(&data), bytes);
    let of_first_builds = "0c00000027080110021803200128013001380740084809500a580b60ffffffffffffffffff0168017001780f";
    assert!(matches!(Frame::decode(hex::decode(of_first_builds).unwrap().into()), Ok(Frame::Health(_))));
}

#[test]
fn the_frames_of_protocols_4_and_5_have_these_bytes() {
    let goes_on = DiskSpaceReport { goes_on: true, ..ROOM };
    for (frame, expected) in [
        (Frame::Call { number: 0x102, call: Call::DiskRoom }, "04000000000000010205"),
        (Frame::Reply { number: 0x102, reply: Reply::DiskRoom(ROOM) }, "050000000000000102060100"),
        (Frame::Reply { number: 0x102, reply: Reply::DiskRoom(goes_on) }, "050000000000000102060300"),
        (Frame::Pong { sent: 0x102 }, "080000000000000102"),
        (Frame::FetchSnapshot, "09"),
        (Frame::Patience { sent: 0x102, for_ms: vec![3, 4] }, "0a0000000000000102000000020000000300000004"),
    ] {
        let mut data = BytesMut::new();
        frame.encode(&mut data);
        assert_eq!(hex::encode(data), expected, "{frame:?}");
    }
}
