//! Maps the gateway's HTTP paths to gRPC methods.

use std::collections::HashMap;

use prost_reflect::{DescriptorPool, MessageDescriptor};

use crate::methods::{METHODS, Method};

/// The gRPC method behind a path.
pub struct Route {
    pub method: &'static Method,
    pub input: MessageDescriptor,
    pub output: MessageDescriptor,
}

/// All routes, by path.
pub struct Routes(HashMap<&'static str, Route>);

impl Routes {
    pub fn new() -> Routes {
        let pool =
            DescriptorPool::decode(quorate_api::DESCRIPTORS).expect("the build script generates valid descriptors");
        let route = |method: &'static Method| {
            let Method { service, name, .. } = *method;
            let service = pool.get_service_by_name(service).expect("every routed service exists (covered by a test)");
            let found = service
                .methods()
                .find(|method| method.name() == name)
                .expect("every routed method exists (covered by a test)");
            Route { method, input: found.input(), output: found.output() }
        };
        Routes(METHODS.iter().flat_map(|method| method.routes.iter().map(|path| (*path, route(method)))).collect())
    }

    /// Looks up the route of a path below `/v3/`.
    pub fn find(&self, path: &str) -> Option<&Route> {
        self.0.get(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::methods::Kind;

    #[test]
    fn every_path_has_a_call_and_streams_are_known() {
        let routes = Routes::new();
        assert_eq!(routes.0.len(), METHODS.iter().flat_map(|method| method.routes).count());
        let streams = |path| routes.find(path).map(|route| route.method.kind);
        assert_eq!(streams("kv/range"), Some(Kind::Unary));
        assert_eq!(streams("watch"), Some(Kind::BidiStream));
        assert_eq!(streams("lease/keepalive"), Some(Kind::BidiStream));
        assert_eq!(streams("maintenance/snapshot"), Some(Kind::ServerStream));
        assert_eq!(streams("election/observe"), Some(Kind::ServerStream));
        assert_eq!(streams("kv/rangestream"), None);
        // `decode` does not support maps.
        assert!(!routes.0.values().any(|route| route.input.fields().any(|field| field.is_map())));
    }
}
