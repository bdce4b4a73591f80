//! Compares the standby's history with that of one member of the source (`quorate_core::standby::continuity`).

use bytes::Bytes;
use quorate_api::Error as ApiError;
use quorate_api::admin::{DescribeRequest, Position};
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::standby_state;
use quorate_core::mvcc;
use quorate_core::standby::continuity::{self, Continuity, Probe};
use quorate_core::standby::{Phase, epoch};

use super::session::{Error, Session};
use crate::state::call::Call;
use crate::state::serving::Rejection;
use crate::state::store::Store;
use crate::storage::rocksdb::Snapshot;

/// The limits of a page in a comparison of all keys.
const PAGE_KEYS: i64 = 2_000;
const PAGE_BYTES: usize = 4 << 20;

/// How much content is compared if the source's change log does not decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// None, because the source has been running since it was verified.
    Trusted,
    /// The last keys that were put. That is fast, and finds nearly every restore.
    Recent,
    /// All keys.
    Full,
}

pub(super) struct Comparison<'a> {
    store: &'a Store,
    session: &'a Session,
    view: Snapshot,
    pub state: mvcc::State,
    depth: Depth,
}

/// Runs once for each session, before a member uses it for its clients.
pub(super) async fn check_session(store: &Store, session: &Session) -> Result<(), Error> {
    let is_following = || {
        let role = store.standby().role();
        matches!(role.phase(), Phase::Following | Phase::Checking) && !role.state.diverged
    };
    if session.checked.initialized() || !is_following() {
        return Ok(());
    }
    let check = || async {
        match Box::pin(Comparison::new(store, session, Depth::Recent)?.run()).await {
            Ok(Continuity::Refuted(_)) => Err(Error::Api(Rejection::Diverged.into())),
            // The caller's own request has not been sent.
            Err(Error::Lost(reason)) => Err(Error::Unreachable(reason)),
            result => result.map(drop),
        }
    };
    session.checked.get_or_try_init(check).await.map(drop)
}

impl<'a> Comparison<'a> {
    pub fn new(store: &'a Store, session: &'a Session, depth: Depth) -> Result<Comparison<'a>, Error> {
        let view = store.reader(Call::internal()).view().map_err(Error::Api)?;
        Ok(Comparison { store, session, state: view.state, view: Snapshot::clone(&view).past_the_cache(), depth })
    }

    pub async fn run(&self) -> Result<Continuity, Error> {
        let standby = self.read(|view, _| standby_state(view)).await?;
        continuity::compare(self, &standby, self.state.revision).await
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Snapshot, &mvcc::State) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (view, state) = (self.view.clone(), self.state);
        let result = tokio::task::spawn_blocking(move || read(&view, &state))
            .await
            .map_err(|_| Error::Api(ApiError::Stopped))?;
        result.map_err(|error| Error::Api(self.store.health().client_error(error)))
    }

    async fn has_recent_keys(&self, revision: i64) -> Result<bool, Error> {
        let keys = self.read(move |view, _| mvcc::recently_put(view, revision)).await?;
        let is_equal = |key| async move {
            let request = pb::RangeRequest { key, revision, ..Default::default() };
            let found = self.session.read(request.clone()).await?;
            Ok::<_, Error>(found == self.read(move |view, state| mvcc::range(view, state, &request)).await?.kvs)
        };
        Ok(!futures::future::try_join_all(keys.into_iter().map(is_equal)).await?.contains(&false))
    }

    /// False also if the hashes are not comparable.
    async fn has_equal_hash(&self, revision: i64) -> Result<bool, Error> {
        let pb::HashKvResponse { hash, compact_revision, .. } = match self.session.hash_kv(revision).await {
            Err(Error::Api(ApiError::Compacted)) => return Ok(false),
            response => response?,
        };
        // The standby does not repeat a compaction of a source that it has not verified, but can hash as if it had.
        let hashed =
            self.read(move |view, state| mvcc::hash_kv(view, &mvcc::State { compact_revision, ..*state }, revision));
        Ok((self.state.compact_revision..=revision).contains(&compact_revision) && hashed.await?.hash == hash)
    }

    /// Compares every key, with its value, revisions and lease. Each range has an end, because etcd counts all of its keys.
    pub async fn has_all_keys(&self) -> Result<bool, Error> {
        let (mut key, all) = (Bytes::from_static(&[0]), Bytes::from_static(&[0]));
        loop {
            let rest = pb::RangeRequest {
                key,
                range_end: all.clone(),
                revision: self.state.revision,
                limit: PAGE_KEYS,
                ..Default::default()
            };
            let local = rest.clone();
            let page =
                self.read(move |view, state| mvcc::range_part(view, state, &local, PAGE_BYTES, false)).await?.kvs;
            key = page.last().map_or(all.clone(), |last| [&last.key[..], &[0]].concat().into());
            let found = self
                .session
                .read(pb::RangeRequest { range_end: key.clone(), limit: page.len() as i64 + 1, ..rest })
                .await?;
            if found != page || page.is_empty() {
                return Ok(found == page);
            }
        }
    }
}

impl Probe for Comparison<'_> {
    type Error = Error;

    async fn locate(&self, revision: i64) -> Result<(i64, Option<Position>), Error> {
        match self.session.describe(DescribeRequest { revision, ..Default::default() }).await? {
            Some(info) if epoch::state(&info).phase() == Phase::Seeding => {
                Err(Error::Unreachable("it is being seeded".to_owned()))
            }
            Some(info) => Ok((info.revision, info.position)),
            // Up to version 3.5, a fenced etcd rejects reads, but the promotion may need a new watch.
            None if self.depth == Depth::Trusted => Ok((revision, None)),
            None => Ok((self.session.revision().await?, None)),
        }
    }

    async fn has_equal_keys(&self, revision: i64) -> Result<Option<bool>, Error> {
        let is_equal = async {
            Ok(match self.depth {
                Depth::Trusted => true,
                Depth::Recent => self.has_recent_keys(revision).await?,
                // Versions of etcd differ in the compacted rows that they hash, so only different keys prove a loss.
                Depth::Full => self.has_equal_hash(revision).await? || self.has_all_keys().await?,
            })
        };
        match is_equal.await {
            Err(Error::Api(ApiError::Compacted)) => Ok(None),
            result => result.map(Some),
        }
    }
}
