//! Decides whether a source's history continues a standby's. After a restore it may not, although its cluster id and its revision fit.
//! Following it would then mix two histories, and seeding from it would destroy what may be the only copy of the lost writes.

use prost::Message;
use quorate_api::MANAGED_USER_PREFIX;
use quorate_api::admin::{Position, SourceUsers};
use quorate_api::mvccpb::KeyValue;

use super::{FORCED_BUMP, Phase, SeedError, StandbyState, epoch, group};
use crate::apply::read_row_key;
use crate::auth::Auth;
use crate::backend::View;
use crate::mvcc::{self, KeyCount, State};

const LOST: &str = "the source has lost data. To keep the standby's data, promote it with --force; otherwise run `quoratectl standby rejoin`";

/// A member that lags by more than this cancels valid watches too, which is safe.
const FUTURE_REVISIONS_MAX: i64 = 1_000_000;

/// The proof that a source lacks something that the standby has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Divergence {
    #[error("the source's revision is {source_revision}, but revision {revision} was already replicated: {LOST}")]
    WentBack { revision: i64, source_revision: i64 },
    #[error("the source's history up to revision {0} is not the one that was replicated: {LOST}")]
    OtherHistory(i64),
    #[error(
        "the source's users and roles are older than, or differ from, those that were replicated at auth revision {0}: {LOST}"
    )]
    OtherUsers(u64),
    #[error(
        "the new primary was promoted at revision {promoted}, and lacks this standby's revisions up to {revision}: run `quoratectl standby rejoin`"
    )]
    Ahead { revision: i64, promoted: i64 },
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Continuity {
    /// With the source's position at the standby's revision.
    Proven(Position),
    /// The source has compacted that revision.
    Unknown,
    Refuted(Divergence),
}

/// One connection to the source, and one state of the standby.
pub trait Probe {
    type Error;

    /// The source's revision, read linearizably, and its position at `revision` if it has a change log that covers it.
    fn locate(&self, revision: i64) -> impl Future<Output = Result<(i64, Option<Position>), Self::Error>>;
    /// Whether both have the same keys at `revision`; `None` if the source has compacted it.
    fn has_equal_keys(&self, revision: i64) -> impl Future<Output = Result<Option<bool>, Self::Error>>;
}

/// Compares by the hash of the source's timeline if the standby has followed that, and otherwise by content.
///
/// # Errors
/// A call failed.
pub async fn compare<P: Probe>(probe: &P, state: &StandbyState, revision: i64) -> Result<Continuity, P::Error> {
    let (source_revision, position) = probe.locate(revision).await?;
    let is_equal = match group(state).source_position.zip(position) {
        _ if source_revision < revision => Some(false),
        Some((known, found)) if (known.timeline, known.revision) == (found.timeline, revision) => {
            Some(known.keys_hash == found.keys_hash)
        }
        _ => probe.has_equal_keys(revision).await?,
    };
    Ok(match is_equal {
        Some(true) => Continuity::Proven(position.unwrap_or(Position { revision, ..Default::default() })),
        Some(false) => Continuity::Refuted(divergence(state, revision, source_revision)),
        None => match epoch::skipped_after(&group(state).epochs, revision) {
            Some(promoted) => Continuity::Refuted(Divergence::Ahead { revision, promoted }),
            None => Continuity::Unknown,
        },
    })
}

/// Describes a source that is known to lack a part of the standby's history. A new primary has lost nothing: it never had that part.
pub fn divergence(state: &StandbyState, revision: i64, source_revision: i64) -> Divergence {
    match group(state).fork_revision {
        promoted if (1..revision).contains(&promoted) => Divergence::Ahead { revision, promoted },
        _ if source_revision < revision => Divergence::WentBack { revision, source_revision },
        _ => Divergence::OtherHistory(revision),
    }
}

/// If a watch from `start` may resume another history, returns the compact revision with which it is canceled. Its client would otherwise
/// keep changes that this history lacks, and miss those that replace them.
pub fn foreign_watch(state: &StandbyState, has_source: bool, revision: i64, start: i64) -> Option<i64> {
    let (group, seen) = (group(state), start.saturating_sub(1));
    if (1..group.watch_floor).contains(&start) {
        return Some(group.watch_floor);
    }
    // A restore has no epochs, but has bumped the revision.
    let may_have_forked = has_source || !group.epochs.is_empty() || revision >= FORCED_BUMP;
    let is_far = may_have_forked && seen.saturating_sub(revision) > FUTURE_REVISIONS_MAX;
    // If a bump separates the revision from the discarded ones, this member only lags.
    let is_discarded = seen > revision && (0..FORCED_BUMP / 2).contains(&(group.discarded_revision - seen));
    (is_far || is_discarded).then_some(revision)
}

