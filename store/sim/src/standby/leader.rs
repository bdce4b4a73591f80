//! The tasks of a standby's leader, like the server's `standby`. They are futures that wait for simulated time and events.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::{PromoteRequest, Promotion, SourceLease, SourceLeases};
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};
use quorate_core::apply::read_row_key;
use quorate_core::command::Request;
use quorate_core::integrity::corrupt;
use quorate_core::log::{MemberId, Term};
use quorate_core::memory::Memory;
use quorate_core::mvcc::{self, Wanted};
use quorate_core::standby::promotion::{self, Leader as _, Stage};
use quorate_core::standby::{self, Batcher, Phase, SeedError, Seeder, StandbyState, Step};

use super::sites::{self, Sites};
use crate::clients::Asked;
use crate::host::Process;
use crate::model::Response;
use crate::options::Bug;

const SOURCE_CLUSTER_ID: u64 = 1;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const COPY_INTERVAL: Duration = Duration::from_millis(700);

/// One process's leadership of one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    pub member: MemberId,
    pub boot: u64,
    pub term: Term,
}

pub(super) type Task<'s> = Pin<Box<dyn Future<Output = ()> + 's>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("a call failed or timed out")]
    Call,
    #[error("the source has compacted revisions that were not replicated yet")]
    Compacted,
    #[error(transparent)]
    Promotion(#[from] promotion::Error),
    #[error(transparent)]
    Seed(#[from] SeedError),
}

pub(super) struct Leader<'s> {
    sites: &'s RefCell<Sites>,
    identity: Identity,
    /// Counts the copies of the leases. Only the newest is replicated, which the server ensures with a lock.
    lease_copies: Cell<u64>,
}

/// The rows of a member as etcd's database has them.
fn rows(process: &Process) -> Vec<(Bytes, Bytes)> {
    let mut rows = Vec::new();
    let visited = mvcc::versions(&process.live, Wanted::Values, |row| {
        rows.push((Bytes::copy_from_slice(row.key), Bytes::copy_from_slice(row.value)));
        Ok::<(), mvcc::Error>(())
    });
    visited.expect("no fault corrupts the source");
    rows
}

