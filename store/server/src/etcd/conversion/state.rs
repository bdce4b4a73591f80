//! Recovers a member's Raft state from etcd's files, as etcd would at its next start. Nothing is written.

use std::path::Path;

use quorate_core::apply::AppliedIndex;
use quorate_core::log::{Entry, HardState, Index};
use quorate_core::membership::{Member, Membership};
use quorate_etcd::formats::{self, Metadata, Position};

use super::configuration;
use super::database::Database;
use super::error::Error;
use super::log::Log;
use super::quorum::Candidate;
use super::snapshots::{self, Snapshot};
use super::translate::{self, Translator};
use super::v2::V2Store;
use crate::config::Config;

/// The state of an etcd member, in Quorate's terms.
pub struct State {
    pub ids: Metadata,
    pub database: Database,
    /// The position of the database.
    pub applied: AppliedIndex,
    /// The configuration at that position.
    pub membership: Membership,
    /// etcd's member list at that position, which may differ.
    pub listed: Membership,
    pub hard_state: HardState,
    /// The translated entries after `applied`, committed or not.
    pub tail: Vec<Entry>,
    /// The same entries as etcd has written them.
    pub etcd_tail: Vec<formats::Entry>,
    /// The other members in any configuration from `applied` to the end of the log.
    pub peers: Vec<Member>,
    pub candidate: Candidate,
}

impl State {
    /// Reads the files in etcd's `snap` and WAL directories.
    ///
    /// # Errors
    /// etcd is running, the files are inconsistent, or the member cannot continue with Quorate.
    pub fn read(snap: &Path, wal: &Path, config: &Config) -> Result<State, Error> {
        let mut database = Database::open(&snap.join("db"))?;
        let log = Log::read(wal, |entry| entry.index > database.applied || translate::is_beyond_database(entry))?;
        // etcd does not sync the commit index, so its database may be ahead of it.
        let commit = log.hard_state.commit.max(database.applied);
        let mut snapshots: Vec<Position> = log.snapshots.iter().filter(|at| at.index <= commit).cloned().collect();
        snapshots.sort_by_key(|at| at.index);
        if let Some(newest) = snapshots.last().filter(|newest| newest.index > database.applied) {
            // etcd was stopped while it installed the leader's snapshot.
            database = Database::open(&snap.join(format!("{:016x}.snap.db", newest.index)))?;
        }
        if commit == 0 {
            return Err(Error::NeverJoined);
        }
        // The first entry only adds a member, so every database reflects it.
        let index = database.applied.max(1);
        let term = log.term(index).filter(|term| is_applied_entry(index, *term, log.hard_state.commit, database.term));
        let applied = AppliedIndex { index, term: term.ok_or(Error::DatabaseAhead { applied: index })? };
        let snapshot = snapshots::newest(snap, &snapshots)?;
        let last = log.last_index().max(index);
        let (membership, listed) = members(config, &database, &log, (&snapshots, &snapshot), index)?;
        if !config.drop_v2_data {
            // Later versions of etcd have no v2 keys, and need no `.snap` file.
            let entries =
                if database.owns_members { log.after(snapshot.index) } else { log.between(snapshot.index, last)? };
            snapshot.store.after(entries).reject_user_data()?;
        }
        let ids = log.metadata;
        if membership.is_removed(ids.member_id) {
            return Err(Error::Removed);
        }
        if commit > last {
            return Err(Error::entry(last + 1, "it is committed, but missing"));
        }
        let mut translator = Translator::new(config, membership.clone());
        let mut tail = translator.entries(log.between(index, commit)?)?;
        let (voters, committed_term) =
            (translator.membership.voter_ids().collect(), tail.last().map_or(applied.term, |entry| entry.term));
        tail.extend(translator.entries(log.between(commit, last)?)?);
        let last_term = tail.last().map_or(applied.term, |entry| entry.term);
        let candidate = Candidate { id: ids.member_id, voters, committed_term, last: (last_term, last) };
        let mut peers: Vec<Member> = translator.membership.members().cloned().collect();
        peers.extend(membership.members().filter(|member| translator.membership.get(member.id).is_none()).cloned());
        peers.retain(|member| member.id != ids.member_id);
        let hard_state = hard_state(log.hard_state, last_term, commit);
        let etcd_tail = log.between(index, last)?.to_vec();
        Ok(State { ids, database, applied, membership, listed, hard_state, tail, etcd_tail, peers, candidate })
    }
}

