//! Plans to repeat the writes that only the export of a former primary or standby has. The base of the merge is the *fork*: the last
//! revision that the export shares with the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use quorate_api::FORK_REVISION_KEY;
use quorate_api::admin::key_change::Kind;
use quorate_api::admin::{Epoch, HistoryStatusRequest, LogRequest};
use quorate_api::mvccpb::KeyValue;
use quorate_bolt::Database;
use quorate_v2::layout::PREFIX as V2_PREFIX;

use super::from_backup::{KEY_BUCKET, State, TOMBSTONE_KEY_BYTES};
use super::planner::{Planner, Version, Wanted};
use super::spool::{Span, Spool};
use super::{Conflict, Options, Plan};
use crate::Error;
use crate::client::failover::Failover;
use crate::history::{self, Keys};
use crate::snapshot::main_revision;

pub(crate) const USER_BUCKETS: [&str; 2] = ["authRoles", "authUsers"];

/// The newest version of a key in the export.
struct Exported {
    revision: i64,
    created: i64,
    /// The encoded version, unless it is a tombstone or the cluster has it too.
    kv: Option<Span>,
    is_shared: bool,
    /// The cluster's current version is this one or an earlier one, so replacing it loses no write of the cluster.
    has_shared_version: bool,
    /// The revisions at which the key existed before each of its deletions.
    lifetimes: Vec<Range<i64>>,
}

impl Exported {
    fn existed_at(&self, revision: i64) -> bool {
        self.created <= revision || self.lifetimes.iter().any(|lifetime| lifetime.contains(&revision))
    }
}

/// An export, as far as it differs from the cluster.
#[derive(Default)]
pub(crate) struct Export {
    keys: BTreeMap<Bytes, Exported>,
    spool: Spool,
    compact_revision: i64,
    /// The fork according to the clusters' epochs; 0 if it is unknown.
    recorded_fork: i64,
    pub revision: i64,
    /// The revisions of the cluster's current versions that the export has too.
    shared: BTreeSet<i64>,
    /// The revision of the last change to v2 data, which the v3 API cannot write.
    pub v2_revision: i64,
    /// Users and roles, by bucket and name.
    pub users: BTreeMap<(String, Bytes), Bytes>,
}

impl Export {
    pub fn read(file: File, current: &State) -> Result<Export, Error> {
        let (database, mut export) = (Database::open(file)?, Export::default());
        let number = |value: &[u8]| value.first_chunk().copied().map_or(0, i64::from_be_bytes);
        for (name, bucket) in database.buckets()? {
            let (name, mut rows) = (String::from_utf8_lossy(&name), database.rows(&bucket)?);
            while let Some((key, value)) = rows.next()? {
                match &*name {
                    KEY_BUCKET if !value.is_empty() => export.add(key, value, current)?,
                    "meta" if key == FORK_REVISION_KEY.as_bytes() => export.recorded_fork = number(value),
                    "meta" if key == b"scheduledCompactRev" => export.compact_revision = number(value),
                    name if USER_BUCKETS.contains(&name) => {
                        export
                            .users
                            .insert((name.to_owned(), Bytes::copy_from_slice(key)), Bytes::copy_from_slice(value));
                    }
                    _ => {}
                }
            }
        }
        export.revision = export.revision.max(export.compact_revision);
        Ok(export)
    }

    fn add(&mut self, row_key: &[u8], row: &[u8], current: &State) -> Result<(), Error> {
        let (revision, kv) = (main_revision(row_key)?, KeyValue::decode(row).map_err(|_| Error::NoRevision)?);
        self.revision = revision;
        if kv.key.starts_with(V2_PREFIX) {
            self.v2_revision = revision;
            return Ok(());
        }
        let is_shared = current.0.get(&kv.key).is_some_and(|now| now.revision == revision && *now == Version::of(&kv));
        if is_shared {
            self.shared.insert(revision);
        }
        let stored = (!is_shared && row_key.len() != TOMBSTONE_KEY_BYTES).then(|| self.spool.add(row)).transpose()?;
        let (mut has_shared_version, mut lifetimes) = (is_shared, Vec::new());
        if let Some(previous) = self.keys.remove(&kv.key) {
            (has_shared_version, lifetimes) = (is_shared || previous.has_shared_version, previous.lifetimes);
            lifetimes.extend((row_key.len() == TOMBSTONE_KEY_BYTES).then_some(previous.created..revision));
        }
        let created = kv.create_revision;
        self.keys.insert(kv.key, Exported { revision, created, kv: stored, is_shared, has_shared_version, lifetimes });
        Ok(())
    }

    /// The fork, and whether it is exact. Otherwise it is the last common version before the first that the export cannot have had, or 0.
    ///
    /// The recorded fork is wrong if either cluster was rolled back. The export then lacks versions from before it. If the
    /// cluster was restored, its `epochs` no longer have that fork.
    pub fn fork(&self, current: &State, epochs: &[Epoch]) -> (i64, bool) {
        let fork = self.recorded_fork;
        let is_explained = |key: &Bytes| {
            self.keys.get(key).map_or(self.compact_revision > fork, |found| found.is_shared || found.revision > fork)
        };
        let first_foreign = self.first_foreign(current);
        let estimate = self.shared.range(..first_foreign).next_back().copied().unwrap_or(0);
        let is_exact = (estimate.max(1)..first_foreign).contains(&fork)
            && (estimate == fork || epochs.iter().any(|epoch| epoch.shared_revision == fork))
            && current.0.iter().all(|(key, now)| now.revision > fork || is_explained(key));
        (if is_exact { fork } else { estimate }, is_exact)
    }

