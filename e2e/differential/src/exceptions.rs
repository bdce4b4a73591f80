//! Everything that the comparison ignores. Each rule is a row of
//! docs/compatibility.md ("What the comparison leaves out").
//! Nothing else in a response is changed, and no other request is withheld.

/// A rule; see [`Rule::text`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    ChosenIds,
    ClientUrls,
    StatusNumbers,
    StorageVersion,
    SpacesInText,
    AlarmsOrder,
    TimeLeft,
    LeaseKeysOrder,
    LeasesOrder,
    HashOfChosenLease,
    OrderOfChosenLeases,
    HashAfterRestart,
    HashOfNothing,
    EnabledDowngrade,
    TextOfUndecodable,
    AfterCompactionCanceled,
    PutBehindDeleteFromKey,
    IgnoreBehindDelete,
    UrlsThatDoNotParse,
    RefusedChange,
    CompactedAtZero,
    LargeOfBadVersion,
    UnstableSort,
    OwnCorruption,
    WhoAnswers,
    LongMessages,
    LeaseOfKeysOnly,
}

impl Rule {
    pub const ALL: [Rule; 27] = [
        Rule::ChosenIds,
        Rule::ClientUrls,
        Rule::StatusNumbers,
        Rule::StorageVersion,
        Rule::SpacesInText,
        Rule::AlarmsOrder,
        Rule::TimeLeft,
        Rule::LeaseKeysOrder,
        Rule::LeasesOrder,
        Rule::HashOfChosenLease,
        Rule::OrderOfChosenLeases,
        Rule::HashAfterRestart,
        Rule::HashOfNothing,
        Rule::EnabledDowngrade,
        Rule::TextOfUndecodable,
        Rule::AfterCompactionCanceled,
        Rule::PutBehindDeleteFromKey,
        Rule::IgnoreBehindDelete,
        Rule::UrlsThatDoNotParse,
        Rule::RefusedChange,
        Rule::CompactedAtZero,
        Rule::LargeOfBadVersion,
        Rule::UnstableSort,
        Rule::OwnCorruption,
        Rule::WhoAnswers,
        Rule::LongMessages,
        Rule::LeaseOfKeysOnly,
    ];

    /// The columns of the rule's row: what is ignored, and why.
    pub fn text(self) -> (&'static str, &'static str) {
        match self {
            Rule::ChosenIds => (
                "The value of an ID that the server chose (a lease granted without an ID, an added member)",
                "the ID is random; the same placeholder replaces it on both sides",
            ),
            Rule::ClientUrls => ("Client URLs of members", "the servers listen on different ports"),
            Rule::StatusNumbers => (
                "Status: `dbSize`, `dbSizeInUse`, `raftIndex`, `raftAppliedIndex`, except that none may be 0",
                "the servers have different storage engines and Raft logs",
            ),
            Rule::StorageVersion => {
                ("Status: `storageVersion`", "etcd updates it to the cluster version a few seconds after startup")
            }
            Rule::SpacesInText => (
                "Status: two consecutive spaces in an entry of `errors` count as one",
                "Go varies the spacing between builds",
            ),
            Rule::AlarmsOrder => ("Alarm and Status: the order of the alarms", "etcd returns them in hash map order"),
            Rule::TimeLeft => (
                "TimeToLive: the seconds elapsed since the grant, up to the duration of the sequence",
                "the servers are queried one at a time",
            ),
            Rule::LeaseKeysOrder => ("TimeToLive: the order of a lease's keys", "etcd returns them in hash map order"),
            Rule::LeasesOrder => (
                "LeaseLeases: the order of leases with the same TTL",
                "etcd sorts by nanoseconds, and uses hash map order after an election; Quorate sorts by milliseconds, then by age",
            ),
            Rule::HashOfChosenLease => (
                "HashKV: `hash`, once a key has been put with a lease whose ID the server chose",
                "the lease ID is part of the hashed data",
            ),
            Rule::OrderOfChosenLeases => (
                "No transaction compares a lease as greater or less than a lease whose ID the server chose",
                "these IDs are random, so they differ",
            ),
            Rule::HashAfterRestart => (
                "After a restart, HashKV is not called at a revision that was the target of an earlier compaction",
                "if killed within 100 ms of the compaction, etcd repeats it and has its cached hash again; Quorate recomputes the hash",
            ),
            Rule::HashOfNothing => (
                "HashKV is not called at the latest revision after a compaction at revision 0",
                "etcd mistakes the 0 that means \"latest\" for the compacted revision 0, and returns the hash of no data",
            ),
            Rule::EnabledDowngrade => (
                "Downgrades are only validated and canceled, never enabled",
                "etcd lowers the cluster version seconds later, Quorate sooner; `store/server/tests/rpc/downgrade.rs` waits for both",
            ),
            Rule::TextOfUndecodable => (
                "The error message for a request that cannot be decoded",
                "the message comes from a protobuf library; the status code is compared",
            ),
            Rule::AfterCompactionCanceled => (
                "No further requests are sent on a watch stream whose watcher was canceled by compaction",
                "in etcd that watcher keeps its ID and stays unsynced indefinitely; Quorate removes it",
            ),
            Rule::PutBehindDeleteFromKey => (
                "No compaction or hash at the revision of a transaction that both deletes with `--from-key` and puts",
                "etcd loses the put; Quorate keeps it",
            ),
            Rule::IgnoreBehindDelete => (
                "No transaction both deletes and puts with `ignore_value` or `ignore_lease`",
                "if both use the same key, etcd panics; Quorate returns `etcdserver: key not found`",
            ),
            Rule::UrlsThatDoNotParse => {
                ("MemberUpdate is not called with unparsable URLs", "etcd stores them; Quorate rejects them")
            }
            Rule::RefusedChange => (
                "No restart after a membership change that was rejected for its URLs or for exceeding the learner limit",
                "etcd applies the change when it replays its log; Quorate rejects it again",
            ),
            Rule::CompactedAtZero => (
                "No restart after a compaction at revision 0, until a compaction at a higher revision",
                "if killed within 100 ms of the compaction, etcd loses it and accepts it again; Quorate persists it",
            ),
            Rule::LargeOfBadVersion => (
                "No request above 500 000 bytes has a client version that is invalid UTF-8",
                "etcd rejects it for its size; Quorate rejects it for the version, which it checks first",
            ),
            Rule::UnstableSort => (
                "No more than 12 keys are sorted by a field other than the key",
                "above that, Go's sort is unstable; Quorate keeps equal elements in key order",
            ),
            Rule::OwnCorruption => (
                "No CORRUPT alarm names the queried member, or member 0",
                "etcd continues to serve that member's reads; Quorate serves nothing from it until it is rebuilt, and disarms an alarm for member 0 when the members agree",
            ),
            Rule::WhoAnswers => (
                "With three Quorate members: `cluster_id`, `member_id` and `raft_term` in headers",
                "the cluster has different members, and holds its own elections",
            ),
            Rule::LongMessages => (
                "Watch: the boundaries between event messages, when a stream's messages total 1 MiB or more",
                "etcd sends an unsynced watcher up to 1 000 revisions in one message, which may exceed the client's limit; Quorate ends the message at the next revision",
            ),
            Rule::LeaseOfKeysOnly => (
                "Range: `lease`, in a response that has no values",
                "etcd 3.7 omits the lease from a keys-only response; Quorate keeps it, as etcd 3.6 does",
            ),
        }
    }
}

