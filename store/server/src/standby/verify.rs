//! Compares the standby's HashKV with the source's.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_api::Error as ApiError;
use quorate_api::admin::HashComparison;
use quorate_api::etcdserverpb as pb;
use quorate_core::mvcc;
use quorate_core::standby::Step;

use super::error::Error;
use super::history::{self, Depth};
use super::leader::{Leader, blocking};
use super::session::Session;
use super::{Source, SourceError};
use crate::state::call::Call;
use crate::state::store::Store;

/// The pause between comparisons is at least this long, and this many times as long as the last took. HashKV reads the source's whole
/// database.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_FACTOR: u32 = 50;
/// Tries of a comparison that a compaction or a lagging member prevents.
const TRIES: usize = 5;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub enum Comparison {
    /// The hashes are equal at this revision.
    Equal(i64),
    /// The source has compacted at this other revision, so its hash covers other rows.
    Compacted(i64),
    /// The source's member is at another revision.
    Moved,
}

/// Compares the hashes at this revision, or at the standby's newest if it is 0.
pub async fn compare(store: &Store, source: &Source, revision: i64) -> Result<Comparison, Error> {
    let view = store.reader(Call::internal()).view()?.past_the_cache();
    let (revision, compacted) =
        (if revision == 0 { view.state.revision } else { revision }, view.state.compact_revision);
    // At the revision of a compaction, etcd returns the hash from before it, or an error.
    let asked = if revision == compacted { 0 } else { revision };
    let local = blocking(move || Ok(mvcc::hash_kv(&view, &view.state, revision)?));
    let (expected, found) = match futures::join!(source.hash_kv(asked), local) {
        (Err(SourceError::Api(ApiError::Compacted | ApiError::FutureRev)), _) => return Ok(Comparison::Moved),
        (expected, found) => (expected?, found?),
    };
    if expected.compact_revision.max(0) != compacted.max(0) {
        return Ok(Comparison::Compacted(expected.compact_revision));
    }
    if asked == 0 && expected.header.is_none_or(|header| header.revision != revision) {
        return Ok(Comparison::Moved);
    }
    match found.hash == expected.hash {
        true => Ok(Comparison::Equal(revision)),
        false => Err(Error::Mismatch { revision, found: found.hash, expected: expected.hash }),
    }
}

impl Leader<'_> {
    /// Returns the revision at which the hashes were equal. etcd's hash can be transiently wrong while it compacts, so a mismatch is
    /// tried again too.
    pub(super) async fn verify(&self) -> Result<i64, Error> {
        if self.role().state.unverifiable {
            return self.verify_keys().await;
        }
        let mut mismatches = Vec::new();
        for _ in 0..TRIES {
            self.copy_compaction().await?;
            match compare(self.store, self.source, 0).await {
                Ok(Comparison::Equal(revision)) => return Ok(revision),
                Ok(Comparison::Compacted(revision)) => self.compact(revision).await?,
                Ok(Comparison::Moved) => {}
                Err(mismatch @ Error::Mismatch { .. }) if mismatches.is_empty() => mismatches.push(mismatch),
                Err(error) => return Err(error),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(Error::Incomparable)
    }

    /// Compares the keys themselves. The row that `--bump-revision` leaves in etcd is part of its HashKV, and no compaction deletes it.
    async fn verify_keys(&self) -> Result<i64, Error> {
        let compare = |session: Arc<Session>| async move {
            let comparison = history::Comparison::new(self.store, &session, Depth::Full)?;
            session.revision().await?;
            Ok((comparison.state.revision, comparison.has_all_keys().await?))
        };
        match self.source.with_session(compare).await {
            Ok((revision, true)) => Ok(revision),
            Ok((revision, false)) => Err(Error::KeysDiffer(revision)),
            Err(SourceError::Api(ApiError::Compacted)) => Err(Error::Incomparable),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if the source's members differ at this revision, because the standby has the data of only one of them.
    pub(super) async fn compare_source_members(&self, revision: i64) -> Result<(), Error> {
        let hashes = self.source.hashes_of_members(revision).await;
        for (one, first) in &hashes {
            let differs = |(_, second): &&(String, pb::HashKvResponse)| {
                second.compact_revision == first.compact_revision && second.hash != first.hash
            };
            if let Some((other, _)) = hashes.iter().find(differs) {
                return Err(Error::MembersDiffer { one: one.clone(), other: other.clone(), revision });
            }
        }
        Ok(())
    }

    /// Compares the hashes, records the result, and then pauses.
    pub(super) async fn verify_and_record(&self) -> Result<(), Error> {
        self.verified_session().await?;
        let began = Instant::now();
        let (revision, mismatch) = match self.verify().await {
            Ok(revision) => (revision, String::new()),
            Err(error @ (Error::Mismatch { revision, .. } | Error::KeysDiffer(revision))) => {
                tracing::error!(%error, "the standby differs from its source; compare the source's members, and recreate the standby");
                (revision, error.to_string())
            }
            Err(Error::Incomparable) => (0, String::new()),
            Err(error) => return Err(error),
        };
        let (took, state) = (began.elapsed(), self.role().state);
        if revision > 0 && !state.diverged && (revision, &mismatch) != (state.verified_revision, &state.mismatch) {
            self.step(Step::Compared(HashComparison { revision, mismatch, ..Default::default() })).await?;
        }
        tokio::time::sleep(PAUSE_MIN.max(took * PAUSE_FACTOR)).await;
        Ok(())
    }
}
