//! The policy of every RPC, in one table. The router serves only methods that have a row, and the admission, the gateway and the
//! metrics read their rules from it.

/// How a method streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Unary,
    ServerStream,
    BidiStream,
}

/// Who may call a method while authentication is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    /// The handler authorizes each request by its content, or the method is open to all.
    ByHandler,
    User,
    /// The root role, by this member's local auth state: a member that is cut off must still be maintainable.
    Root,
    /// Like `Root`, or a token that was issued only for a repair.
    Repairer,
    /// The root role, by the cluster's current auth state. For changes that are not authorized again when they are applied.
    CurrentRoot,
}

/// Which members serve a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedBy {
    Voters,
    /// Learners too.
    All,
}

/// What a method does with keys and leases. It decides in which states the method is rejected, and with which error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Data {
    /// Nothing, so a member with corrupt data serves it too.
    Unused,
    Reads,
    /// A read that Go clients never retry.
    Lists,
    /// A stream of new revisions.
    Watches,
    /// A write that Go clients retry only if it is known to have had no effect.
    Writes,
    /// Reads and writes, with the errors of a read.
    Updates,
    /// A copy of the whole database or of its changes.
    Copies,
}

/// How the memory budget treats a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Memory {
    Normal,
    /// A large request keeps its reservation until it is processed. That excludes calls which may wait indefinitely, such as Lock.
    Bulk,
    /// The responses are charged as watch events.
    Events,
    /// Never rejected, but limited in number. These calls are small, and rejecting them would make an overload worse: leases would
    /// expire, the member would be considered dead, and an administrator needs status, alarms and membership. Go clients cancel their
    /// watches permanently if they cannot log in or open the stream.
    Reserved,
    /// Both `Reserved` and `Events`.
    ReservedEvents,
}

impl Memory {
    pub fn is_reserved(self) -> bool {
        matches!(self, Memory::Reserved | Memory::ReservedEvents)
    }
}

/// What a standby cluster does with a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnStandby {
    /// It concerns the standby itself, or its copy of the data.
    Local,
    /// Writes and lease calls go to the source, and linearizable reads wait for the source's revision.
    Forward,
    Reject,
}

/// One RPC.
#[derive(Debug)]
pub(crate) struct Method {
    /// `/SERVICE/METHOD`
    pub path: &'static str,
    pub service: &'static str,
    pub name: &'static str,
    /// Whether it has series in etcd's `grpc_server_*` metrics.
    pub has_metrics: bool,
    pub kind: Kind,
    pub permission: Permission,
    pub served_by: ServedBy,
    pub data: Data,
    pub memory: Memory,
    pub on_standby: OnStandby,
    /// Its paths in the JSON gateway, below `/v3/`.
    pub routes: &'static [&'static str],
}

/// No column has a default, so a new row must decide each.
macro_rules! methods {
    ($($service:literal, metrics: $has_metrics:literal {
        $($name:ident $kind:ident $permission:ident $served_by:ident $data:ident $memory:ident $on_standby:ident $($route:literal)*;)*
    })*) => {
        &[$($(Method {
            path: concat!("/", $service, "/", stringify!($name)),
            service: $service,
            name: stringify!($name),
            has_metrics: $has_metrics,
            kind: Kind::$kind,
            permission: Permission::$permission,
            served_by: ServedBy::$served_by,
            data: Data::$data,
            memory: Memory::$memory,
            on_standby: OnStandby::$on_standby,
            routes: &[$($route),*],
        },)*)*]
    };
}

