//! Keeps the keys that store v2 data out of v3 clients' open-ended ranges, while `--enable-v2` is set.

use bytes::Bytes;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_v2::layout;

tokio::task_local! {
    static HIDDEN: ();
}

/// Hides the v2 data from a call.
pub(super) fn hide<F: Future>(call: F) -> impl Future<Output = F::Output> {
    HIDDEN.scope((), call)
}

/// Whether the v2 data is hidden from the current call.
pub(super) fn are_hidden() -> bool {
    HIDDEN.try_with(|()| ()).is_ok()
}

/// Shortens a range of the current call.
pub(super) fn exclude(key: &[u8], range_end: &mut Bytes) {
    if !range_end.is_empty() && are_hidden() {
        layout::exclude(key, range_end);
    }
}

/// The decoder limits the nesting.
pub(super) fn exclude_from_txn(txn: &mut pb::TxnRequest) {
    txn.compare.iter_mut().for_each(|compare| exclude(&compare.key, &mut compare.range_end));
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Request::RequestRange(range)) => exclude(&range.key, &mut range.range_end),
            Some(Request::RequestDeleteRange(delete)) => exclude(&delete.key, &mut delete.range_end),
            Some(Request::RequestTxn(nested)) => exclude_from_txn(nested),
            Some(Request::RequestPut(_)) | None => {}
        }
    }
}

/// For the requests of a stream, which arrive after its call has returned.
pub(super) fn exclude_from_watch(request: &mut pb::WatchRequest) {
    if let Some(RequestUnion::CreateRequest(create)) = &mut request.request_union {
        layout::exclude(&create.key, &mut create.range_end);
    }
}