/// The event that a watch reports for a row, if its revision is above `after`.
fn event((key, value): (Bytes, Bytes), after: i64) -> Option<Event> {
    let (at, deleted) = read_row_key(&key).filter(|(at, _)| at.main > after)?;
    let kv = KeyValue { mod_revision: at.main, ..KeyValue::decode(value).ok()? };
    let kind = if deleted { EventType::Delete } else { EventType::Put };
    Some(Event { r#type: kind.into(), kv: Some(kv), prev_kv: None })
}

fn read() -> Asked {
    Asked::Linearizable(pb::RangeRequest { key: "z".into(), ..Default::default() })
}

impl<'s> Leader<'s> {
    pub fn tasks(sites: &'s RefCell<Sites>, identity: Identity) -> Vec<Task<'s>> {
        let leader = Rc::new(Leader { sites, identity, lease_copies: Cell::new(0) });
        let [first, second, third, fourth] = [(); 4].map(|()| leader.clone());
        vec![
            Box::pin(async move { first.replicate().await }),
            Box::pin(async move { second.copy_periodically().await }),
            Box::pin(async move { promotion::promote_when_requested(&*third).await }),
            Box::pin(async move { promotion::sweep_fences(&*fourth).await }),
        ]
    }

    fn has(&self, bug: Bug) -> bool {
        self.sites.borrow().standby.env.options.bug == Some(bug)
    }

    /// Whether to inject a failure, with this probability while there are faults.
    fn fails(&self, percent: u64) -> bool {
        let mut sites = self.sites.borrow_mut();
        sites.standby.env.faults && sites.chance.percent(percent)
    }

    fn wait<T>(&self, mut result: impl FnMut() -> Option<T>) -> impl Future<Output = T> {
        poll_fn(move |_| result().map_or(Poll::Pending, Poll::Ready))
    }

    /// Reads this member's state. If the process has just crashed, the task waits until it is dropped.
    async fn local<T>(&self, read: impl Fn(&Process) -> Option<T>) -> T {
        self.wait(|| read(self.sites.borrow().standby.hosts.process(self.identity.member)?)).await
    }

    async fn call_local(&self, asked: Asked) -> Result<Response, Error> {
        let operation = self.sites.borrow_mut().standby.submit(Some(self.identity.member), asked).ok_or(Error::Call)?;
        let response = self.wait(|| self.sites.borrow_mut().standby.clients.response(operation)).await;
        response.filter(|response| response.error.is_none()).ok_or(Error::Call)
    }

    async fn call_source(&self, asked: Asked) -> Result<Response, Error> {
        let ticket = self.sites.borrow_mut().send(asked);
        let response = self.timeout(CALL_TIMEOUT, self.wait(|| self.sites.borrow_mut().response(ticket))).await;
        response.flatten().filter(|response| response.error.is_none()).ok_or(Error::Call)
    }

    /// A batcher with chunks so small that revisions are often staged.
    fn batcher(&self, after: i64) -> Batcher {
        let chance = &mut self.sites.borrow_mut().chance;
        Batcher::new(after, chance.next()).with_chunk_bytes(chance.pick(&[1, 300, 1 << 20]))
    }

    async fn replicate(&self) {
        loop {
            let is_seeded = !matches!(self.state().phase(), Phase::Primary | Phase::Seeding);
            if !is_seeded || matches!(self.follow().await, Err(Error::Compacted)) {
                // A failure is retried.
                let _ = self.seed().await;
            }
            self.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn seed(&self) -> Result<(), Error> {
        let snapshot = |process: &Process| (rows(process), process.machine.compact_revision());
        let (rows, compacted) = self.sites.borrow_mut().reach_source().map(snapshot).ok_or(Error::Call)?;
        let (phase, revision) = (self.state().phase(), self.local(|process| Some(process.machine.revision())).await);
        let is_again = phase != Phase::Seeding;
        if standby::needs_linearizable_snapshot(phase, revision)
            && compacted < self.sites.borrow().source.env.world.model.compacted
        {
            return Err(Error::Call);
        }
        self.step(Step::Seed(SOURCE_CLUSTER_ID)).await?;
        let (mut view, after) = self.local(|process| Some((process.live.clone(), process.machine.revision()))).await;
        if self.has(Bug::KeepDeletedKeys) {
            view = Memory::default();
        }
        let mut steps = Vec::new();
        let mut seeder = Seeder::new(&view, self.batcher(after), compacted, |step| {
            steps.push(step);
            Ok::<(), Error>(())
        });
        rows.iter().try_for_each(|(key, value)| seeder.push(key, value))?;
        seeder.finish()?;
        if after > 1 {
            self.sites.borrow_mut().count(if is_again { "standby: seeded again" } else { "standby: seedings resumed" });
        }
        for step in steps {
            self.step(step).await?;
        }
        Ok(())
    }

    /// Replicates the events of one watch until it fails.
    async fn follow(&self) -> Result<(), Error> {
        self.call_local(read()).await?;
        let mut batcher = self.batcher(self.local(|process| Some(process.machine.revision())).await);
        loop {
            let after = batcher.revision();
            let events = |process: &Process| match process.machine.revision() > after {
                _ if process.machine.compact_revision() > after => Err(Error::Compacted),
                true => Ok(rows(process).into_iter().filter_map(|row| event(row, after)).collect()),
                false => Ok(Vec::new()),
            };
            let events = self.sites.borrow_mut().reach_source().map_or(Err(Error::Call), events)?;
            for event in events {
                if let Some(chunk) = batcher.push_event(event).map_err(|_| Error::Compacted)? {
                    if chunk.more {
                        self.sites.borrow_mut().count("standby: chunks staged");
                    }
                    self.step(Step::Replay(chunk)).await?;
                }
            }
            if let Some(chunk) = batcher.finish() {
                self.step(Step::Replay(chunk)).await?;
            }
            self.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn copy_periodically(&self) {
        loop {
            self.sleep(COPY_INTERVAL).await;
            self.until(|state, _| state.phase() == Phase::Following).await;
            // A failure is retried.
            let _ = (self.copy_compaction().await, self.copy_leases().await);
        }
    }

    async fn copy_compaction(&self) -> Result<(), Error> {
        let compacted = self.sites.borrow_mut().reach_source().ok_or(Error::Call)?.machine.compact_revision();
        let local = self.local(|process| Some(process.machine.state())).await;
        match standby::compaction_step(local, compacted) {
            Some(step) => self.step(step).await,
            None => Ok(()),
        }
    }

    async fn copy_leases(&self) -> Result<(), Error> {
        let copy = self.lease_copies.get() + 1;
        self.lease_copies.set(copy);
        let local = self.local(|process| Some(process.machine.leases().clone())).await;
        self.call_source(read()).await?;
        let listed = self.sites.borrow().source.env.world.model.leases.clone();
        let granted = listed.iter().map(|(id, lease)| SourceLease { id: *id, ttl: lease.ttl_seconds }).collect();
        let revoked = local.keys().copied().filter(|id| !listed.contains_key(id)).collect();
        match self.lease_copies.get() == copy {
            true => self.step(Step::Leases(SourceLeases { granted, revoked })).await,
            false => Err(Error::Call),
        }
    }
}

impl promotion::Leader for Leader<'_> {
    type Error = Error;
    type Prepared = ();

    fn state(&self) -> Arc<StandbyState> {
        let sites = self.sites.borrow();
        let process = sites.standby.hosts.process(self.identity.member);
        process.map(|process| process.machine.standby().clone()).unwrap_or_default()
    }

    async fn until(&self, wanted: impl Fn(&StandbyState, i64) -> bool) -> Arc<StandbyState> {
        self.local(|Process { machine, .. }| {
            wanted(machine.standby(), machine.revision()).then(|| machine.standby().clone())
        })
        .await
    }

    async fn step(&self, step: Step) -> Result<(), Error> {
        // The caller may give up on a step that is committed anyway. That matters most for a promotion.
        let percent = if matches!(step, Step::Promote(_) | Step::Fence(_)) { 25 } else { 2 };
        let asked = sites::step(self.identity.term, step);
        if self.fails(percent) {
            self.sites.borrow_mut().standby.submit(Some(self.identity.member), asked);
            return Err(Error::Call);
        }
        self.call_local(asked).await.map(drop)
    }

    async fn alarm(&self, request: pb::AlarmRequest) -> Result<(Vec<MemberId>, i64), Error> {
        let response = self.call_source(sites::write(Request::Alarm(request))).await?;
        Ok((response.numbers.iter().skip(1).step_by(2).map(|id| id.cast_unsigned()).collect(), response.revision))
    }

    async fn is_source_alive(&self) -> bool {
        self.call_source(read()).await.is_ok()
    }

    async fn prepare(&self, _: PromoteRequest) -> Result<(), Error> {
        let wanted = self.call_source(read()).await?.revision;
        self.timeout(CALL_TIMEOUT, self.until(|_, revision| revision >= wanted)).await.map(drop).ok_or(Error::Call)
    }

    async fn reconcile(&self, (): &()) -> Result<(), Error> {
        // In the server, a comparison of hashes or users may fail here.
        if self.fails(60) {
            return Err(Error::Call);
        }
        if self.has(Bug::SkipLastLeases) { Ok(()) } else { self.copy_leases().await }
    }

    fn record(&self, (): (), _: i64) -> Promotion {
        Promotion::default()
    }

    fn random(&self) -> u32 {
        self.sites.borrow_mut().chance.between(1, 1 << 32) as u32
    }

    async fn sleep(&self, duration: Duration) {
        let until = self.sites.borrow().now + duration.as_micros() as u64;
        self.wait(|| (self.sites.borrow().now >= until).then_some(())).await;
    }

    async fn timeout<T>(&self, duration: Duration, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, mut timer) = (pin!(work), pin!(self.sleep(duration)));
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending => timer.as_mut().poll(context).map(|()| None),
        })
        .await
    }

    fn reached(&self, stage: Stage<'_>) {
        let (state, disarms_early) = (self.state(), self.has(Bug::DisarmBeforeAbort));
        let mut sites = self.sites.borrow_mut();
        let line = match stage {
            Stage::BeforeFence { .. } => "raises the fence of attempt {}",
            Stage::AfterFence => "has fenced the source in attempt {}",
            Stage::BeforePromotion => "proposes the promotion of attempt {}",
            Stage::BeforeAbort { attempt, .. } => {
                sites.count("standby: attempts aborted");
                if disarms_early {
                    let fence = standby::fence_id(state.fence_owner, attempt);
                    sites.send(sites::write(Request::Alarm(corrupt(fence, false))));
                }
                "proposes to abort attempt {}"
            }
            Stage::BeforeDisarm => "disarms a fence up to attempt {}",
            Stage::AfterDisarm => {
                sites.count("standby: fences disarmed");
                "has disarmed a fence up to attempt {}"
            }
        };
        sites.standby.env.mark(self.identity.member, line, [state.attempt.into(), 0, 0]);
        sites.aim_fault();
    }
}