/// RPCs that are not compared here, by name or name prefix, and the tests that compare them instead.
pub const ELSEWHERE: [(&str, &str); 8] = [
    ("Auth.User", "it changes who may call: store/server/tests/rpc/users.rs"),
    ("Auth.Role", "it changes who may call: store/server/tests/rpc/users.rs"),
    ("Auth.AuthEnable", "it changes who may call: store/server/tests/rpc/users.rs"),
    ("Auth.AuthDisable", "it changes who may call: store/server/tests/rpc/users.rs"),
    ("Lock.", "its calls wait for each other: store/server/tests/streams/queues.rs"),
    ("Election.", "its calls wait for each other: store/server/tests/streams/queues.rs"),
    ("Maintenance.Snapshot", "etcd's tools read what it sends: store/server/tests/rpc/backup.rs"),
    ("Maintenance.Hash", "it covers rows that each server has for itself; HashKV covers the data"),
];

/// Whether the RPC is compared elsewhere.
pub fn is_elsewhere(method: &str) -> bool {
    ELSEWHERE.iter().any(|(name, _)| match name.strip_prefix("Maintenance.") {
        Some(_) => *name == method,
        None => method.starts_with(name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn every_rule_is_a_row_of_the_page_and_every_row_a_rule() {
        let page = include_str!("../../../docs/compatibility.md");
        let (_, section) = page.split_once("## What the comparison leaves out").unwrap();
        let section = section.split("\n## ").next().unwrap();
        let rows: Vec<&str> = section.lines().filter(|line| line.starts_with("| ")).skip(1).collect();
        let expected: Vec<String> =
            Rule::ALL.iter().map(|rule| format!("| {} | {} |", rule.text().0, rule.text().1)).collect();
        assert_eq!(rows, expected);
    }

    #[test]
    fn the_rpcs_that_are_compared_elsewhere_exist() {
        let found = wire::methods().iter().filter(|method| is_elsewhere(&method.name)).count();
        assert_eq!(found, 13 + 2 + 2 + 5 + 2, "of users and roles, the switches, Lock, Election and Maintenance");
        assert!(!is_elsewhere("Maintenance.HashKV") && !is_elsewhere("Auth.AuthStatus"));
    }
}
