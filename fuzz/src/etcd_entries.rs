//! Fuzzes the entries of etcd's log, as a member of a mixed cluster decodes and applies them.

use bytes::Bytes;
use prost::Message;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_api::{authpb, membershippb};
use quorate_core::apply::{Limits, Machine};
use quorate_core::command::{self, Command, Request};
use quorate_core::memory::Memory;

use crate::commands::{COMMANDS_MAX, is_valid};

/// The input is a series of entries, each after a byte with its length. Those that etcd's validation would let through never stop a member.
pub fn run(mut data: &[u8]) {
    let mut rows = Memory::default();
    let mut machine = Machine::open(&rows).expect("an empty store opens");
    let entries = std::iter::from_fn(|| {
        let length = usize::from(*data.split_off_first()?);
        data.split_off(..length).map(Bytes::copy_from_slice)
    });
    // Only Quorate proposes the entry that finalizes.
    let is_etcds = |command: &Command| {
        is_valid(&command.request)
            && !matches!(&command.request, Request::Etcd(step) if matches!(**step, command::etcd::Step::Finalize(_)))
    };
    let is_applied = |entry: &Bytes| {
        command::etcd::is_entry(entry) && command::decode(entry.clone()).is_ok_and(|all| all.iter().all(is_etcds))
    };
    for (index, entry) in (1..).zip(entries.take(COMMANDS_MAX).filter(is_applied)) {
        let before = rows.clone();
        let mut turn = machine.turn(&before, Limits::default());
        turn.entry(index, 1, entry).expect("an entry that etcd applies can be applied");
        rows.write(&turn.finish().batch);
        assert_eq!(Machine::open(&rows).expect("the rows that it wrote open").etcd(), machine.etcd());
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let by = |user: &str| pb::InternalRaftRequest {
        header: Some(pb::RequestHeader { id: 1, username: user.to_owned(), auth_revision: 99 }),
        ..Default::default()
    };
    let put = pb::PutRequest { key: "a".into(), value: "v".into(), lease: 7, ..Default::default() };
    let range = pb::RangeRequest { key: "c".into(), range_end: "b".into(), revision: 9, ..Default::default() };
    let success = [Op::RequestPut(put.clone()), Op::RequestRange(range)].map(|op| pb::RequestOp { request: Some(op) });
    let add =
        |name: &str| pb::AuthUserAddRequest { name: name.into(), hashed_password: "YQ==".into(), ..Default::default() };
    let grant = |user: &str, role: &str| pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    let perm = Some(authpb::Permission { perm_type: 2, key: "a".into(), range_end: "d".into() });
    let requests = [
        pb::InternalRaftRequest { lease_grant: Some(pb::LeaseGrantRequest { id: 7, ttl: 5 }), ..by("") },
        pb::InternalRaftRequest { put: Some(put), ..by("") },
        pb::InternalRaftRequest { auth_user_add: Some(add("root")), ..by("") },
        pb::InternalRaftRequest { auth_user_add: Some(add("u")), ..by("") },
        pb::InternalRaftRequest { auth_role_add: Some(pb::AuthRoleAddRequest { name: "r".into() }), ..by("") },
        pb::InternalRaftRequest {
            auth_role_grant_permission: Some(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm }),
            ..by("")
        },
        pb::InternalRaftRequest { auth_user_grant_role: Some(grant("root", "root")), ..by("") },
        pb::InternalRaftRequest { auth_user_grant_role: Some(grant("u", "r")), ..by("") },
        pb::InternalRaftRequest { auth_enable: Some(pb::AuthEnableRequest {}), ..by("") },
        pb::InternalRaftRequest {
            txn: Some(pb::TxnRequest { success: success.into(), ..Default::default() }),
            ..by("u")
        },
        pb::InternalRaftRequest { alarm: Some(pb::AlarmRequest { action: 1, member_id: 1, alarm: 1 }), ..by("") },
        pb::InternalRaftRequest { lease_revoke: Some(pb::LeaseRevokeRequest { id: 7 }), ..by("u") },
    ];
    let cluster_version_set = Some(membershippb::ClusterVersionSetRequest { ver: "3.7.0".into() });
    let versions = [
        b"\x12\x03PUT\x1a\x0a/0/version\x22\x053.5.0".to_vec(),
        pb::InternalRaftRequest { cluster_version_set, ..by("") }.encode_to_vec(),
    ];
    let attributes = b"\x12\x03PUT\x1a\x17/0/members/1/attributes\x22\x0c{\"name\":\"m\"}";
    // A put with a field of the wrong wire type, which only Go decodes.
    let lenient = b"\x08\x01\x22\x05\x0a\x01k\x10\x05";
    let series = |version: Vec<u8>| {
        let entries = [version, attributes.to_vec(), lenient.to_vec()]
            .into_iter()
            .chain(requests.iter().map(Message::encode_to_vec));
        entries.flat_map(|entry| [vec![u8::try_from(entry.len()).expect("a seed is short")], entry].concat()).collect()
    };
    versions.map(series).into()
}