/// Whether current users of the source contradict the standby's copy. The members of an etcd that once ran version 3.4 have different
/// hashes of one password, so `compares_passwords` is false for etcd.
pub fn has_lost_users(local: &Auth, source: &SourceUsers, compares_passwords: bool) -> bool {
    let Some(source) = Auth::from_message(source.clone()).filter(|source| source.revision() <= local.revision()) else {
        return false;
    };
    let compares_passwords = compares_passwords || source.revision() < local.revision();
    let content = |auth: &Auth| {
        // The operator deletes its users from a standby whose source is down.
        let is_compared = |name: &&str| !name.starts_with(MANAGED_USER_PREFIX) || local.to_user(name).is_some();
        let users = auth.users().filter(is_compared).filter_map(|name| auth.to_user(name));
        let users = users.map(|user| (user.name, user.roles, compares_passwords.then_some(user.password)));
        (users.collect::<Vec<_>>(), auth.to_message().roles)
    };
    // Enabling authentication does not raise the auth revision, but disabling it does.
    content(local) != content(&source) || (local.is_enabled() && !source.is_enabled())
}

/// Whether copying the source's users would delete or change a user or role of the standby. After a restore, the source may have passed
/// the standby's auth revision without ever having had it.
pub fn replaces_users(local: &Auth, source: &SourceUsers) -> bool {
    Auth::from_message(source.clone()).filter(|source| source.revision() > local.revision()).is_some_and(|source| {
        local.users().any(|name| local.to_user(name) != source.to_user(name))
            || local.roles().any(|name| local.to_role(name) != source.to_role(name))
    })
}

/// What a snapshot's keys show about its descent from the standby's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Descent {
    /// The seeding keeps every key of the standby as it is, and revives none.
    Contains,
    /// The differences may be later writes, or may be losses.
    Unknown,
    Refuted,
}

/// Consumes the rows of a snapshot's bucket `key`, and looks for one that no history after the standby's state could have produced.
pub struct DescentCheck<'v> {
    view: &'v dyn View,
    after: i64,
    /// The standby's data is an interrupted seeding, which lacks keys.
    is_partial: bool,
    /// The snapshot has only the versions up to `after` that were the newest of their keys then.
    has_only_newest: bool,
    /// The standby may lack older versions up to this revision.
    gaps_until: i64,
    survivors: u64,
    is_refuted: bool,
}

impl<'v> DescentCheck<'v> {
    /// `compacted` is the last compaction that the snapshot has started, and `finished` the last that it has completed.
    ///
    /// # Errors
    /// The standby's rows are unreadable.
    pub fn new(view: &'v dyn View, state: &StandbyState, compacted: i64, finished: i64) -> Result<Self, SeedError> {
        let (after, is_partial) = (State::load(view)?.revision, state.phase() == Phase::Seeding);
        let was_forced = group(state).epochs.iter().any(|epoch| epoch::is_forced(epoch) && epoch.revision >= after);
        // A restore bumps a revision that may be somewhat below the standby's.
        let is_refuted = !is_partial && !was_forced && compacted.saturating_sub(after) >= FORCED_BUMP / 2;
        let gaps_until = State::load(view)?.compact_revision.max(if compacted > finished { compacted } else { 0 });
        Ok(DescentCheck {
            view,
            after,
            gaps_until,
            is_partial,
            has_only_newest: finished > after,
            survivors: 0,
            is_refuted,
        })
    }

    /// # Errors
    /// The row is malformed, or the standby's rows are unreadable.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), SeedError> {
        let (at, deleted) = read_row_key(key).ok_or(SeedError::Row)?;
        if self.is_refuted || deleted || (self.is_partial && at.main > self.after) {
            return Ok(());
        }
        if value.is_empty() {
            // `etcdutl snapshot restore --bump-revision` wrote this row.
            self.is_refuted = at.main > self.after;
            return Ok(());
        }
        let kv = KeyValue::decode(value).map_err(|_| SeedError::Row)?;
        if kv.create_revision > self.after {
            return Ok(());
        }
        let local = mvcc::lookup(self.view, &kv.key)?;
        let is_possible = if at.main > self.after {
            // The key has existed ever since, and each revision adds at most one version.
            local.is_some_and(|local| {
                local.create_revision == kv.create_revision
                    && (1..=at.main - self.after).contains(&kv.version.saturating_sub(local.version))
            })
        } else if local.is_some_and(|local| local.modified == at) {
            self.survivors += 1;
            mvcc::value_at(self.view, &kv.key, at.main)? == Some(kv)
        } else {
            // The standby must have this older version too, unless it may have compacted it.
            let may_be_gone = at.main <= self.gaps_until;
            !self.has_only_newest && (may_be_gone || mvcc::value_at(self.view, &kv.key, at.main)? == Some(kv))
        };
        self.is_refuted = !is_possible;
        Ok(())
    }

    /// # Errors
    /// The standby's rows are unreadable.
    pub fn finish(self) -> Result<Descent, SeedError> {
        Ok(match self.is_refuted {
            true => Descent::Refuted,
            false if self.is_partial || KeyCount::walk(self.view, || true)? == Some(self.survivors) => {
                Descent::Contains
            }
            false => Descent::Unknown,
        })
    }
}
