//! Maps the gateway's HTTP paths to gRPC methods.

use std::collections::HashMap;

use prost_reflect::{DescriptorPool, MessageDescriptor};

/// Pairs of a path below `/v3/` and its gRPC method.
const PATHS: &[(&str, &str)] = &[
    ("kv/range", "/etcdserverpb.KV/Range"),
    ("kv/put", "/etcdserverpb.KV/Put"),
    ("kv/deleterange", "/etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "/etcdserverpb.KV/Txn"),
    ("kv/compaction", "/etcdserverpb.KV/Compact"),
    ("watch", "/etcdserverpb.Watch/Watch"),
    ("lease/grant", "/etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "/etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/add", "/etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/remove", "/etcdserverpb.Cluster/MemberRemove"),
    ("cluster/member/update", "/etcdserverpb.Cluster/MemberUpdate"),
    ("cluster/member/list", "/etcdserverpb.Cluster/MemberList"),
    ("cluster/member/promote", "/etcdserverpb.Cluster/MemberPromote"),
    ("maintenance/alarm", "/etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "/etcdserverpb.Maintenance/Status"),
    ("maintenance/defragment", "/etcdserverpb.Maintenance/Defragment"),
    ("maintenance/hash", "/etcdserverpb.Maintenance/Hash"),
    ("maintenance/hashkv", "/etcdserverpb.Maintenance/HashKV"),
    ("maintenance/snapshot", "/etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/transfer-leadership", "/etcdserverpb.Maintenance/MoveLeader"),
    ("maintenance/downgrade", "/etcdserverpb.Maintenance/Downgrade"),
    ("auth/enable", "/etcdserverpb.Auth/AuthEnable"),
    ("auth/disable", "/etcdserverpb.Auth/AuthDisable"),
    ("auth/status", "/etcdserverpb.Auth/AuthStatus"),
    ("auth/authenticate", "/etcdserverpb.Auth/Authenticate"),
    ("auth/user/add", "/etcdserverpb.Auth/UserAdd"),
    ("auth/user/get", "/etcdserverpb.Auth/UserGet"),
    ("auth/user/list", "/etcdserverpb.Auth/UserList"),
    ("auth/user/delete", "/etcdserverpb.Auth/UserDelete"),
    ("auth/user/changepw", "/etcdserverpb.Auth/UserChangePassword"),
    ("auth/user/grant", "/etcdserverpb.Auth/UserGrantRole"),
    ("auth/user/revoke", "/etcdserverpb.Auth/UserRevokeRole"),
    ("auth/role/add", "/etcdserverpb.Auth/RoleAdd"),
    ("auth/role/get", "/etcdserverpb.Auth/RoleGet"),
    ("auth/role/list", "/etcdserverpb.Auth/RoleList"),
    ("auth/role/delete", "/etcdserverpb.Auth/RoleDelete"),
    ("auth/role/grant", "/etcdserverpb.Auth/RoleGrantPermission"),
    ("auth/role/revoke", "/etcdserverpb.Auth/RoleRevokePermission"),
    ("lock/lock", "/v3lockpb.Lock/Lock"),
    ("lock/unlock", "/v3lockpb.Lock/Unlock"),
    ("election/campaign", "/v3electionpb.Election/Campaign"),
    ("election/proclaim", "/v3electionpb.Election/Proclaim"),
    ("election/leader", "/v3electionpb.Election/Leader"),
    ("election/observe", "/v3electionpb.Election/Observe"),
    ("election/resign", "/v3electionpb.Election/Resign"),
];

/// The gRPC method behind a path.
pub struct Route {
    pub method: &'static str,
    pub input: MessageDescriptor,
    pub output: MessageDescriptor,
    pub client_streams: bool,
    pub server_streams: bool,
}

/// All routes, by path.
pub struct Routes(HashMap<&'static str, Route>);

impl Routes {
    pub fn new() -> Routes {
        let pool =
            DescriptorPool::decode(quorate_api::DESCRIPTORS).expect("the build script generates valid descriptors");
        let route = |method: &'static str| {
            let (service, name) = method[1..].split_once('/').expect("a method's path has two parts");
            let service = pool.get_service_by_name(service).expect("every routed service exists (covered by a test)");
            let found = service
                .methods()
                .find(|method| method.name() == name)
                .expect("every routed method exists (covered by a test)");
            Route {
                method,
                input: found.input(),
                output: found.output(),
                client_streams: found.is_client_streaming(),
                server_streams: found.is_server_streaming(),
            }
        };
        Routes(PATHS.iter().map(|(path, method)| (*path, route(method))).collect())
    }

    /// Looks up the route of a path below `/v3/`.
    pub fn find(&self, path: &str) -> Option<&Route> {
        self.0.get(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_has_a_call_and_streams_are_known() {
        let routes = Routes::new();
        assert_eq!(routes.0.len(), PATHS.len());
        let streams = |path| routes.find(path).map(|route| (route.client_streams, route.server_streams));
        assert_eq!(streams("kv/range"), Some((false, false)));
        assert_eq!(streams("watch"), Some((true, true)));
        assert_eq!(streams("lease/keepalive"), Some((true, true)));
        assert_eq!(streams("maintenance/snapshot"), Some((false, true)));
        assert_eq!(streams("election/observe"), Some((false, true)));
        assert_eq!(streams("kv/rangestream"), None);
        // `decode` does not support maps.
        assert!(!routes.0.values().any(|route| route.input.fields().any(|field| field.is_map())));
    }
}
