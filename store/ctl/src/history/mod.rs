//! The client side of the `History` and `Usage` services, for `log`, `diff`, `undo`, `top` and the console.

mod point;
pub(crate) mod show;
pub(crate) mod undo;
pub(crate) mod usage;

use bytes::Bytes;
use quorate_api::admin as api;
use quorate_api::etcdserverpb as pb;
use tonic::Code;

use crate::client::failover::Failover;
use crate::client::prefix_end;
pub(crate) use point::Point;

/// Why a history command fails, apart from the cluster's errors.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "{0:?} is not a point in the history: use a revision (1234), a time (2026-12-24T03:00:00Z; 14:05 is today in the local time \
         zone), or an age (10m)"
    )]
    Point(String),
    #[error("{0:?} is not {1}")]
    Value(String, &'static str),
    #[error("--{0} is empty: give it a value, or leave it out")]
    EmptyFlag(&'static str),
    #[error(
        "the endpoint is etcd, a proxy or an older Quorate, and has no history service: connect to a Quorate member"
    )]
    Unsupported,
    #[error("nothing was changed: confirm with yes, or pass --yes")]
    NotConfirmed,
    #[error("the undo is incomplete: {0} skipped")]
    Skipped(String),
    #[error("the export is not applied completely: {0} skipped")]
    ExportSkipped(String),
    #[error("a rejoin has replaced the cluster's history, so it may lack the changes above: run the command again")]
    Replaced,
    #[error("{source}\nThe undo was interrupted after at least {done}. To resume it, run:\n  {resume}")]
    Interrupted { source: Box<crate::Error>, done: String, resume: String },
    #[error("the backup's state ends early or has an invalid row: run `quoratectl backup verify`")]
    Backup,
    #[error(
        "this backup is of cluster {backup}, but the endpoints are of cluster {own}: check both. If that is intended, for example after a \
         restore, pass --allow-other-cluster"
    )]
    OtherCluster { backup: String, own: String },
    #[error(
        "this backup is of cluster {backup}, which has the same ID as the endpoints' cluster but none of its disks: check both. If that is \
         intended, for example after a restore, pass --allow-other-cluster"
    )]
    OtherDisks { backup: String },
    #[error(
        "nothing was changed, because the endpoints belong to another cluster than when the plan was made: plan the undo again"
    )]
    ClusterReplaced,
    #[error("cannot serve the console on {address}: {source}")]
    Listen { address: String, source: std::io::Error },
}

/// A key and a range end, as in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Keys {
    pub key: Bytes,
    pub range_end: Bytes,
}

impl Keys {
    pub fn one(key: Bytes) -> Keys {
        Keys { key, range_end: Bytes::new() }
    }

    pub fn with_prefix(prefix: Bytes) -> Keys {
        let range_end = prefix_end(&prefix);
        Keys { key: if prefix.is_empty() { Bytes::from_static(&[0]) } else { prefix }, range_end }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.range_end[..] {
            [] => self.key == key,
            [0] => self.key <= key,
            end => self.key <= key && key < end,
        }
    }
}

/// Defines a function for each unary call that is safe to repeat.
macro_rules! calls {
    ($($name:ident = $service:ident.$method:ident($request:ty) -> $response:ty;)*) => {
        $(pub(crate) async fn $name(cluster: &Failover, request: &$request) -> Result<$response, crate::Error> {
            match cluster.call(request, |client, request| async move { client.$service().$method(request).await }).await {
                Err(crate::Error::Rpc(status)) if status.code() == Code::Unimplemented => Err(Error::Unsupported.into()),
                result => result,
            }
        })*
    };
}

calls! {
    status = history.status(api::HistoryStatusRequest) -> api::HistoryStatusResponse;
    revision_at = history.revision_at(api::RevisionAtRequest) -> api::RevisionAtResponse;
    log = history.log(api::LogRequest) -> api::LogResponse;
    diff = history.diff(api::DiffRequest) -> api::DiffResponse;
    range = history.range(pb::RangeRequest) -> pb::RangeResponse;
    kv_range = kv.range(pb::RangeRequest) -> pb::RangeResponse;
    purge = history.purge(api::PurgeRequest) -> api::PurgeResponse;
    browse = usage.browse(api::BrowseRequest) -> api::BrowseResponse;
    sizes = usage.sizes(api::SizesRequest) -> api::SizesResponse;
    activity = usage.activity(api::ActivityRequest) -> api::ActivityResponse;
    time_to_live = lease.lease_time_to_live(pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse;
}

/// The status of the member that the client is connected to.
pub(crate) async fn member_status(cluster: &Failover) -> Result<pb::StatusResponse, crate::Error> {
    cluster
        .call(&pb::StatusRequest {}, |client, request| async move { client.maintenance().status(request).await })
        .await
}

/// Whether a call failed because its revisions are not in the history.
pub(crate) fn is_out_of_range(error: &crate::Error) -> bool {
    matches!(error, crate::Error::Rpc(status) if status.code() == Code::OutOfRange)
}

/// A filter from its text form. Empty texts select everything.
pub(crate) fn filter(author: &str, cause: &str, undo_id: &str) -> Result<api::CommitFilter, Error> {
    const CAUSES: &str = "a cause: use client, lease-expiry, lease-revoke, undo, replication or unknown";
    if author.rsplit_once('@').is_some_and(|(_, address)| address == "-" || address.parse::<std::net::IpAddr>().is_ok())
    {
        return Err(Error::Value(author.to_owned(), "an author: use either the name or the address"));
    }
    let found = api::commit::Cause::ALL.into_iter().find(|known| known.name() == cause);
    let cause =
        found.map(Some).or(cause.is_empty().then_some(None)).ok_or_else(|| Error::Value(cause.to_owned(), CAUSES))?;
    let id = quorate_api::history::parse_undo_id(undo_id).or(undo_id.is_empty().then_some(0));
    let undo_id =
        id.ok_or_else(|| Error::Value(undo_id.to_owned(), "the id of an undo, which has 8 hexadecimal digits"))?;
    Ok(api::CommitFilter { author: author.to_owned(), cause: cause.map(Into::into), undo_id })
}
