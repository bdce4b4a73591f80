//! The table of commands: names, flags and help. Their implementations are in `command`.

use crate::command::{
    backup, benchmark, check, compaction, defrag, del, doctor, dump, elect, endpoint, get, hashkv, history, import_v2,
    lease, lock, make_mirror, member, migrate, put, role, snapshot, standby, top, transfer, txn, ui, user, watch,
};
use crate::flags::Flag;

/// The heading under which the help text lists a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    KeyValue,
    Cluster,
    Concurrency,
    Authentication,
    Utility,
    History,
}

impl Group {
    pub const ALL: [Group; 6] =
        [Group::KeyValue, Group::History, Group::Cluster, Group::Concurrency, Group::Authentication, Group::Utility];

    pub fn heading(self) -> &'static str {
        match self {
            Group::KeyValue => "Key-value commands",
            Group::History => "History and inspection commands",
            Group::Cluster => "Cluster maintenance commands",
            Group::Concurrency => "Concurrency commands",
            Group::Authentication => "Authentication commands",
            Group::Utility => "Utility commands",
        }
    }
}

/// The action of a command that has no subcommands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Get,
    Put,
    Del,
    Txn,
    Compaction,
    Watch,
    LeaseGrant,
    LeaseRevoke,
    LeaseTimeToLive,
    LeaseList,
    LeaseKeepAlive,
    MemberAdd,
    MemberRemove,
    MemberUpdate,
    MemberPromote,
    MemberRebuild,
    MemberList,
    EndpointStatus,
    EndpointHealth,
    EndpointHashKv,
    AlarmList,
    AlarmDisarm,
    Backup(backup::Action),
    Defrag,
    MoveLeader,
    Lock,
    Elect,
    DowngradeValidate,
    DowngradeEnable,
    DowngradeCancel,
    AuthEnable,
    AuthDisable,
    AuthStatus,
    UserAdd,
    UserDelete,
    UserGet,
    UserList,
    UserPasswd,
    UserGrantRole,
    UserRevokeRole,
    RoleAdd,
    RoleDelete,
    RoleGet,
    RoleList,
    RoleGrantPermission,
    RoleRevokePermission,
    MakeMirror,
    CheckPerf,
    CheckDatascale,
    Completion,
    HashKv,
    Migrate,
    SnapshotSave,
    SnapshotStatus,
    SnapshotRestore,
    Version,
    Options,
    Promote,
    StandbyStatus,
    Benchmark(benchmark::Action),
    Dump,
    ImportV2,
    Doctor,
    Log,
    Diff,
    Undo,
    HistoryStatus,
    HistoryPurge,
    Export,
    Import,
    Top,
    Ui,
    StandbyAttach,
    StandbyDetach,
    StandbyRejoin,
    ExportApply,
    ExportDelete,
    ExportSave,
    ExportShow,
}

