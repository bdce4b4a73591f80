//! Compares a mixed cluster of etcd and Quorate with a single etcd.
//!
//! The clients call only one kind of member, because older releases of etcd respond differently in places. The other kind applies the
//! same log, so all members must have one hash at the end.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use prost_reflect::DynamicMessage;
use quorate_api::Error as Known;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{RequestOp, TxnRequest};

use crate::Error;
use crate::outcome::{Difference, Outcome};
use crate::requests::Ops;
use crate::server::{Mix, Programs, Server};
use crate::session::{RESPONSE_TIMEOUT, Session};
use crate::step::{Act, CLIENTS, Step};
use crate::wire;

const MEMBERS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Mix {
    /// The called members come first.
    fn runs_etcd(&self, member: usize) -> bool {
        (member < self.called()) == self.calls_etcd
    }

    fn called(&self) -> usize {
        if self.calls_etcd { self.etcd_members } else { MEMBERS - self.etcd_members }
    }

    pub(crate) async fn start(&self, programs: &Programs, flags: &[String]) -> Result<Session, Error> {
        let dir = Session::directory()?;
        let mut servers = Server::start_all(&self.etcd, MEMBERS, flags, &dir).await?;
        for server in &servers {
            server.await_cluster_version().await?;
        }
        for (_, server) in servers.iter_mut().enumerate().filter(|(member, _)| !self.runs_etcd(*member)) {
            server.restart_with(&programs.quorate).await?;
        }
        let session = Session::of(servers, self.called(), dir).await?;
        let leader = if self.is_etcd_leader == self.calls_etcd { 0 } else { MEMBERS - 1 };
        let (id, deadline) = (session.names.founders[leader], Instant::now() + RESPONSE_TIMEOUT);
        while number(&call(&session, leader, "Maintenance.Status").await, &["leader"]) != Some(id.cast_signed()) {
            if Instant::now() > deadline {
                return Err(Error::Introduce { url: format!("member {id:x}"), reason: "it does not lead".to_owned() });
            }
            for member in 0..MEMBERS {
                call(&session, member, &format!("Maintenance.MoveLeader targetID: {id}")).await;
            }
        }
        Ok(session)
    }

    /// Whether the step is left out, because a mixed cluster differs on purpose (`docs/design/mixed-clusters.md`).
    pub(crate) fn omits(&self, step: &Step) -> bool {
        // Only an unknown value is written as a number.
        let is_unknown = |rest: &str| !rest.starts_with(|first: char| first.is_ascii_uppercase());
        let line = step.to_string();
        let panics_3_5 = line.contains("%badversion") || line.split("sort_target:").skip(1).any(is_unknown);
        match (step.name(), step.request()) {
            _ if self.calls_etcd && panics_3_5 => true,
            ("Maintenance.Downgrade", _) => true,
            // With two types of alarms, etcd 3.5 enforces only the last, until it restarts.
            ("Maintenance.Alarm", _) => self.etcd.ends_with("etcd-3.5") && line.contains("CORRUPT"),
            // A follower of etcd lists them in hash map order.
            ("Lease.LeaseLeases", _) => self.calls_etcd,
            ("KV.Txn", Some(request)) => request.transcode_to().is_ok_and(|txn| {
                let ops = Ops::of(&txn);
                ops.put && ops.delete_from_key
            }),
            _ => false,
        }
    }

    /// Whether a request is left out, given the response of the single etcd. Before 3.7, etcd's other members would apply a transaction
    /// whose range fails on its proposer.
    pub(crate) fn omits_after(&self, method: &str, outcome: &Outcome) -> bool {
        self.calls_etcd && self.range_error(method, outcome).is_some()
    }

    /// Whether Quorate reports the other error of a transaction that has two. Before 3.7, it checks the top-level ranges first, before it
    /// proposes the transaction. `readable` is the revisions that a range can read.
    pub(crate) fn is_other_error(
        &self,
        (method, request): (&str, &DynamicMessage),
        readable: &RangeInclusive<i64>,
        (ours, theirs): (&Outcome, &Outcome),
    ) -> bool {
        let Some(error) = self.range_error(method, ours) else { return false };
        let Ok(txn) = request.transcode_to::<TxnRequest>() else { return false };
        let fails_with_it = |op: &RequestOp| match &op.request {
            Some(Op::RequestRange(range)) if error == Known::FutureRev => range.revision > *readable.end(),
            // In a transaction, etcd also reports a negative revision as compacted.
            Some(Op::RequestRange(range)) => range.revision != 0 && range.revision < *readable.start(),
            _ => false,
        };
        theirs.error.is_some() && ours != theirs && txn.success.iter().chain(&txn.failure).any(fails_with_it)
    }

    /// The error of a range in a transaction, in the releases in which only the proposer checks it.
    fn range_error(&self, method: &str, outcome: &Outcome) -> Option<Known> {
        let is_before_3_7 = ["etcd-3.5", "etcd-3.6"].iter().any(|name| self.etcd.ends_with(name));
        let error = Known::from_message(&outcome.error.as_ref()?.text);
        (is_before_3_7 && method == "KV.Txn" && matches!(error, Known::Compacted | Known::FutureRev)).then_some(error)
    }
}

/// Waits until all members have one hash, because leases may expire and compactions may still run.
pub(crate) async fn compare_members(session: &Session) -> Option<Difference> {
    let (deadline, mut revision) = (Instant::now() + RESPONSE_TIMEOUT, 0);
    loop {
        let mut states = Vec::new();
        for member in 0..MEMBERS {
            let hashed = call(session, member, &format!("Maintenance.HashKV revision: {revision}")).await;
            let leases = call(session, member, "Lease.LeaseLeases").await;
            let leases = leases.messages.first().and_then(|listed| listed.transcode_to().ok());
            let count = leases.map(|listed: quorate_api::etcdserverpb::LeaseLeasesResponse| listed.leases.len());
            states.push((number(&hashed, &["header", "revision"]), number(&hashed, &["hash"]), count));
        }
        if states.iter().all(|state| *state == states[0] && state.1.is_some()) {
            return None;
        }
        if Instant::now() > deadline {
            let what = "the members differ in their revision, hash or number of leases".to_owned();
            return Some(Difference { what, quorate: format!("{states:?}"), etcd: String::new() });
        }
        // For a revision that it has compacted, etcd returns the hash of that compaction. That may be 0 or the current one, so both are tried.
        revision = if revision == 0 { states[0].0.unwrap_or(0) } else { 0 };
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn call(session: &Session, member: usize, line: &str) -> Outcome {
    let Ok(Step { act: Act::Call { method, request }, .. }) = Step::parse(line) else {
        unreachable!("{line} is a call")
    };
    session.call(CLIENTS + member, method, &request, None).await
}

fn number(outcome: &Outcome, path: &[&str]) -> Option<i64> {
    outcome.messages.first().map(|response: &DynamicMessage| wire::number(response, path))
}
