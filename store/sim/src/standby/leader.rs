//! The I/O of a standby's leader, for the core's replication and promotion. Its futures wait for simulated time and events.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::ops::DerefMut;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::lock::Mutex;
use prost::Message;
use quorate_api::admin::{PromoteRequest, Promotion, SourceLease};
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};
use quorate_core::apply::{Machine, read_row_key};
use quorate_core::command::Request;
use quorate_core::feature;
use quorate_core::integrity::corrupt;
use quorate_core::log::{MemberId, Term};
use quorate_core::memory::Memory;
use quorate_core::mvcc::{self, Wanted};
use quorate_core::standby::promotion::{self, Leader as _, Stage};
use quorate_core::standby::replication::{self, LeaseCopier, ReplicationError, Replicator};
use quorate_core::standby::{self, Batcher, Gap, Phase, SeedError, Seeder, Stager, StandbyState, Step};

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

pub(crate) type Task<'s> = Pin<Box<dyn Future<Output = ()> + 's>>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("a call failed or timed out")]
    Call,
    #[error("the source has compacted revisions that were not replicated yet")]
    Compacted,
    #[error(transparent)]
    Promotion(#[from] promotion::Error),
    #[error(transparent)]
    Seed(#[from] SeedError),
}

impl From<Gap> for Error {
    fn from(_: Gap) -> Error {
        Error::Compacted
    }
}

impl ReplicationError for Error {
    fn is_compacted(&self) -> bool {
        matches!(self, Error::Compacted)
    }

    /// The backoff after other errors may be longer than a whole run.
    fn is_unreachable(&self) -> bool {
        true
    }
}

/// A watch of all keys of the source.
pub(super) struct Watch {
    /// The last revision that the source has sent.
    revision: i64,
    in_flight: VecDeque<pb::WatchResponse>,
}

pub(super) struct Leader<'s> {
    sites: &'s RefCell<Sites>,
    identity: Identity,
    lease_copier: Mutex<LeaseCopier>,
    used_leases: RefCell<BTreeSet<i64>>,
}

/// The rows of a member as etcd's database has them.
pub(crate) fn rows(view: &Memory) -> Vec<(Bytes, Bytes)> {
    let mut rows = Vec::new();
    let visited = mvcc::versions(view, Wanted::Values, |row| {
        rows.push((Bytes::copy_from_slice(row.key), Bytes::copy_from_slice(row.value)));
        Ok::<(), mvcc::Error>(())
    });
    visited.expect("no fault corrupts the source");
    rows
}

