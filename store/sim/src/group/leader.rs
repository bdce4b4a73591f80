//! The I/O of a standby's leader, for the core's replication and promotion.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::DerefMut;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::lock::Mutex;
use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{ClusterInfo, HashComparison, PromoteRequest, Promotion, SourceLease, SourceLeases};
use quorate_api::etcdserverpb as pb;
use quorate_core::command::Request;
use quorate_core::log::MemberId;
use quorate_core::standby::continuity::{Continuity, Descent, DescentCheck, has_lost_users};
use quorate_core::standby::promotion::{self, Leader as _, Stage};
use quorate_core::standby::replication::{self, LeaseCopier, Replicator};
use quorate_core::standby::{self, Batcher, Phase, Seeder, Stager, StandbyState, Step, group, peers};

use super::member::{CALL_TIMEOUT_MS, Member};
use super::site::Site;
use crate::options::Bug;
use crate::standby::{Error, Task, event, rows};

const COPY_INTERVAL_MS: u64 = 1_500;

/// A connection to the source, and how often the source had been reset when it was verified.
#[derive(Clone, Copy)]
pub(super) struct Session<'w> {
    source: Member<'w>,
    resets: u32,
}

pub(super) struct Leader<'w> {
    member: Member<'w>,
    verified: Cell<Option<Session<'w>>>,
    lease_copier: Mutex<LeaseCopier>,
    used_leases: RefCell<BTreeSet<i64>>,
    copying_users: Mutex<()>,
}

fn leases(site: &Site) -> Vec<SourceLease> {
    site.machine.leases().iter().map(|(id, lease)| SourceLease { id: *id, ttl: lease.ttl_seconds }).collect()
}

impl<'w> Leader<'w> {
    pub fn tasks(member: Member<'w>) -> Vec<Task<'w>> {
        let (verified, lease_copier, used_leases, copying_users) = Default::default();
        let leader = Rc::new(Leader { member, verified, lease_copier, used_leases, copying_users });
        let [first, second, third, fourth] = [(); 4].map(|()| leader.clone());
        vec![
            Box::pin(async move { replication::replicate(&*first).await }),
            Box::pin(async move { second.copy_periodically().await }),
            Box::pin(async move { promotion::promote_when_requested(&*third).await }),
            Box::pin(async move { promotion::sweep_fences(&*fourth).await }),
        ]
    }

    async fn ask<T: 'static>(
        &self,
        session: Option<Session<'w>>,
        read: impl FnOnce(&Site) -> T + 'static,
    ) -> Result<T, Error> {
        let Session { source, resets } = session.filter(|_| !self.state().diverged).ok_or(Error::Call)?;
        let read = move |site: &Site| {
            (site.phase() != Phase::Seeding && group(site.state()).resets == resets).then(|| read(site))
        };
        self.member.ask(source, read).await?.ok_or(Error::Call)
    }

    async fn diverge<T>(&self) -> Result<T, Error> {
        self.step(Step::Compared(HashComparison {
            revision: 0,
            mismatch: "diverged".to_owned(),
            diverged: true,
            users: false,
        }))
        .await?;
        Err(Error::Call)
    }

