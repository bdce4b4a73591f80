//! Converts etcd's data directory in place (`docs/design/conversion.md`). The member keeps its ids, term, vote and log, so to Raft the
//! conversion is a restart.
//!
//! `log`, `database`, `snapshots` and `v2` read etcd's files, `configuration` derives the members, `translate` rewrites log entries, and
//! `state` combines them. `quorum` decides when to start. This file writes the new member, and `storage::datadir` swaps the files.

mod configuration;
mod database;
mod error;
mod log;
mod quorum;
mod snapshots;
mod state;
mod translate;
mod v2;

pub(crate) use database::Database;
pub use error::Error;
pub(crate) use quorum::{Candidate, Peer};
pub(crate) use state::v2_store;
pub(crate) use v2::V2Store;

use std::time::{Duration, Instant};

use quorate_core::apply::{AppliedIndex, EtcdState, Limits, Machine};
use quorate_core::log::{ConfState, Entry, HardState, SnapshotMeta};
use quorate_core::membership::{Member, Membership};
use quorate_core::wal_format::{Group, SnapshotMarker};
use quorate_etcd::{formats, message};

use crate::config::Config;
use crate::etcd::snapshot::import;
use crate::net::tls::Plane;
use crate::peer::Converting;
use crate::storage::datadir::{self, Admission, Directory, EtcdDirectory, Fork, Identity, Mixed, Origin, Seed};
use crate::storage::rocksdb::{self, Backend};
use crate::storage::wal::{self, Wal};
use crate::sys::volume::Volume;
use state::State;

/// Interval between progress lines in the log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Entries are written in groups of about this size, which is that of the smallest WAL segment.
const GROUP_BYTES: usize = 4 << 20;
/// The new WAL starts with one segment and two spares.
const SEGMENTS: u64 = 3;
/// The space for an empty database, with its manifest and log.
const DATABASE_BYTES_MIN: u64 = 8 << 20;

/// The cluster in which a converted member continues.
pub(crate) enum Target {
    /// All members have left etcd.
    Swap(Fork),
    Mixed(Mixed),
}

/// A conversion that has passed its checks, and has not changed anything yet.
pub(crate) struct Conversion {
    directory: EtcdDirectory,
    state: State,
    options: wal::Options,
}

impl Conversion {
    /// Reads etcd's files.
    ///
    /// # Errors
    /// etcd is running on them, they cannot be converted, or the disk is too full.
    pub(crate) fn prepare(directory: EtcdDirectory, config: &Config) -> Result<Conversion, Error> {
        let state = State::read(&directory.snap(), directory.log(), config)?;
        directory.discard_staged()?;
        let options = wal::Options::new([0; 16]).on_volume(directory.log(), &directory.snap());
        check_space(&directory, &state, options)?;
        Ok(Conversion { directory, state, options })
    }

    pub(crate) fn candidate(&self) -> &Candidate {
        &self.state.candidate
    }

    /// This member as its peers see it until it is converted.
    pub(crate) fn as_peer(&self, tls: Option<Plane>) -> Converting {
        let State { ids, membership, candidate, .. } = &self.state;
        Converting {
            cluster_id: ids.cluster_id,
            member_id: ids.member_id,
            membership: membership.clone(),
            last: candidate.last,
            tls,
            fork: Default::default(),
            callers: Default::default(),
        }
    }

    /// The other members of the cluster.
    pub(crate) fn peers(&self) -> &[Member] {
        &self.state.peers
    }

    /// Builds the member next to etcd's files, and then replaces them.
    ///
    /// # Errors
    /// The disk fails, or the database is corrupt.
    pub(crate) fn run(self, config: &Config, target: &Target) -> Result<(), Error> {
        let Conversion { directory, state, options } = self;
        let began = Instant::now();
        tracing::info!(
            cluster_id = format!("{:x}", state.ids.cluster_id),
            member_id = format!("{:x}", state.ids.member_id),
            term = state.hard_state.term,
            applied_index = state.applied.index,
            commit_index = state.hard_state.commit,
            unapplied_entries = state.tail.len(),
            database_bytes = state.database.bytes(),
            mixed_cluster = matches!(target, Target::Mixed(_)),
            "converting etcd's data directory"
        );
        directory.check_in_place()?;
        let built =
            directory.stage().map_err(Error::from).and_then(|staged| build(&staged, &state, config, options, target));
        let built = directory.check_in_place().map_err(Error::from).and(built);
        if built.is_err() {
            // If this fails, the next start removes the files.
            let _ = directory.discard_staged();
        }
        let revision = built?;
        directory.commit()?;
        let seconds = format!("{:.1}", began.elapsed().as_secs_f64());
        tracing::info!(database_revision = revision, seconds, "converted etcd's data directory");
        Ok(())
    }
}

/// Checks that the new database and WAL fit next to etcd's.
fn check_space(directory: &EtcdDirectory, state: &State, options: wal::Options) -> Result<(), Error> {
    let (snap, log) = (directory.snap(), directory.log());
    let tail_bytes: u64 = state.tail.iter().map(|entry| entry.data.len() as u64).sum();
    let log_bytes = SEGMENTS * options.segment_bytes + options.leave_bytes + tail_bytes;
    let require = |path: &std::path::Path, needed: u64| match Volume::of(path) {
        Ok(Volume { size_bytes: 1.., free_bytes: free }) if free < needed => {
            Err(Error::NoSpace { path: path.to_owned(), needed, free })
        }
        _ => Ok(()),
    };
    // A quarter is added for the indexes, and for RocksDB's compactions.
    let besides = DATABASE_BYTES_MIN + if wal::share_volume(log, &snap) { log_bytes } else { 0 };
    let needed = |bytes: u64| bytes + bytes / 4 + besides;
    // Most of the file may be free pages, but only reading all of it shows that.
    require(&snap, needed(state.database.bytes())).or_else(|_| require(&snap, needed(state.database.key_bytes()?)))?;
    require(log, log_bytes)
}