pub(crate) static METHODS: &[Method] = methods! {
    "etcdserverpb.KV", metrics: true {
        // A learner serves only serializable ranges.
        Range                Unary        ByHandler   All    Reads   Bulk           Forward "kv/range";
        RangeStream          ServerStream ByHandler   Voters Lists   Bulk           Forward;
        Put                  Unary        ByHandler   Voters Writes  Bulk           Forward "kv/put";
        DeleteRange          Unary        ByHandler   Voters Writes  Bulk           Forward "kv/deleterange";
        Txn                  Unary        ByHandler   Voters Writes  Bulk           Forward "kv/txn";
        Compact              Unary        ByHandler   Voters Writes  Bulk           Forward "kv/compaction";
    }
    "etcdserverpb.Watch", metrics: true {
        Watch                BidiStream   ByHandler   Voters Watches ReservedEvents Local   "watch";
    }
    "etcdserverpb.Lease", metrics: true {
        LeaseGrant           Unary        ByHandler   Voters Writes  Normal         Forward "lease/grant";
        LeaseRevoke          Unary        ByHandler   Voters Writes  Normal         Forward "lease/revoke" "kv/lease/revoke";
        LeaseKeepAlive       BidiStream   ByHandler   Voters Updates Reserved       Forward "lease/keepalive";
        LeaseTimeToLive      Unary        ByHandler   Voters Reads   Normal         Forward "lease/timetolive" "kv/lease/timetolive";
        LeaseLeases          Unary        ByHandler   Voters Reads   Normal         Forward "lease/leases" "kv/lease/leases";
    }
    "etcdserverpb.Cluster", metrics: true {
        MemberAdd            Unary        CurrentRoot Voters Unused  Reserved       Local   "cluster/member/add";
        MemberRemove         Unary        CurrentRoot Voters Unused  Reserved       Local   "cluster/member/remove";
        MemberUpdate         Unary        CurrentRoot Voters Unused  Reserved       Local   "cluster/member/update";
        MemberList           Unary        User        Voters Unused  Reserved       Local   "cluster/member/list";
        MemberPromote        Unary        CurrentRoot Voters Unused  Reserved       Local   "cluster/member/promote";
    }
    "etcdserverpb.Maintenance", metrics: true {
        Alarm                Unary        ByHandler   Voters Unused  Reserved       Local   "maintenance/alarm";
        Status               Unary        User        All    Unused  Reserved       Local   "maintenance/status";
        Defragment           Unary        Root        Voters Unused  Normal         Local   "maintenance/defragment";
        Hash                 Unary        Root        Voters Unused  Normal         Local   "maintenance/hash";
        HashKV               Unary        Root        Voters Unused  Normal         Local   "maintenance/hashkv";
        Snapshot             ServerStream Root        All    Copies  Normal         Local   "maintenance/snapshot";
        MoveLeader           Unary        CurrentRoot Voters Unused  Normal         Local   "maintenance/transfer-leadership";
        Downgrade            Unary        CurrentRoot Voters Unused  Normal         Local   "maintenance/downgrade";
    }
    "etcdserverpb.Auth", metrics: true {
        AuthEnable           Unary        ByHandler   Voters Unused  Normal         Reject  "auth/enable";
        AuthDisable          Unary        ByHandler   Voters Unused  Normal         Reject  "auth/disable";
        AuthStatus           Unary        ByHandler   Voters Unused  Normal         Local   "auth/status";
        Authenticate         Unary        ByHandler   Voters Unused  Reserved       Local   "auth/authenticate";
        UserAdd              Unary        ByHandler   Voters Unused  Normal         Reject  "auth/user/add";
        UserGet              Unary        ByHandler   Voters Unused  Normal         Local   "auth/user/get";
        UserList             Unary        ByHandler   Voters Unused  Normal         Local   "auth/user/list";
        UserDelete           Unary        ByHandler   Voters Unused  Normal         Reject  "auth/user/delete";
        UserChangePassword   Unary        ByHandler   Voters Unused  Normal         Reject  "auth/user/changepw";
        UserGrantRole        Unary        ByHandler   Voters Unused  Normal         Reject  "auth/user/grant";
        UserRevokeRole       Unary        ByHandler   Voters Unused  Normal         Reject  "auth/user/revoke";
        RoleAdd              Unary        ByHandler   Voters Unused  Normal         Reject  "auth/role/add";
        RoleGet              Unary        ByHandler   Voters Unused  Normal         Local   "auth/role/get";
        RoleList             Unary        ByHandler   Voters Unused  Normal         Local   "auth/role/list";
        RoleDelete           Unary        ByHandler   Voters Unused  Normal         Reject  "auth/role/delete";
        RoleGrantPermission  Unary        ByHandler   Voters Unused  Normal         Reject  "auth/role/grant";
        RoleRevokePermission Unary        ByHandler   Voters Unused  Normal         Reject  "auth/role/revoke";
    }
    "v3lockpb.Lock", metrics: true {
        Lock                 Unary        ByHandler   Voters Updates Normal         Forward "lock/lock";
        Unlock               Unary        ByHandler   Voters Updates Normal         Forward "lock/unlock";
    }
    "v3electionpb.Election", metrics: true {
        Campaign             Unary        ByHandler   Voters Updates Normal         Forward "election/campaign";
        Proclaim             Unary        ByHandler   Voters Updates Normal         Forward "election/proclaim";
        Leader               Unary        ByHandler   Voters Reads   Normal         Forward "election/leader";
        Observe              ServerStream ByHandler   Voters Reads   Events         Forward "election/observe";
        Resign               Unary        ByHandler   Voters Updates Normal         Forward "election/resign";
    }
    "grpc.health.v1.Health", metrics: true {
        Check                Unary        ByHandler   Voters Unused  Reserved       Local;
        Watch                ServerStream ByHandler   Voters Unused  Reserved       Local;
        List                 Unary        ByHandler   Voters Unused  Reserved       Local;
    }
    "quorate.v1.Backup", metrics: false {
        ReadState            ServerStream Root        All    Copies  Normal         Local;
        ReadChanges          ServerStream Root        All    Copies  Normal         Local;
    }
    "quorate.v1.History", metrics: false {
        Status               Unary        ByHandler   Voters Reads   Normal         Local;
        RevisionAt           Unary        ByHandler   Voters Reads   Normal         Local;
        Log                  Unary        ByHandler   Voters Reads   Normal         Local;
        Diff                 Unary        ByHandler   Voters Reads   Normal         Local;
        Range                Unary        ByHandler   Voters Reads   Normal         Local;
        Purge                Unary        ByHandler   Voters Updates Normal         Local;
        PurgeStatus          Unary        Root        All    Unused  Normal         Local;
        Ancestry             Unary        ByHandler   Voters Reads   Normal         Local;
    }
    "quorate.v1.Usage", metrics: false {
        Browse               Unary        ByHandler   Voters Reads   Normal         Local;
        Sizes                Unary        ByHandler   Voters Reads   Normal         Local;
        Activity             Unary        Root        All    Unused  Normal         Local;
        Readable             Unary        ByHandler   Voters Reads   Normal         Local;
    }
    "quorate.v1.Migration", metrics: false {
        Status               Unary        Root        All    Unused  Normal         Local;
        Finalize             Unary        CurrentRoot Voters Unused  Normal         Local;
    }
    "quorate.v1.Recovery", metrics: false {
        Rebuild              Unary        Repairer    All    Unused  Normal         Local;
    }
    "quorate.v1.Standby", metrics: false {
        Status               Unary        Root        Voters Unused  Normal         Local;
        Promote              Unary        CurrentRoot Voters Unused  Normal         Local;
        Attach               Unary        CurrentRoot Voters Unused  Normal         Local;
        Detach               Unary        CurrentRoot Voters Unused  Normal         Local;
        Rejoin               Unary        CurrentRoot Voters Unused  Normal         Local;
        ReadExport           ServerStream CurrentRoot Voters Unused  Normal         Local;
        DeleteExport         Unary        CurrentRoot Voters Unused  Normal         Local;
        NewestEpoch          Unary        ByHandler   All    Unused  Normal         Local;
        Describe             Unary        Root        Voters Unused  Reserved       Local;
        Fence                Unary        CurrentRoot Voters Unused  Reserved       Local;
    }
    // Only the operator's listener serves this. It authenticates by TLS, and serves in every state.
    "quorate.v1.Admin", metrics: false {
        Found                Unary        Root        All    Unused  Normal         Local;
        Admit                Unary        Root        All    Unused  Normal         Local;
        Adopt                Unary        Root        All    Unused  Normal         Local;
        MemberState          Unary        Root        All    Unused  Normal         Local;
        Configuration        Unary        Root        All    Unused  Normal         Local;
        ChangeMembership     Unary        Root        All    Unused  Normal         Local;
        SetTimers            Unary        Root        All    Unused  Normal         Local;
        SetLimits            Unary        Root        All    Unused  Normal         Local;
        SetLogLevel          Unary        Root        All    Unused  Normal         Local;
        SetLeaderPreference  Unary        Root        All    Unused  Normal         Local;
        SetAuth              Unary        Root        All    Unused  Normal         Local;
        SetUsers             Unary        Root        All    Unused  Normal         Local;
        CompareUsers         Unary        Root        All    Unused  Normal         Local;
        ServeClients         Unary        Root        All    Unused  Normal         Local;
        ReloadTls            Unary        Root        All    Unused  Normal         Local;
        Fence                Unary        Root        All    Unused  Normal         Local;
        SetAside             Unary        Root        All    Unused  Normal         Local;
        Recover              Unary        Root        All    Unused  Normal         Local;
        RaiseFeatureLevel    Unary        Root        All    Unused  Normal         Local;
        HandOver             Unary        Root        All    Unused  Normal         Local;
        Drain                Unary        Root        All    Unused  Normal         Local;
        Defragment           Unary        Root        All    Unused  Normal         Local;
        Compact              Unary        Root        All    Unused  Normal         Local;
        Disarm               Unary        Root        All    Unused  Normal         Local;
        StartPromotion       Unary        Root        All    Unused  Normal         Local;
        StartRejoin          Unary        Root        All    Unused  Normal         Local;
        PromoteRestored      Unary        Root        All    Unused  Normal         Local;
    }
};