#[derive(Debug, Clone, Copy)]
pub enum Body {
    Action(Action),
    Commands(&'static [Command]),
}

#[derive(Debug, Clone, Copy)]
pub struct Command {
    pub name: &'static str,
    pub group: Group,
    /// The one-line summary.
    pub about: &'static str,
    /// More lines for the command's own help; empty = none.
    pub details: &'static str,
    /// The synopsis of the positional arguments.
    pub arguments: &'static str,
    /// The flags of this command and its subcommands.
    pub flags: &'static [Flag],
    pub body: Body,
}

pub(crate) const fn leaf(
    name: &'static str,
    about: &'static str,
    arguments: &'static str,
    flags: &'static [Flag],
    action: Action,
) -> Command {
    Command { name, group: Group::Cluster, about, details: "", arguments, flags, body: Body::Action(action) }
}

const fn key_value(command: Command, details: &'static str) -> Command {
    Command { group: Group::KeyValue, details, ..command }
}

const fn inspection(command: Command, details: &'static str) -> Command {
    Command { group: Group::History, details, ..command }
}

const fn concurrency(command: Command, details: &'static str) -> Command {
    Command { group: Group::Concurrency, details, ..command }
}

const fn authentication(command: Command) -> Command {
    Command { group: Group::Authentication, ..command }
}

const fn utility(command: Command) -> Command {
    Command { group: Group::Utility, ..command }
}

pub(crate) const fn group(
    name: &'static str,
    about: &'static str,
    flags: &'static [Flag],
    below: &'static [Command],
) -> Command {
    Command { name, group: Group::Cluster, about, details: "", arguments: "", flags, body: Body::Commands(below) }
}

const LEASE: &[Command] = &[
    leaf("grant", "Grants a lease with a TTL in seconds", "<ttl>", &[], Action::LeaseGrant),
    leaf("keep-alive", "Renews a lease until interrupted", "<leaseID>", lease::KEEP_ALIVE, Action::LeaseKeepAlive),
    leaf("list", "Lists every lease", "", &[], Action::LeaseList),
    leaf("revoke", "Revokes a lease and deletes its keys", "<leaseID>", &[], Action::LeaseRevoke),
    leaf("timetolive", "Prints a lease's remaining TTL", "<leaseID>", lease::TIME_TO_LIVE, Action::LeaseTimeToLive),
];

const MEMBER: &[Command] = &[
    leaf("add", "Adds a member to the cluster", "<memberName> --peer-urls=<urls>", member::ADD, Action::MemberAdd),
    leaf("list", "Lists the members of the cluster", "", member::LIST, Action::MemberList),
    leaf("promote", "Promotes a learner to a voter", "<memberID>", &[], Action::MemberPromote),
    leaf("rebuild", "Replaces a member's data with a snapshot from the leader", "", &[], Action::MemberRebuild),
    leaf("remove", "Removes a member from the cluster", "<memberID>", &[], Action::MemberRemove),
    leaf(
        "update",
        "Changes the peer URLs of a member",
        "<memberID> --peer-urls=<urls>",
        member::UPDATE,
        Action::MemberUpdate,
    ),
];

const ENDPOINT: &[Command] = &[
    leaf(
        "hashkv",
        "Prints the hash of keys and values of each endpoint",
        "",
        endpoint::HASH_KV,
        Action::EndpointHashKv,
    ),
    leaf("health", "Checks the health of each endpoint", "", &[], Action::EndpointHealth),
    leaf("status", "Prints the status of each endpoint", "", &[], Action::EndpointStatus),
];

const ALARM: &[Command] = &[
    leaf("disarm", "Disarms all alarms", "", &[], Action::AlarmDisarm),
    leaf("list", "Lists every alarm", "", &[], Action::AlarmList),
];

const DOWNGRADE: &[Command] = &[
    leaf("cancel", "Cancels a downgrade", "", &[], Action::DowngradeCancel),
    leaf("enable", "Starts a downgrade", "<targetVersion>", &[], Action::DowngradeEnable),
    leaf("validate", "Checks whether a downgrade is possible", "<targetVersion>", &[], Action::DowngradeValidate),
];

const AUTH: &[Command] = &[
    leaf("disable", "Disables authentication", "", &[], Action::AuthDisable),
    leaf("enable", "Enables authentication", "", &[], Action::AuthEnable),
    leaf("status", "Prints the authentication status", "", &[], Action::AuthStatus),
];

const USER: &[Command] = &[
    leaf("add", "Adds a user", "<userName>[:password]", user::ADD, Action::UserAdd),
    leaf("delete", "Deletes a user", "<userName>", &[], Action::UserDelete),
    leaf("get", "Shows the roles of a user", "<userName>", user::GET, Action::UserGet),
    leaf("grant-role", "Grants a role to a user", "<userName> <roleName>", &[], Action::UserGrantRole),
    leaf("list", "Lists every user", "", &[], Action::UserList),
    leaf("passwd", "Changes the password of a user", "<userName>", user::PASSWD, Action::UserPasswd),
    leaf("revoke-role", "Revokes a role from a user", "<userName> <roleName>", &[], Action::UserRevokeRole),
];

const ROLE: &[Command] = &[
    leaf("add", "Adds a role", "<roleName>", &[], Action::RoleAdd),
    leaf("delete", "Deletes a role, also from every user", "<roleName>", &[], Action::RoleDelete),
    leaf("get", "Shows what a role permits", "<roleName>", &[], Action::RoleGet),
    leaf(
        "grant-permission",
        "Permits a role to read or write keys",
        "<roleName> read|write|readwrite <key> [range_end]",
        role::PERMISSION,
        Action::RoleGrantPermission,
    ),
    leaf("list", "Lists every role", "", &[], Action::RoleList),
    leaf(
        "revoke-permission",
        "Revokes a permission from a role",
        "<roleName> <key> [range_end]",
        role::PERMISSION,
        Action::RoleRevokePermission,
    ),
];

const CHECK: &[Command] = &[
    leaf(
        "datascale",
        "Measures the first endpoint's memory use for many keys",
        "",
        check::DATASCALE,
        Action::CheckDatascale,
    ),
    leaf("perf", "Checks write throughput and latency for a minute", "", check::PERF, Action::CheckPerf),
];

const SNAPSHOT: &[Command] = &[
    leaf(
        "restore",
        "Restores a snapshot into a data directory",
        "<filename> --data-dir {output dir}",
        snapshot::RESTORE,
        Action::SnapshotRestore,
    ),
    leaf("save", "Saves the state of the endpoint to a file", "<filename>", &[], Action::SnapshotSave),
    leaf("status", "Prints the status of a snapshot file", "<filename>", &[], Action::SnapshotStatus),
];

const EXPORT: &[Command] = &[
    leaf(
        "apply",
        "Repeats the writes that only an export has",
        "<filename> [prefix]",
        history::export::APPLY,
        Action::ExportApply,
    ),
    leaf("delete", "Deletes an export on each of the endpoints", "<name>", standby::CONFIRMED, Action::ExportDelete),
    leaf(
        "save",
        "Downloads an export from the first endpoint that has it",
        "<name> <filename>",
        &[],
        Action::ExportSave,
    ),
    leaf(
        "show",
        "Lists the writes that only an export has",
        "<filename> [prefix]",
        history::export::SHOW,
        Action::ExportShow,
    ),
];

const STANDBY: &[Command] = &[
    leaf("attach", "Allows a restored or recovered cluster to be promoted", "", &[], Action::StandbyAttach),
    leaf(
        "detach",
        "Makes a cluster an independent primary that fences no other",
        "",
        standby::CONFIRMED,
        Action::StandbyDetach,
    ),
    Command {
        details: history::export::DETAILS,
        ..group("export", "Recovers writes from data that was replaced", &[], EXPORT)
    },
    Command {
        details: standby::REJOIN_DETAILS,
        ..leaf(
            "rejoin",
            "Exports a cluster's data, and makes it a standby",
            "<filename>",
            standby::CONFIRMED,
            Action::StandbyRejoin,
        )
    },
    leaf("status", "Prints the role of a cluster, and the lag of a standby", "", &[], Action::StandbyStatus),
];

const HISTORY: &[Command] = &[
    Command {
        details: history::purge::DETAILS,
        ..leaf("purge", "Deletes retained history on all members", "", history::purge::FLAGS, Action::HistoryPurge)
    },
    leaf("status", "Prints how far back the history reaches", "", &[], Action::HistoryStatus),
];

/// All top-level commands.
pub const ALL: &[Command] = &[
    key_value(leaf("compaction", "Compacts the history", "<revision>", compaction::FLAGS, Action::Compaction), ""),
    key_value(
        leaf("del", "Deletes a key, or the keys in [key, range_end)", "<key> [range_end]", del::FLAGS, Action::Del),
        "",
    ),
    key_value(
        leaf(
            "export",
            "Saves the keys with a prefix as JSON, YAML or files",
            "<prefix> [path]",
            transfer::EXPORT,
            Action::Export,
        ),
        transfer::DETAILS,
    ),
    key_value(
        leaf("get", "Gets a key, or the keys in [key, range_end)", "<key> [range_end]", get::FLAGS, Action::Get),
        "",
    ),
    key_value(
        leaf(
            "import",
            "Writes the keys of an export under a prefix",
            "<prefix> <path>",
            transfer::IMPORT,
            Action::Import,
        ),
        transfer::DETAILS,
    ),
    key_value(group("lease", "Manages leases", &[], LEASE), ""),
    key_value(leaf("put", "Puts a key", "<key> [value]", put::FLAGS, Action::Put), put::DETAILS),
    key_value(leaf("txn", "Runs operations in one transaction", "", txn::FLAGS, Action::Txn), txn::DETAILS),
    key_value(
        leaf(
            "watch",
            "Watches a key, or the keys in [key, range_end)",
            "[key] [range_end] [-- command...]",
            watch::FLAGS,
            Action::Watch,
        ),
        watch::DETAILS,
    ),
    inspection(
        leaf("diff", "Compares keys at two points in time", "[key] [range_end]", history::diff::FLAGS, Action::Diff),
        history::diff::DETAILS,
    ),
    inspection(group("history", "Inspects and purges retained history", &[], HISTORY), ""),
    inspection(
        leaf("log", "Lists changes with their time and author", "[key] [range_end]", history::log::FLAGS, Action::Log),
        history::log::DETAILS,
    ),
    inspection(
        leaf("top", "Shows load and size by user, client and prefix", "[prefix]", top::FLAGS, Action::Top),
        top::DETAILS,
    ),
    inspection(leaf("ui", "Serves the web console", "", ui::FLAGS, Action::Ui), ui::DETAILS),
    inspection(
        leaf("undo", "Returns keys to an earlier state", "[key] [range_end]", history::undo::FLAGS, Action::Undo),
        history::undo::DETAILS,
    ),
    group("alarm", "Lists and disarms alarms", &[], ALARM),
    Command {
        details: backup::DETAILS,
        ..group("backup", "Manages backups in a bucket or directory", backup::FLAGS, backup::COMMANDS)
    },
    leaf("defrag", "Defragments each endpoint to free disk space", "", defrag::FLAGS, Action::Defrag),
    Command {
        details: doctor::DETAILS,
        ..leaf("doctor", "Lists problems of the cluster, with their remedies", "", doctor::FLAGS, Action::Doctor)
    },
    group("downgrade", "Downgrades the cluster", &[], DOWNGRADE),
    group("endpoint", "Queries individual endpoints", endpoint::FLAGS, ENDPOINT),
    group("member", "Manages cluster membership", &[], MEMBER),
    Command { details: snapshot::DETAILS, ..group("snapshot", "Manages snapshots in etcd's format", &[], SNAPSHOT) },
    leaf("hashkv", "Prints the hash of keys and values of a snapshot", "<filename>", hashkv::FLAGS, Action::HashKv),
    Command {
        details: migrate::DETAILS,
        ..leaf(
            "migrate",
            "Examines a migration from etcd to Quorate, or finalizes it",
            "check|finalize",
            migrate::FLAGS,
            Action::Migrate,
        )
    },
    leaf("move-leader", "Transfers leadership to another member", "<memberID>", &[], Action::MoveLeader),
    Command {
        details: standby::PROMOTE_DETAILS,
        ..leaf("promote", "Makes a standby cluster the primary", "", standby::PROMOTE, Action::Promote)
    },
    group("standby", "Manages standby clusters and former primaries", &[], STANDBY),
    concurrency(
        leaf(
            "elect",
            "Campaigns in or observes a leader election",
            "<electionName> [proposal]",
            elect::FLAGS,
            Action::Elect,
        ),
        "",
    ),
    concurrency(
        leaf("lock", "Holds a named lock", "<lockName> [-- command...]", lock::FLAGS, Action::Lock),
        lock::DETAILS,
    ),
    authentication(group("auth", "Turns authentication on and off", &[], AUTH)),
    authentication(group("role", "Manages roles and their permissions", &[], ROLE)),
    authentication(group("user", "Manages users", &[], USER)),
    Command {
        details: benchmark::DETAILS,
        ..utility(group("benchmark", "Measures throughput and latency", benchmark::FLAGS, benchmark::COMMANDS))
    },
    utility(group("check", "Runs load tests against the cluster", &[], CHECK)),
    utility(leaf("completion", "Prints a completion script for a shell", "bash|fish|zsh", &[], Action::Completion)),
    Command {
        details: dump::DETAILS,
        ..utility(leaf("dump-db", "Prints the database of a stopped member", "<command> <data-dir>", &[], Action::Dump))
    },
    Command {
        details: dump::DETAILS,
        ..utility(leaf("dump-logs", "Prints the WAL of a stopped member", "<data-dir>", &[], Action::Dump))
    },
    Command {
        details: import_v2::DETAILS,
        ..utility(leaf("import-v2", "Copies the v2 keys of an etcd", "", import_v2::FLAGS, Action::ImportV2))
    },
    utility(Command {
        details: make_mirror::DETAILS,
        ..leaf("make-mirror", "Copies keys to another cluster", "<endpoint>", make_mirror::FLAGS, Action::MakeMirror)
    }),
    utility(leaf("options", "Shows the flags that every command takes", "", &[], Action::Options)),
    utility(leaf("version", "Prints the version", "", &[], Action::Version)),
];
