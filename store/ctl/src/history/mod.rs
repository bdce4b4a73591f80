//! The client side of the `History` and `Usage` services, for `log`, `diff`, `undo`, `top` and the console.

mod point;
pub(crate) mod show;
pub(crate) mod undo;
pub(crate) mod usage;

use bytes::Bytes;
use quorate_api::admin as api;
use quorate_api::admin::commit::Cause;
use quorate_api::etcdserverpb as pb;
use tonic::Code;

use crate::client::failover::Failover;
use crate::client::members::Members;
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
    #[error("revision {revision} does not exist yet: the newest revision is {newest}")]
    FutureRevision { revision: i64, newest: i64 },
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
        "the backups have revision {revision} on timeline {timeline}, which is not known to be this cluster's history at that point: a \
         recovery, a rollback or a copy has forked it. To write that state anyway, pass --allow-other-cluster"
    )]
    OtherTimeline { timeline: quorate_backup::changes::timeline::TimelineId, revision: i64 },
    #[error(
        "{time:.0} is in the future: the cluster's time is {now:.0}. Check the time zone; for an earlier day, add the date, as in '2026-12-24 23:55'"
    )]
    Future { time: jiff::Timestamp, now: jiff::Timestamp },
    #[error("nothing matches the selection: {0}")]
    NoMatch(&'static str),
    #[error("the purge is incomplete: {0}")]
    PurgeIncomplete(String),
    #[error(
        "nothing was changed, because the endpoints belong to another cluster or timeline than when the plan was made: plan the undo again"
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

    /// Whether a Range of these keys returns this one. Like the server, it excludes the data of the v2 API.
    pub fn contains(&self, key: &[u8]) -> bool {
        let mut range_end = self.range_end.clone();
        quorate_v2::layout::exclude(&self.key, &mut range_end);
        match &range_end[..] {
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
            let call = || cluster.call(request, |client, request| async move { client.$service().$method(request).await });
            match call().await {
                Err(error) if is_not_retained(&error) && use_longest_history(cluster).await => call().await,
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
    purge_status = history.purge_status(api::PurgeStatusRequest) -> api::PurgeStatusResponse;
    ancestry = history.ancestry(api::AncestryRequest) -> api::AncestryResponse;
    readable = usage.readable(api::ReadableRequest) -> api::ReadableResponse;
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

fn is_not_retained(error: &crate::Error) -> bool {
    is_out_of_range(error) && error.to_string().contains("this member's history")
}

/// Switches to the member whose history reaches furthest back, because a full disk may have shortened this one's. Returns whether it did.
pub(crate) async fn use_longest_history(cluster: &Failover) -> bool {
    let oldest = |member: Failover| async move {
        let status = member.call(&api::HistoryStatusRequest {}, |client, request| async move {
            client.history().status(request).await
        });
        Some((status.await.ok()?.oldest_revision, member))
    };
    let members = Members::default().reach(cluster).await.unwrap_or_default();
    let members: Vec<_> = members.into_iter().filter_map(|reached| Some(oldest(reached.status.ok()?.0))).collect();
    let longest = futures::future::join_all(members).await.into_iter().flatten().min_by_key(|(revision, _)| *revision);
    match longest.zip(oldest(cluster.clone()).await) {
        Some(((theirs, member), (own, _))) if theirs < own => cluster.switch_to(&member).await.is_ok(),
        _ => false,
    }
}

/// A filter from its text form. Empty texts select everything.
pub(crate) fn filter(author: &str, cause: &str, undo_id: &str) -> Result<api::CommitFilter, Error> {
    const CAUSES: &str = "a cause: use client, lease-expiry, lease-revoke, undo, replication or unknown";
    if author.rsplit_once('@').is_some_and(|(_, address)| address == "-" || address.parse::<std::net::IpAddr>().is_ok())
    {
        return Err(Error::Value(author.to_owned(), "an author: use either the name or the address"));
    }
    let found = Cause::ALL.into_iter().find(|known| known.name() == cause);
    let cause =
        found.map(Some).or(cause.is_empty().then_some(None)).ok_or_else(|| Error::Value(cause.to_owned(), CAUSES))?;
    let id = quorate_api::history::parse_undo_id(undo_id).or(undo_id.is_empty().then_some(0));
    let undo_id =
        id.ok_or_else(|| Error::Value(undo_id.to_owned(), "the id of an undo, which has 8 hexadecimal digits"))?;
    if undo_id != 0 && cause.is_some_and(|cause| cause != Cause::Undo) {
        return Err(Error::NoMatch("the changes with an undo ID have the cause undo"));
    }
    if !author.is_empty() && matches!(cause, Some(Cause::LeaseExpiry | Cause::Replication | Cause::Unknown)) {
        return Err(Error::NoMatch("the changes with this cause have no author"));
    }
    Ok(api::CommitFilter { author: author.to_owned(), cause: cause.map(Into::into), undo_id })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_keys_do_not_include_the_data_of_the_v2_api() {
        let all = Keys::with_prefix(Bytes::new());
        assert!(all.contains(b"\xff\xff") && !all.contains(&quorate_v2::layout::node_prefix(b"/a")));
    }
}
