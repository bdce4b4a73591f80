//! Sockets and TLS, for clients and peers alike.

pub(crate) mod endpoints;
pub(crate) mod http_client;
pub(crate) mod remote;
pub(crate) mod rewrite;
pub mod socket;
pub mod tls;