    /// The last revision that both are proven to share, if the export has versions between that and the fork. The cluster has replaced
    /// those, or, after a rollback, never had them.
    pub fn unverified_after(&self, fork: i64) -> Option<i64> {
        let shared = self.shared.range(..=fork).next_back().copied().unwrap_or(0);
        self.keys.values().any(|key| (shared + 1..=fork).contains(&key.revision)).then_some(shared)
    }

    /// The first revision of the cluster that is known to follow the fork.
    fn first_foreign(&self, current: &State) -> i64 {
        let is_foreign = |(key, now): &(&Bytes, &Version)| {
            let is_uncompacted = now.revision > self.compact_revision
                || self.keys.get(*key).is_some_and(|found| found.revision <= now.revision);
            is_uncompacted && !self.shared.contains(&now.revision)
        };
        current.0.iter().filter(is_foreign).map(|(_, now)| now.revision).min().unwrap_or(i64::MAX)
    }

    /// The cluster's keys that are either newer than the real fork, or were deleted in the export's compacted history, with the revisions
    /// at which they were created.
    pub fn undecided<'s>(&self, current: &'s State, estimate: i64) -> Vec<(&'s Bytes, i64)> {
        let possible = estimate + 1..self.first_foreign(current).min(self.compact_revision);
        let created = current.0.iter().map(|(key, now)| (key, now.created));
        created.filter(|(key, created)| possible.contains(created) && !self.keys.contains_key(*key)).collect()
    }

    /// The exported keys from before the estimated fork that the cluster lacks. It has deleted them, unless the estimate is too late.
    pub fn missing_before<'s>(&'s self, current: &'s State, estimate: i64) -> impl Iterator<Item = &'s Bytes> {
        let earlier =
            self.keys.iter().filter(move |(_, exported)| exported.kv.is_some() && exported.revision <= estimate);
        earlier.map(|(key, _)| key).filter(|key| !current.0.contains_key(*key))
    }

    /// The revisions at which the cluster has deleted exported keys after the fork, as far as its history shows them.
    async fn deleted_since(
        &self,
        cluster: &Failover,
        selected: &Keys,
        fork: i64,
    ) -> Result<BTreeMap<Bytes, i64>, Error> {
        let (Keys { key, range_end }, mut deleted) = (selected.clone(), BTreeMap::new());
        let status = match history::status(cluster, &HistoryStatusRequest {}).await {
            Err(Error::History(history::Error::Unsupported)) => return Ok(deleted),
            status => status?,
        };
        let (after_revision, until_revision) = (fork.max(status.oldest_revision).min(status.revision), status.revision);
        let mut request = LogRequest { key, range_end, after_revision, until_revision, ..Default::default() };
        loop {
            let page = history::log(cluster, &request).await?;
            let found = page
                .changes
                .iter()
                .filter(|change| change.kind() == Kind::Delete && self.keys.contains_key(&change.key));
            deleted.extend(
                found.map(|change| (Bytes::copy_from_slice(&change.key), change.id.unwrap_or_default().revision)),
            );
            let Some(next) = page.next else { return Ok(deleted) };
            request.start = Some(next);
        }
    }

    pub async fn plan(
        &self,
        cluster: &Failover,
        current: &State,
        selected: &Keys,
        (fork, is_exact): (i64, bool),
        options: Options,
    ) -> Result<Plan, Error> {
        let keys: BTreeSet<&Bytes> =
            self.keys.keys().chain(current.0.keys()).filter(|key| selected.contains(key)).collect();
        let deleted = self.deleted_since(cluster, selected, fork).await?;
        let mut planner = Planner::new(cluster, options).await?;
        for key in keys.into_iter().filter(|key| !key.starts_with(V2_PREFIX)) {
            let (exported, now) = (self.keys.get(key), current.0.get(key));
            let is_lost = match exported {
                Some(exported) => {
                    !exported.is_shared && exported.revision > now.map_or(fork, |now| now.revision.min(fork))
                }
                // Its tombstone was compacted.
                None => {
                    self.compact_revision > fork
                        && now.is_some_and(|now| now.created <= if fork == 0 { self.revision } else { fork })
                }
            };
            if !is_lost {
                continue;
            }
            let conflict = match now {
                Some(now) if now.revision > fork => Some(Conflict::Later(now.revision, None)),
                // Both histories may have an equal write at one revision, which makes an estimate too late.
                Some(_) => {
                    let is_shared = is_exact || exported.is_some_and(|exported| exported.has_shared_version);
                    (!is_shared).then_some(Conflict::NotInExport)
                }
                None => deleted
                    .get(key)
                    .copied()
                    .or(exported.is_some_and(|exported| exported.existed_at(fork)).then_some(0))
                    .map(|revision| Conflict::Later(revision, None)),
            };
            let wanted = match exported.and_then(|exported| exported.kv) {
                Some(span) => Wanted::Version(KeyValue::decode(self.spool.read(span)?).map_err(|_| Error::NoRevision)?),
                None => Wanted::Absent,
            };
            planner.add(key, wanted, now, conflict).await?;
        }
        planner.finish().await
    }
}