/// The event that a watch reports for a row, if its revision is above `after`.
pub(crate) fn event((key, value): (Bytes, Bytes), after: i64) -> Option<Event> {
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
        let leader =
            Rc::new(Leader { sites, identity, lease_copier: Mutex::default(), used_leases: RefCell::default() });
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

    /// Like `local`, but returns the default if the process has just crashed.
    fn applied<T: Default>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        let sites = self.sites.borrow();
        sites.standby.hosts.process(self.identity.member).map(|process| read(&process.machine)).unwrap_or_default()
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

    async fn replicate(&self) {
        while !standby::is_standby(&self.state()) {
            // A failure is retried.
            let _ = self.step(Step::Seed(SOURCE_CLUSTER_ID)).await;
            self.sleep(RETRY_INTERVAL).await;
        }
        replication::replicate(self).await;
    }

    async fn copy_periodically(&self) {
        loop {
            self.sleep(COPY_INTERVAL).await;
            self.until(|state, _| state.phase() == Phase::Following).await;
            // A failure is retried.
            let _ = (self.copy_compaction().await, self.lease_copier.lock().await.copy_new(self).await);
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

    /// Has a random member of the source send its new events, in fragments that may end within a revision.
    fn send_events(&self, watch: &mut Watch) -> Result<(), Error> {
        let mut sites = self.sites.borrow_mut();
        let fragment_events = sites.chance.pick(&[1, 3, usize::MAX]);
        let process = sites.reach_source().ok_or(Error::Call)?;
        let mvcc::State { revision, compact_revision } = process.machine.state();
        if compact_revision > watch.revision {
            watch.in_flight.push_back(pb::WatchResponse { compact_revision, ..Default::default() });
        } else if revision > watch.revision {
            let events: Vec<Event> =
                rows(&process.live).into_iter().filter_map(|row| event(row, watch.revision)).collect();
            let mut fragments = events.chunks(fragment_events);
            while let Some(events) = fragments.next() {
                let (events, fragment) = (events.to_vec(), fragments.len() > 0);
                watch.in_flight.push_back(pb::WatchResponse { events, fragment, ..Default::default() });
            }
            watch.revision = revision;
        }
        Ok(())
    }
}

impl Replicator for Leader<'_> {
    type Watch = Watch;

    fn revision(&self) -> i64 {
        self.applied(Machine::revision)
    }

    fn leases(&self) -> Vec<i64> {
        self.applied(|machine| machine.leases().keys().copied().collect())
    }

    fn used_leases(&self) -> impl DerefMut<Target = BTreeSet<i64>> {
        self.used_leases.borrow_mut()
    }

    async fn linearizable(&self) -> Result<(), Error> {
        self.call_local(read()).await.map(drop)
    }

    /// No simulated member or administrator reads the problem.
    async fn report(&self, _: String) {}

    /// A batcher with chunks so small that revisions are often staged.
    fn batcher(&self, after: i64) -> Batcher {
        let chance = &mut self.sites.borrow_mut().chance;
        Batcher::new(after, chance.next()).with_chunk_bytes(chance.pick(&[1, 300, 1 << 20]))
    }

    async fn seed(&self) -> Result<(), Error> {
        let snapshot = |process: &Process| (rows(&process.live), process.machine.compact_revision());
        let (rows, compacted) = self.sites.borrow_mut().reach_source().map(snapshot).ok_or(Error::Call)?;
        let (phase, revision) = (self.state().phase(), self.local(|process| Some(process.machine.revision())).await);
        let is_again = phase != Phase::Seeding;
        if standby::needs_linearizable_snapshot(phase, revision)
            && compacted < self.sites.borrow().source.env.world.model.compacted
        {
            return Err(Error::Call);
        }
        let is_staged = is_again && self.applied(Machine::feature_level) >= feature::EPOCHS;
        if !is_staged {
            self.step(Step::Seed(SOURCE_CLUSTER_ID)).await?;
        }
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
        let mut stager = Stager::new(after, self.random().into());
        for step in steps {
            self.step(if is_staged { stager.wrap(step) } else { step }).await?;
        }
        Ok(())
    }

    async fn watch(&self, start_revision: i64) -> Result<Watch, Error> {
        Ok(Watch { revision: start_revision - 1, in_flight: VecDeque::new() })
    }

    fn try_receive(&self, watch: &mut Watch) -> Result<Option<pb::WatchResponse>, Error> {
        Ok(if self.fails(30) { None } else { watch.in_flight.pop_front() })
    }

    async fn receive(&self, watch: &mut Watch) -> Result<Option<pb::WatchResponse>, Error> {
        while watch.in_flight.is_empty() {
            self.sleep(RETRY_INTERVAL).await;
            self.send_events(watch)?;
        }
        Ok(watch.in_flight.pop_front().filter(|_| !self.fails(1)))
    }

    async fn source_leases(&self) -> Result<Vec<i64>, Error> {
        self.call_source(read()).await?;
        Ok(self.sites.borrow().source.env.world.model.leases.keys().copied().collect())
    }

    async fn source_ttls(&self, ids: &[i64]) -> Result<Vec<SourceLease>, Error> {
        self.call_source(read()).await?;
        let leases = &self.sites.borrow().source.env.world.model.leases;
        Ok(ids
            .iter()
            .map(|id| SourceLease { id: *id, ttl: leases.get(id).map_or(0, |lease| lease.ttl_seconds) })
            .collect())
    }
}

impl promotion::Leader for Leader<'_> {
    type Error = Error;
    type Prepared = ();

    fn state(&self) -> Arc<StandbyState> {
        self.applied(|machine| machine.standby().clone())
    }

    async fn until(&self, wanted: impl Fn(&StandbyState, i64) -> bool) -> Arc<StandbyState> {
        self.local(|Process { machine, .. }| {
            wanted(machine.standby(), machine.revision()).then(|| machine.standby().clone())
        })
        .await
    }

    async fn step(&self, step: Step) -> Result<(), Error> {
        if matches!(&step, Step::Replay(chunk) if chunk.more) {
            self.sites.borrow_mut().count("standby: chunks staged");
        }
        // A step may time out, and be committed anyway. That matters most for a promotion, which usually succeeds only after the faults.
        let times_out = match step {
            Step::Promote(_) => self.sites.borrow_mut().chance.percent(25),
            Step::Fence(_) => self.fails(25),
            _ => self.fails(2),
        };
        let asked = sites::step(self.identity.term, step);
        if times_out {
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
        self.lease_copier.lock().await.copy_all(self).await?;
        let wanted = self.call_source(read()).await?.revision;
        self.timeout(CALL_TIMEOUT, self.until(|_, revision| revision >= wanted)).await.map(drop).ok_or(Error::Call)
    }

    async fn reconcile(&self, (): &()) -> Result<(), Error> {
        // In the server, a comparison of hashes or users may fail here.
        if self.fails(60) {
            return Err(Error::Call);
        }
        if self.has(Bug::SkipLastLeases) {
            Ok(())
        } else {
            self.lease_copier.lock().await.copy_fenced(self, true).await
        }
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
