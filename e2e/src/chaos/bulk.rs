//! A client with large requests. It writes so many keys that members delete them in several parts (`core/apply/parts`).
//! Then it deletes them all in one request, by their prefix or by revoking the lease to which they are attached.

use std::time::Duration;

use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RequestOp, TxnRequest,
};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::board::Board;
use super::endpoints::{Endpoints, REQUEST_TIMEOUT};

/// Deleting one key takes about 850 bytes of a member's memory, and a part may use 32 MiB.
const KEYS: usize = 45_000;
const KEYS_AT_ONCE: usize = 128;
const TTL_SECONDS: i64 = 3_600;
/// The keepers' leases have lower IDs.
const FIRST_LEASE: i64 = 0x1000_0000;
/// Time limit of one large request.
const BULK_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two large requests, so that the other clients make progress, too.
const PAUSE: Duration = Duration::from_secs(8);

/// The running client.
pub struct Bulk(JoinHandle<u64>);

impl Bulk {
    pub fn start(endpoints: &Endpoints, board: &Board) -> Bulk {
        Bulk(tokio::spawn(run(endpoints.clone(), board.clone())))
    }

    /// Waits until the client ends after the board is stopped. Returns how many large requests succeeded.
    pub async fn end(self) -> u64 {
        self.0.await.expect("the client of large requests neither panics nor is aborted")
    }
}

async fn run(endpoints: Endpoints, board: Board) -> u64 {
    let mut responses = 0;
    for round in 0.. {
        let lease = if round % 2 == 0 { 0 } else { FIRST_LEASE + round };
        fill(&endpoints, &board, lease).await;
        if board.is_stopped() {
            break;
        }
        let member = usize::try_from(round).unwrap_or_default() % endpoints.len();
        let is_done = if lease == 0 {
            let all = DeleteRangeRequest { key: "bulk/".into(), range_end: "bulk0".into(), prev_kv: false };
            timeout(BULK_TIMEOUT, endpoints.kv(member).delete_range(all)).await.is_ok_and(|response| response.is_ok())
        } else {
            let revoke = LeaseRevokeRequest { id: lease };
            timeout(BULK_TIMEOUT, endpoints.lease(member).lease_revoke(revoke))
                .await
                .is_ok_and(|response| response.is_ok())
        };
        responses += u64::from(is_done);
        tokio::select! {
            () = board.stopped() => break,
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
    responses
}

/// Writes all keys. Failed writes are not repeated: the test works with a few keys less.
async fn fill(endpoints: &Endpoints, board: &Board, lease: i64) {
    if lease != 0 {
        let grant = LeaseGrantRequest { ttl: TTL_SECONDS, id: lease };
        let _ = timeout(REQUEST_TIMEOUT, endpoints.lease(0).lease_grant(grant)).await;
    }
    for first in (0..KEYS).step_by(KEYS_AT_ONCE) {
        if board.is_stopped() {
            return;
        }
        let put = |number| {
            let key = format!("bulk/{number:06}").into();
            let put = PutRequest { key, value: "v".into(), lease, ..Default::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let request = TxnRequest { success: (first..first + KEYS_AT_ONCE).map(put).collect(), ..Default::default() };
        let member = first / KEYS_AT_ONCE % endpoints.len();
        let _ = timeout(REQUEST_TIMEOUT, endpoints.kv(member).txn(request)).await;
    }
}
