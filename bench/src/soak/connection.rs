//! A client's connection to one member, with the calls of the soak.

use std::net::SocketAddr;
use std::time::Duration;

use http::Uri;
use prost::Message;
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::grpc::{Channel, Stream, frame};

/// The RPC to call.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub enum Method {
    Txn,
    Put,
    Range,
    LeaseGrant,
    Compact,
    Defragment,
    Watch,
}

impl Method {
    const ALL: [Self; 7] =
        [Self::Txn, Self::Put, Self::Range, Self::LeaseGrant, Self::Compact, Self::Defragment, Self::Watch];

    fn path(self) -> &'static str {
        match self {
            Self::Txn => "/etcdserverpb.KV/Txn",
            Self::Put => "/etcdserverpb.KV/Put",
            Self::Range => "/etcdserverpb.KV/Range",
            Self::LeaseGrant => "/etcdserverpb.Lease/LeaseGrant",
            Self::Compact => "/etcdserverpb.KV/Compact",
            Self::Defragment => "/etcdserverpb.Maintenance/Defragment",
            Self::Watch => "/etcdserverpb.Watch/Watch",
        }
    }

    /// The call's timeout. etcd stalls while it defragments gigabytes.
    fn limit(self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Defragment) { 600 } else { 30 })
    }
}

/// Clones share it.
#[derive(Clone)]
pub struct Connection {
    channel: Channel,
    /// In the order of [`Method::ALL`].
    methods: [Uri; Method::ALL.len()],
}

impl Connection {
    /// Connects.
    pub async fn open(address: SocketAddr) -> Result<Self> {
        let channel = Channel::open(address).await?;
        let methods = Method::ALL.map(|method| channel.method(method.path()));
        Ok(Self { channel, methods })
    }

    /// One request and its response.
    pub async fn call<Response: Message + Default>(&self, method: Method, request: &impl Message) -> Result<Response> {
        let mut channel = self.channel.clone();
        let response = timeout(method.limit(), channel.call(&self.methods[method as usize], frame(request))).await;
        read(response.map_err(|_| Error::NoAnswer { seconds: method.limit().as_secs() })??)
    }

    /// One request and any number of responses.
    pub async fn stream(&self, method: Method, request: &impl Message) -> Result<Stream> {
        let mut channel = self.channel.clone();
        let stream = timeout(method.limit(), channel.stream(&self.methods[method as usize], frame(request))).await;
        stream.map_err(|_| Error::NoAnswer { seconds: method.limit().as_secs() })?
    }
}

/// Decodes a response.
pub fn read<Response: Message + Default>(response: bytes::Bytes) -> Result<Response> {
    Response::decode(response).map_err(|error| wrong("a call", error))
}

/// The error for an incorrect response.
pub fn wrong(operation: &'static str, found: impl ToString) -> Error {
    Error::WrongAnswer { operation, found: found.to_string() }
}