#[cfg(test)]
pub(crate) fn find(path: &str) -> &'static Method {
    METHODS.iter().find(|method| method.path == path).unwrap_or_else(|| panic!("{path} has no row"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_of_the_protos_has_exactly_one_row() {
        let pool = prost_reflect::DescriptorPool::decode(quorate_api::DESCRIPTORS).unwrap();
        let mut count = 0;
        // Members are only clients of OpenTelemetry's collector.
        for service in pool.services().filter(|service| !service.full_name().starts_with("opentelemetry.")) {
            for method in service.methods() {
                let row = find(&format!("/{}/{}", service.full_name(), method.name()));
                let streams = (row.kind == Kind::BidiStream, row.kind != Kind::Unary);
                assert_eq!(streams, (method.is_client_streaming(), method.is_server_streaming()), "{}", row.path);
                count += 1;
            }
        }
        assert_eq!(METHODS.len(), count);
    }

    #[test]
    fn maintenance_requires_the_root_role() {
        for (path, expected) in [
            ("/etcdserverpb.Cluster/MemberAdd", Permission::CurrentRoot),
            ("/etcdserverpb.Cluster/MemberRemove", Permission::CurrentRoot),
            ("/etcdserverpb.Maintenance/MoveLeader", Permission::CurrentRoot),
            ("/etcdserverpb.Maintenance/Snapshot", Permission::Root),
            ("/etcdserverpb.Maintenance/HashKV", Permission::Root),
            ("/etcdserverpb.Maintenance/Defragment", Permission::Root),
            ("/quorate.v1.Backup/ReadState", Permission::Root),
            ("/quorate.v1.Backup/ReadChanges", Permission::Root),
            ("/quorate.v1.Recovery/Rebuild", Permission::Repairer),
            ("/quorate.v1.Usage/Activity", Permission::Root),
            ("/etcdserverpb.Cluster/MemberList", Permission::User),
            ("/etcdserverpb.Maintenance/Status", Permission::User),
        ] {
            assert_eq!(find(path).permission, expected, "{path}");
        }
    }
}
