//! The client API: etcd's gRPC services, the JSON gateway, the HTTP endpoints, and the listeners that serve them.

pub mod gateway;
pub mod grpc;
pub mod http;
pub mod listen;
pub mod v2;