    async fn adopt_epoch(&self) -> Result<Session<'w>, Error> {
        let source = self.member.source()?;
        let info = self.member.ask(source, Site::info).await?;
        if let Some(step) = peers::follow(&self.describe(), &info) {
            self.step(step).await?;
        }
        Ok(Session { source, resets: group(standby::epoch::state(&info)).resets })
    }

    async fn compare(&self, session: Session<'w>) -> Result<Continuity, Error> {
        match self.member.compare(session.source).await? {
            Continuity::Refuted(_) => self.diverge().await,
            continuity => Ok(continuity),
        }
    }

    async fn copy_periodically(&self) {
        loop {
            self.member.sleep(COPY_INTERVAL_MS).await;
            self.until(|state, _| state.phase() == Phase::Following).await;
            // A failure is retried.
            let _ = (
                self.copy_compaction().await,
                self.copy_users().await,
                self.lease_copier.lock().await.copy_new(self).await,
            );
        }
    }

    async fn copy_compaction(&self) -> Result<(), Error> {
        let compacted = self.ask(self.verified.get(), |site| site.machine.compact_revision()).await?;
        self.step(
            standby::compaction_step(self.member.read(|site| site.machine.state()), compacted).ok_or(Error::Call)?,
        )
        .await
    }

    async fn copy_users(&self) -> Result<(), Error> {
        let _users = self.copying_users.lock().await;
        let own = self.member.read(|site| site.machine.auth().clone());
        match self.ask(self.verified.get(), |site| site.machine.auth().to_message()).await? {
            users if users == own.to_message() => Ok(()),
            users if self.member.has(Bug::UsersByRevision) && users.revision <= own.revision() => Ok(()),
            users if has_lost_users(&own, &users, true) => self.diverge().await,
            users => self.step(Step::Users(users)).await,
        }
    }
}

impl<'w> Replicator for Leader<'w> {
    /// With the last revision that the source has sent.
    type Watch = (Session<'w>, i64);

    fn revision(&self) -> i64 {
        self.member.read(|site| site.machine.revision())
    }

    fn leases(&self) -> Vec<i64> {
        self.member.read(|site| site.machine.leases().keys().copied().collect())
    }

    fn used_leases(&self) -> impl DerefMut<Target = BTreeSet<i64>> {
        self.used_leases.borrow_mut()
    }

    /// A site applies a step when it commits.
    async fn linearizable(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn report(&self, _: String) {}

    fn batcher(&self, after: i64) -> Batcher {
        Batcher::new(after, self.member.random(u64::MAX)).with_chunk_bytes(500)
    }

    async fn seed(&self) -> Result<(), Error> {
        let (session, own) = (self.adopt_epoch().await?, self.member.read(Site::clone));
        if let Some(restart) = peers::restart_seeding(&own.info()) {
            return self.step(restart).await;
        }
        let (is_again, after) = (own.phase() != Phase::Seeding, own.machine.revision());
        let is_proven = is_again && self.compare(session).await? != Continuity::Unknown;
        let snapshot = self.ask(Some(session), Site::clone).await?;
        let (rows, compacted) = (rows(&snapshot.rows), snapshot.machine.compact_revision());
        if !is_proven && !self.member.has(Bug::SeedOverOnlyCopy) {
            let mut check = DescentCheck::new(&own.rows, own.state(), compacted, compacted)?;
            rows.iter().try_for_each(|(key, value)| check.push(key, value))?;
            match check.finish()? {
                Descent::Contains => {}
                Descent::Unknown => self.member.world.borrow_mut().export(self.member.at, &own),
                Descent::Refuted => return self.diverge().await,
            }
        }
        let leases = SourceLeases { granted: leases(&snapshot), revoked: Vec::new() };
        let mut steps = vec![Step::Users(snapshot.machine.auth().to_message()), Step::Leases(leases)];
        let mut seeder = Seeder::new(&own.rows, self.batcher(after), compacted, |step| {
            steps.push(step);
            Ok::<(), Error>(())
        });
        rows.iter().try_for_each(|(key, value)| seeder.push(key, value))?;
        seeder.finish()?;
        let (_users, mut stager) = (self.copying_users.lock().await, Stager::new(after, self.member.random(u64::MAX)));
        for step in steps {
            self.step(if is_again { stager.wrap(step) } else { step }).await?;
        }
        Ok(())
    }

    async fn watch(&self, start_revision: i64) -> Result<Self::Watch, Error> {
        let session = self.adopt_epoch().await?;
        let Continuity::Proven(position) = self.compare(session).await? else { return Err(Error::Compacted) };
        self.step(Step::Verified(position)).await?;
        self.verified.set(Some(session));
        Ok((session, start_revision - 1))
    }

    fn try_receive(&self, _: &mut Self::Watch) -> Result<Option<pb::WatchResponse>, Error> {
        Ok(None)
    }

    async fn receive(&self, (session, sent): &mut Self::Watch) -> Result<Option<pb::WatchResponse>, Error> {
        let (after, source) = (*sent, session.source);
        source
            .until(|site| {
                site.machine.revision() != after || site.term != source.term || site.phase() == Phase::Seeding
            })
            .await;
        let send = move |site: &Site| {
            let compact_revision =
                Some(site.machine.compact_revision()).filter(|compacted| *compacted > after).unwrap_or(0);
            let events = rows(&site.rows).into_iter().filter_map(|row| event(row, after)).collect();
            (site.machine.revision(), pb::WatchResponse { events, compact_revision, ..Default::default() })
        };
        let (revision, response) = self.ask(Some(*session), send).await?;
        *sent = revision;
        Ok(Some(response))
    }

    async fn source_leases(&self) -> Result<Vec<i64>, Error> {
        Ok(self.primary_leases().await?.iter().map(|lease| lease.id).collect())
    }

    async fn source_ttls(&self, ids: &[i64]) -> Result<Vec<SourceLease>, Error> {
        Ok(self.primary_leases().await?.into_iter().filter(|lease| ids.contains(&lease.id)).collect())
    }
}

impl Leader<'_> {
    /// A source that is a standby would forward the call.
    async fn primary_leases(&self) -> Result<Vec<SourceLease>, Error> {
        self.ask(self.verified.get(), |site| (site.phase() == Phase::Primary).then(|| leases(site)))
            .await?
            .ok_or(Error::Call)
    }
}

impl promotion::Leader for Leader<'_> {
    type Error = Error;
    type Prepared = ();

