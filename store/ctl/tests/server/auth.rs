//! Users, roles and downgrades: `quoratectl`, against Quorate and against etcd, prints what `etcdctl` prints against
//! etcd.

use super::side::Side;

/// Commands in their order, with their input.
type Cases = &'static [(&'static [&'static str], &'static str)];

const USERS: Cases = &[
    (&["auth", "status"], ""),
    (&["auth", "status", "-w", "json"], ""),
    (&["auth", "status", "-w", "fields"], ""),
    (&["auth", "enable"], ""),
    (&["auth", "enable", "x"], ""),
    (&["user", "add", "root:secret"], ""),
    (&["user", "add", "root:secret"], ""),
    (&["user", "add", ":secret"], ""),
    (&["user", "add"], ""),
    (&["user", "add", "ann", "--new-user-password=a:b", "-w", "json"], ""),
    (&["user", "add", "bob", "--interactive=false", "-w", "fields"], "old\n"),
    (&["user", "add", "cn", "--no-password"], ""),
    (&["user", "passwd", "bob", "--interactive=false"], "new\n"),
    (&["user", "passwd", "none", "--interactive=false"], "new\n"),
    (&["user", "list"], ""),
    (&["user", "list", "-w", "json"], ""),
    (&["user", "list", "-w", "fields"], ""),
    (&["role", "add", "r"], ""),
    (&["role", "add", "r"], ""),
    (&["role", "add", "s"], ""),
    (&["role", "grant-permission", "r", "read", "a"], ""),
    (&["role", "grant-permission", "r", "ReadWrite", "b", "d"], ""),
    (&["role", "grant-permission", "r", "write", "p", "--prefix"], ""),
    (&["role", "grant-permission", "r", "read", "z", "--from-key"], ""),
    (&["role", "grant-permission", "s", "readwrite", "", "--prefix"], ""),
    (&["role", "grant-permission", "r", "all", "a"], ""),
    (&["role", "grant-permission", "r", "read"], ""),
    (&["role", "grant-permission", "r", "read", "a", "b", "--prefix"], ""),
    (&["role", "grant-permission", "none", "read", "a"], ""),
    (&["role", "get", "r"], ""),
    (&["role", "get", "r", "-w", "json"], ""),
    (&["role", "get", "r", "-w", "fields"], ""),
    (&["role", "get", "s"], ""),
    (&["role", "get", "root"], ""),
    (&["role", "revoke-permission", "r", "a"], ""),
    (&["role", "revoke-permission", "r", "b", "d"], ""),
    (&["role", "revoke-permission", "r", "z", "--from-key"], ""),
    (&["role", "revoke-permission", "r", "z"], ""),
    (&["role", "revoke-permission", "r"], ""),
    (&["role", "list"], ""),
    (&["role", "list", "-w", "json"], ""),
    (&["role", "list", "-w", "fields"], ""),
    (&["user", "grant-role", "bob", "r"], ""),
    (&["user", "grant-role", "bob", "s"], ""),
    (&["user", "grant-role", "bob", "none"], ""),
    (&["user", "grant-role", "bob"], ""),
    (&["user", "get", "bob"], ""),
    (&["user", "get", "bob", "--detail"], ""),
    (&["user", "get", "bob", "-w", "json"], ""),
    (&["user", "get", "bob", "-w", "fields"], ""),
    (&["user", "get", "none"], ""),
    (&["user", "revoke-role", "bob", "s"], ""),
    (&["user", "revoke-role", "bob", "s"], ""),
    (&["role", "delete", "s"], ""),
    (&["role", "delete", "s"], ""),
    (&["auth", "enable"], ""),
    (&["auth", "status"], ""),
    (&["get", "p1"], ""),
    (&["put", "p1", "v", "--user=bob:new"], ""),
    (&["put", "q1", "v", "--user=bob:new"], ""),
    (&["put", "p1", "v", "--user=bob:old"], ""),
    (&["lease", "grant", "100", "--user=bob:old"], ""),
    (&["lease", "revoke", "1", "--user=bob:old"], ""),
    (&["defrag", "--user=bob:old"], ""),
    (&["endpoint", "status", "--user=bob:old"], ""),
    (&["endpoint", "hashkv", "--user=bob:old"], ""),
    (&["put", "p1", "v", "--user=ann", "--password=a:b"], ""),
    (&["lock", "p", "--user=root:secret", "--", "/bin/sh", "-c", "exit 2"], ""),
    (&["user", "list", "--user=bob:new"], ""),
    (&["role", "get", "root", "--user=root:secret"], ""),
    (&["user", "delete", "ann", "--user=root:secret"], ""),
    (&["user", "delete", "root", "--user=root:secret"], ""),
    (&["auth", "disable", "--user=root:secret"], ""),
    (&["auth", "status"], ""),
];

const DOWNGRADES: Cases = &[
    (&["downgrade", "validate", "3.6"], ""),
    (&["downgrade", "validate", "3.6", "-w", "json"], ""),
    (&["downgrade", "validate", "3.6", "-w", "fields"], ""),
    (&["downgrade", "validate", "3.5"], ""),
    (&["downgrade", "validate", "x"], ""),
    (&["downgrade", "validate"], ""),
    (&["downgrade", "validate", "3.6", "3.6"], ""),
    (&["downgrade", "enable", ""], ""),
    (&["downgrade", "enable", "3.6"], ""),
    (&["downgrade", "cancel"], ""),
];

/// The output of the second command depends on how soon the cluster version is lowered.
const TWO_DOWNGRADES: Cases = &[(&["downgrade", "enable", "3.6"], ""), (&["downgrade", "enable", "3.6"], "")];

fn compare(mut ours: Side, cases: Cases) {
    let mut theirs = Side::etcd();
    for (arguments, input) in cases {
        let (actual, expected) = (ours.run(arguments, input), theirs.run(arguments, input));
        assert_eq!(actual, expected, "{arguments:?}");
    }
}

#[test]
fn users_and_roles_read_as_etcdctls() {
    compare(Side::quorate(), USERS);
}

#[test]
fn users_and_roles_of_an_etcd_read_as_etcdctls() {
    compare(Side::etcd_with_quoratectl(), USERS);
}

#[test]
fn downgrades_read_as_etcdctls() {
    compare(Side::quorate(), DOWNGRADES);
}

#[test]
fn downgrades_of_an_etcd_read_as_etcdctls() {
    compare(Side::etcd_with_quoratectl(), DOWNGRADES);
    compare(Side::etcd_with_quoratectl(), TWO_DOWNGRADES);
}