/// Writes the member into the staged directory, durably. Returns its revision.
fn build(
    staged: &Directory,
    state: &State,
    config: &Config,
    options: wal::Options,
    target: &Target,
) -> Result<i64, Error> {
    let name = staged.database()?;
    let database =
        Backend::open(&staged.databases().join(&name), rocksdb::Options::for_budget(config.memory_budget_bytes))?;
    datadir::sync_directory(&staged.databases())?;
    datadir::labels::set_owner(database.path(), &staged.member().disk_id);
    let (fork, mixed) = match target {
        Target::Swap(fork) => (Some(*fork), None),
        Target::Mixed(mixed) => (None, Some(mixed.clone())),
    };
    let (revision, tail) = fill(&database, state, config, mixed.is_some()).inspect_err(|_| database.abandon())?;
    let meta = SnapshotMeta {
        index: state.applied.index,
        term: state.applied.term,
        conf_state: state.membership.conf_state(),
    };
    let (wal, _) = Wal::open(staged.log(), wal::Options { identity: staged.disk_id()?, ..options }, 0)?;
    write_log(wal, state, &tail, &SnapshotMarker { meta, directory: name })?;
    let (cluster_id, member_id) = (state.ids.cluster_id, state.ids.member_id);
    let members = state.membership.members().map(|member| Seed::from(member.to_message())).collect();
    let stored_fork = || {
        fail::fail_point!("convert::as_earlier_release", |_| None);
        fork
    };
    let identity = Identity { cluster_id, member_id, name: config.name.clone(), fork: stored_fork() };
    staged.bind_as(&identity, Admission { origin: Origin::Admitted, members }, None, mixed)?;
    staged.note_log_begun()?;
    staged.end_restore()?;
    Ok(revision)
}

/// Imports the database. Returns its revision, and the entries after it.
fn fill(database: &Backend, state: &State, config: &Config, is_mixed: bool) -> Result<(i64, Vec<Entry>), Error> {
    if is_mixed {
        let machine = import_mixed(
            &state.database,
            database,
            state.applied,
            state.listed.clone(),
            &state.membership.conf_state(),
        )?;
        let log_entry = |entry: &formats::Entry| {
            message::log_entry(entry.clone(), config.max_learners).map_err(|error| Error::entry(entry.index, error))
        };
        return Ok((machine.revision(), state.etcd_tail.iter().map(log_entry).collect::<Result<_, _>>()?));
    }
    let mut machine = import(&state.database, database, state.applied, state.membership.clone(), None)?;
    let revision = machine.revision();
    match machine.turn(&database.live(), Limits::default()).find_ambiguous(&state.tail).map_err(import::Error::from)? {
        Some(index) => Err(Error::Ambiguous { index }),
        None => Ok((revision, state.tail.clone())),
    }
}

/// Fills an empty database with the state of a member of a mixed cluster, durably. `listed` is etcd's member list, against which it
/// validates each change.
///
/// # Errors
/// The source is corrupt or unfit for a mixed cluster, or the disk fails.
pub(crate) fn import_mixed(
    source: &Database,
    database: &Backend,
    applied: AppliedIndex,
    listed: Membership,
    conf_state: &ConfState,
) -> Result<Machine, Error> {
    if listed.conf_state() != *conf_state {
        return Err(Error::NotMixable("etcd's member list differs from its Raft configuration"));
    }
    import(source, database, applied, listed, Some(source.etcd_state()?))
}

fn import(
    source: &Database,
    database: &Backend,
    applied: AppliedIndex,
    membership: Membership,
    etcd: Option<EtcdState>,
) -> Result<Machine, Error> {
    let mut logged = Instant::now();
    let progress = |read_bytes: u64| {
        if logged.elapsed() >= PROGRESS_INTERVAL {
            logged = Instant::now();
            tracing::info!(read_bytes, database_bytes = source.bytes(), "converting etcd's database");
        }
    };
    let mut machine = import::load(&mut source.buckets()?, database, 0, false, progress)?;
    let alarms = source.alarms()?;
    import::turn(database, &mut machine, |turn| {
        turn.take_over(applied, membership, &alarms);
        etcd.into_iter().for_each(|state| turn.adopt_etcd(state));
        if source.is_unattached {
            turn.adopt_unattached();
        }
        Ok(())
    })?;
    database.flush_or_fail().map_err(import::Error::from)?;
    Ok(machine)
}

/// Writes the marker of the database's position, and then the entries after it.
fn write_log(mut wal: Wal, state: &State, tail: &[Entry], marker: &SnapshotMarker) -> Result<(), Error> {
    let (mut marker, mut rest) = (Some(marker), tail);
    let mut last = state.applied.index;
    while marker.is_some() || !rest.is_empty() {
        let (mut count, mut bytes) = (0, 0);
        while count < rest.len() && bytes < GROUP_BYTES {
            (count, bytes) = (count + 1, bytes + size_of_val(&rest[count]) + rest[count].data.len());
        }
        let (entries, later) = rest.split_at(count);
        (rest, last) = (later, last + entries.len() as u64);
        let commit = state.hard_state.commit.min(last);
        let hard_state = Some(HardState { commit, ..state.hard_state });
        wal.append(Group { number: wal.last_group() + 1, commit, hard_state, entries, marker: marker.take() })?;
    }
    Ok(())
}
