//! Makes a burst of writes wait in etcd's Go client when the budget cannot hold even their first bytes. HTTP/2 cannot make a stream wait
//! before it has sent one window. So the member discards those bytes, and later responds with the error after which this client repeats a
//! write. Such a request was never complete, so it has had no effect.

use std::sync::Arc;

use quorate_api::Error;
use tonic::Status;

use super::metadata::MetadataKeys;
use super::wire::RpcFuture;
use crate::methods::{Data, Memory, Method};
use crate::sys::memory::Share;

/// Whether the call may be postponed. Only etcd's Go client sends its API version.
pub(super) fn is_allowed(method: &Method, keys: MetadataKeys) -> bool {
    keys.version && (method.data, method.memory) == (Data::Writes, Memory::Bulk)
}

/// The response to a call that the budget has rejected. `None` if the rejection stands.
pub(super) fn response(share: Option<&Arc<Share>>) -> Option<RpcFuture> {
    let waited = share?.clone().postpone()?;
    Some(Box::pin(async move {
        waited.await;
        Ok(Status::from(Error::NoConnection).into_http())
    }))
}
