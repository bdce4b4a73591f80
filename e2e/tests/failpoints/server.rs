//! The members of these tests, and requests that are retried while a member recovers.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::{MemberPromoteRequest, RangeRequest};
use quorate_e2e::crash::workspace::Workspace;
use quorate_testkit::{Member, TIMEOUT};
use tonic::{Code, Response, Status};

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A member that keeps almost no log; not started yet. It joins `first`, or else bootstraps a cluster.
pub fn member(dir: &Workspace, name: &str, first: Option<&Member>) -> Member {
    let member = match first {
        Some(first) => Member::existing(dir.path(), name, &[first]),
        None => Member::static_cluster(&dir.path().join(name), 1).remove(0),
    };
    // The fixture of `conversion` has a v2 key.
    let flags = ["--snapshot-catchup-entries=5", "--wal-keep-bytes=1", "--v2-deprecation=write-only-drop-data"];
    flags.into_iter().fold(member, Member::with_flag)
}

/// Retries an idempotent request for as long as the server reports a timeout, caused by an election or a slow disk. If
/// the server has exited, that error is returned.
pub async fn settled<T>(ask: impl AsyncFn() -> Result<Response<T>, Status>) -> Result<T, Status> {
    let since = Instant::now();
    loop {
        match ask().await {
            Err(status)
                if status.code() == Code::Unavailable
                    && status.message().starts_with("etcdserver: ")
                    && since.elapsed() < TIMEOUT =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            response => return response.map(Response::into_inner),
        }
    }
}

/// Promotes a learner, and retries until the leader knows that it has caught up.
pub async fn promote(leader: &Member, id: u64) {
    let since = Instant::now();
    while let Err(status) = leader.cluster().member_promote(MemberPromoteRequest { id }).await {
        let waits = status.message().contains("in sync with leader") && since.elapsed() < TIMEOUT;
        assert!(waits, "{id:x} is not promoted: {status}: {}", leader.log_tail());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the member has applied this revision.
pub async fn await_revision(member: &Member, revision: i64) {
    let since = Instant::now();
    let request = RangeRequest { key: "ready".into(), serializable: true, ..Default::default() };
    let has_it = async || {
        let response = member.kv().range(request.clone()).await;
        response.is_ok_and(|response| response.into_inner().header.unwrap().revision >= revision)
    };
    while !has_it().await {
        assert!(since.elapsed() < TIMEOUT, "{} does not catch up: {}", member.name, member.log_tail());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