/// The configuration and etcd's member list at `index`, given the snapshots that the WAL records, and the newest one that has a file.
fn members(
    config: &Config,
    database: &Database,
    log: &Log,
    (recorded, snapshot): (&[Position], &Snapshot),
    index: Index,
) -> Result<(Membership, Membership), Error> {
    let initial = snapshot.store.membership().or_else(|| (snapshot.index == 0).then(Membership::default));
    let stored = database.membership()?;
    let (listed, other) = match initial.map(|initial| replay(config, initial, log, snapshot.index, index)) {
        Some(replayed) if !database.owns_members => (replayed?, stored),
        Some(Ok(replayed)) if has_strangers(&stored, &replayed) => (replayed, stored),
        replayed => (stored, replayed.and_then(Result::ok).unwrap_or_default()),
    };
    let newer = recorded.iter().rev().take_while(|at| at.index > snapshot.index);
    let recorded = newer.filter_map(|at| Some((at.index, at.conf_state.as_ref()?))).next();
    let (base, conf_state) = recorded.unwrap_or((snapshot.index, &snapshot.conf_state));
    let membership = configuration::after(conf_state, log.between(base, index)?, &listed, &other)?;
    // etcd validates a change against its list.
    match log.after(index).iter().find(|entry| entry.kind != formats::Entry::NORMAL) {
        Some(change) if listed.conf_state() != membership.conf_state() => {
            Err(Error::AmbiguousMembers { index: change.index })
        }
        _ => Ok((membership, listed)),
    }
}

/// Whether the WAL's entry at the database's index is the one that the database applied. An uncommitted entry may have been replaced
/// by a later leader. The database's term is only a hint: etcd 3.4 never updates the one that a snapshot of a later version brought along.
fn is_applied_entry(index: Index, term: u64, commit: Index, database_term: u64) -> bool {
    index <= commit || term >= database_term
}

/// etcd writes entries and snapshots before the hard state, so a crash may leave the term behind the log. The member has then not voted
/// in the newer term.
fn hard_state(stored: formats::HardState, last_term: u64, commit: Index) -> HardState {
    match stored.term >= last_term {
        true => HardState { term: stored.term, vote: stored.vote, commit },
        false => HardState { term: last_term, vote: 0, commit },
    }
}

/// etcd's v2 store. Uncommitted entries count too, because etcd does not sync its commit index.
///
/// # Errors
/// etcd is running, or the files are missing or corrupt.
pub(crate) fn v2_store(data: &Path, wal: Option<&Path>) -> Result<V2Store, Error> {
    let (snap, wal) = crate::storage::datadir::etcd_files_of(data, wal);
    // The v2 store does not need a readable database.
    if let Err(running @ Error::Running { .. }) = Database::open(&snap.join("db")) {
        return Err(running);
    }
    let log = Log::read(&wal, translate::is_beyond_database)?;
    let mut snapshots = log.snapshots.clone();
    snapshots.sort_by_key(|at| at.index);
    let Snapshot { index, store, .. } = snapshots::newest(&snap, &snapshots)?;
    // etcd records a snapshot from the leader before it takes effect.
    let committed = snapshots.iter().map(|at| at.index).filter(|at| *at <= log.hard_state.commit);
    Ok(store.after(log.between(index, committed.fold(log.last_index(), Index::max))?))
}

/// Brings the configuration from index `from` to index `to`. Up to etcd 3.5, the members in the database may be stale: a restore or
/// `--force-new-cluster` leaves the old ones there.
fn replay(config: &Config, membership: Membership, log: &Log, from: Index, to: Index) -> Result<Membership, Error> {
    let mut translator = Translator::new(config, membership);
    log.between(from, to)?.iter().try_for_each(|entry| translator.entry(entry).map(drop))?;
    Ok(translator.membership)
}

/// Whether the database lists members that the log has never had. etcd 3.4 leaves them there when it restores a later version's snapshot.
fn has_strangers(listed: &Membership, replayed: &Membership) -> bool {
    listed.members().any(|member| replayed.get(member.id).is_none() && !replayed.is_removed(member.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_that_the_log_never_had_are_strangers() {
        let of = |ids: &[u64], removed: &[u64]| {
            let member = |id: &u64| Member {
                id: *id,
                name: String::new(),
                peer_urls: Vec::new(),
                client_urls: Vec::new(),
                learner: false,
                disk_id: String::new(),
            };
            Membership::imported(ids.iter().map(member), removed.iter().copied().collect())
        };
        assert!(has_strangers(&of(&[1, 11], &[]), &of(&[1], &[])));
        assert!(!has_strangers(&of(&[1, 2], &[]), &of(&[1, 3], &[2])));
    }

    #[test]
    fn the_term_in_the_database_rejects_only_an_uncommitted_entry() {
        assert!(is_applied_entry(9, 2, 9, 7));
        assert!(is_applied_entry(9, 7, 8, 7));
        assert!(!is_applied_entry(9, 2, 8, 7));
    }
}
