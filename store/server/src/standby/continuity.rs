//! Detects a source whose history no longer continues the standby's, because it was restored or recreated. Following it would mix two
//! histories, and seeding from it would destroy what may be the only copy of the lost writes.

use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::admin::HashComparison;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::KeyValue;
use quorate_core::apply::read_row_key;
use quorate_core::mvcc;
use quorate_core::standby::{FORCED_BUMP, Step};

use super::SourceError;
use super::error::Error;
use super::leader::{Leader, blocking};
use super::snapshot::Snapshot;
use crate::state::call::Call;
use crate::state::store::ReadView;

impl Leader<'_> {
    /// Records permanently that the source is not followed, and returns the reason.
    pub(super) async fn diverge(&self, reason: Error) -> Error {
        tracing::error!(error = %reason, "{}", Error::Diverged);
        let comparison = HashComparison { revision: 0, mismatch: reason.to_string(), diverged: true };
        self.step(Step::Compared(comparison)).await.err().unwrap_or(reason)
    }

    /// Fails if the source is behind the standby. Returns the source's revision.
    pub(super) async fn check_source_is_ahead(&self) -> Result<i64, Error> {
        let role = self.role();
        if role.state.diverged {
            return Err(Error::Diverged);
        }
        let (revision, source_revision) = (role.revision, self.source.revision().await?);
        match source_revision >= revision {
            true => Ok(source_revision),
            false => Err(self.diverge(Error::WentBack { revision, source_revision }).await),
        }
    }

    /// Fails if the last replicated keys are different in the source. It may have been restored, and then have passed the standby's
    /// revision while the two were disconnected. Also fails if the source has compacted at the next revision, because older versions of
    /// etcd would then omit its deletes from a watch.
    pub(super) async fn check_last_keys(&self) -> Result<(), Error> {
        let view = self.store.reader(Call::internal()).view()?.past_the_cache();
        let revision = view.state.revision;
        match self.source.read_at(revision).await {
            Err(SourceError::Api(ApiError::Compacted)) => return Err(Error::Compacted),
            result => result?,
        }
        let local = blocking(move || {
            let read = |key| {
                let request = pb::RangeRequest { key, revision, ..Default::default() };
                Ok((mvcc::range(&view, &view.state, &request)?.kvs, request))
            };
            mvcc::recently_put(&view, revision)?.into_iter().map(read).collect::<Result<Vec<_>, Error>>()
        });
        for (expected, request) in local.await? {
            if self.source.read(request).await? != expected {
                return Err(self.diverge(Error::OtherHistory(revision)).await);
            }
        }
        Ok(())
    }
}

/// Fails with `OtherHistory` if a snapshot cannot be a later state of `view`.
pub(super) fn check_snapshot(snapshot: &Snapshot, view: &ReadView) -> Result<(), Error> {
    let after = view.state.revision;
    // A version that has survived a later compaction was the newest of its key at the standby's revision.
    let has_only_newest = snapshot.number("meta", "finishedCompactRev")? > after;
    let mut is_later = snapshot.number("meta", "scheduledCompactRev")? - after < FORCED_BUMP;
    let mut rows = snapshot.buckets()?.rows("key")?;
    while is_later && let Some((key, value)) = rows.next()? {
        let (at, deleted) = read_row_key(key).ok_or(Error::Row("key"))?;
        if value.is_empty() {
            // `etcdutl snapshot restore --bump-revision` wrote this row.
            is_later = at.main <= after;
        } else if has_only_newest && at.main <= after && !deleted {
            let kv = KeyValue::decode(value).map_err(|_| Error::Row("key"))?;
            is_later = mvcc::lookup(view, &kv.key)?.is_some_and(|row| row.modified == at);
        }
    }
    if is_later { Ok(()) } else { Err(Error::OtherHistory(after)) }
}