    fn state(&self) -> Arc<StandbyState> {
        self.member.read(|site| site.machine.standby().clone())
    }

    async fn until(&self, wanted: impl Fn(&StandbyState, i64) -> bool) -> Arc<StandbyState> {
        self.member.until(|site| wanted(site.state(), site.machine.revision())).await;
        self.state()
    }

    async fn step(&self, step: Step) -> Result<(), Error> {
        self.member.step(step).await
    }

    async fn alarm(&self, request: pb::AlarmRequest) -> Result<(Vec<MemberId>, i64), Error> {
        self.member
            .call(self.member.source()?, move |world, at| {
                world.apply(at, Request::Alarm(request))?;
                Ok((world.sites[at].fences(), world.sites[at].machine.revision()))
            })
            .await
    }

    async fn change_fence(&self, change: FenceKind) -> Result<Option<i64>, Error> {
        match self.member.source()? {
            source if source.read(|site| site.is_etcd) || self.member.has(Bug::FenceByAlarm) => Ok(None),
            source => self.member.change_fence(source, change).await.map(Some),
        }
    }

    fn describe(&self) -> ClusterInfo {
        self.member.read(Site::info)
    }

    async fn is_source_alive(&self) -> bool {
        super::admin::is_force_rejected(self.member).await
    }

    async fn prepare(&self, _: PromoteRequest) -> Result<(), Error> {
        self.adopt_epoch().await?;
        self.lease_copier.lock().await.copy_all(self).await?;
        let wanted = self.ask(self.verified.get(), |site| site.machine.revision()).await?;
        self.member
            .timeout(CALL_TIMEOUT_MS, self.until(|_, revision| revision >= wanted))
            .await
            .map(drop)
            .ok_or(Error::Call)
    }

    async fn reconcile(&self, (): &()) -> Result<(), Error> {
        self.copy_users().await?;
        self.lease_copier.lock().await.copy_fenced(self, true).await
    }

    fn record(&self, (): (), _: i64) -> Promotion {
        Promotion::default()
    }

    fn random(&self) -> u32 {
        1 + self.member.random(u32::MAX.into()) as u32
    }

    async fn sleep(&self, duration: Duration) {
        self.member.sleep(duration.as_millis() as u64).await;
    }

    async fn timeout<T>(&self, duration: Duration, work: impl Future<Output = T>) -> Option<T> {
        self.member.timeout(duration.as_millis() as u64, work).await
    }

    fn reached(&self, _: Stage<'_>) {}
}
