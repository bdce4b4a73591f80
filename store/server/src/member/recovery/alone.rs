//! Performs a recovery: makes this member the only voter of its cluster, keeping all its data. This runs at startup,
//! before raft starts.
//!
//! It works like installing a snapshot of the member's own data (`snapshot::OwnCopy`). After a crash at any step,
//! either the old state is still valid and the next start repeats all steps, or the new state is valid. The steps are:
//! copy the database → apply the whole log to the copy, then the recovery as one more entry → sync the files → sync a
//! marker in the WAL, with a higher term than all others → write the pointer file → write the member-local file (new
//! cluster id, no fence).
//!
//! All log entries are applied, including those above the known commit index: the lost majority may have acknowledged
//! some of them without any other member learning that they are committed. Applying an unacknowledged entry is
//! harmless, because the client does not know the outcome of that write anyway. The marker truncates the log, so
//! members that join later receive a snapshot and never see a configuration of the old cluster.

use quorate_core::apply::{self, Applied, Limits, Machine, Parts, TurnMemoryLimits};
use quorate_core::backend::WriteBatch;
use quorate_core::log::{Entry, EntryKind, HardState, Index, MemberId, SnapshotMeta};
use quorate_core::mvcc::Peak;
use quorate_core::wal_format::Group;
use quorate_core::{membership, replica};

use crate::config::Config;
use crate::storage::datadir::{self, Directory, Seed};
use crate::storage::rocksdb::{self, Backend};
use crate::storage::snapshot::{self, OwnCopy};
use crate::storage::verify::{Verifier, VerifyError};
use crate::storage::wal::{self, Wal, WalReader};

/// Bytes of entries that are read and applied per batch.
const REPLAY_BYTES: u64 = 4 << 20;

/// How much of a request is buffered in memory before it is written. There are no watchers.
const HOLDS: TurnMemoryLimits = TurnMemoryLimits { rows_bytes: 32 << 20, events_bytes: 0 };
/// No client waits for a response.
const LIMITS: Limits = Limits { quota_bytes: None, answer_bytes: None, answers_to: Some((0, 0)) };

/// Whether the cluster from which the data directory comes may still be running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    InPlace,
    PossibleCopy { raises_level: bool },
}

/// Why a recovery failed. The old state is still valid, unless the error says that the marker was written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    #[error("cannot open the copy of its database: {0}")]
    Open(#[from] rocksdb::OpenError),
    #[error("its log cannot be applied: {0}; recover another voter, or restore a backup")]
    State(#[from] apply::Error),
    #[error(
        "entry {index} of its log, a membership change, cannot be read: {reason}; recover another voter, or restore a backup"
    )]
    Change { index: Index, reason: String },
    #[error("its log cannot be read: {0}; recover another voter, or restore a backup")]
    Read(#[from] wal::ReadError),
    #[error(transparent)]
    Log(#[from] wal::Error),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(
        "its database is corrupt: {reason}; recover another voter or restore a backup, or set --unsafe-skip-recovery-verification to use it anyway"
    )]
    Corrupt { reason: String },
}

impl From<quorate_core::backend::Error> for Error {
    fn from(error: quorate_core::backend::Error) -> Error {
        Error::State(error.into())
    }
}

impl Error {
    /// Whether the recovery can be retried once the disk has free space.
    pub fn is_no_space(&self) -> bool {
        match self {
            Error::Snapshot(error) => error.is_no_space(),
            Error::Open(error) => error.is_no_space(),
            Error::Log(error) => error.opening_lacks_space(),
            Error::Directory(error) => error.is_no_space(),
            Error::State(_) | Error::Change { .. } | Error::Read(_) | Error::Corrupt { .. } => false,
        }
    }

    /// Whether the data directory is permanently unrecoverable.
    pub fn is_permanent(&self) -> bool {
        match self {
            Error::Snapshot(error) => error.is_permanent(),
            Error::Open(error) => error.is_permanent(),
            Error::State(error) => error.store_failure().is_none_or(|error| rocksdb::is_corruption(&error.reason)),
            Error::Read(error) => matches!(error, wal::ReadError::Corrupt { .. }),
            Error::Log(error) => error.is_permanent(),
            Error::Directory(error) => error.is_permanent(),
            Error::Change { .. } | Error::Corrupt { .. } => true,
        }
    }
}

/// Performs a recovery if the member-local file holds a pending one or `--force-new-cluster` is set, and returns the
/// database to use. As in etcd, the flag keeps the cluster id. On a single-member cluster it only starts a new
/// timeline, which a rolled-back data directory needs for its backups. The flag is ignored if this start creates the
/// log (`had_log` is false), or if the previous start had the flag too.
///
/// # Errors
/// The recovery failed. The next start retries it.
pub fn carry_out(
    config: &Config,
    directory: &Directory,
    backend: Backend,
    wal: &mut Wal,
    had_log: bool,
) -> Result<Backend, Error> {
    let member = directory.member();
    let bound = member.identity.as_ref().expect("a member is opened only after bootstrap or admission");
    if let Some(recovery) = member.pending_recovery() {
        let (from, into) = (recovery.from_cluster_id, recovery.cluster_id);
        tracing::warn!(
            incident = recovery.incident,
            from = format!("{from:x}"),
            into = format!("{into:x}"),
            "recovering this member as the only member of a new cluster"
        );
    } else if had_log && super::forced::is_requested(config, directory) {
        tracing::warn!("--force-new-cluster is set: this member continues as the only member of its cluster");
    } else {
        if had_log && config.force_new_cluster {
            tracing::warn!(
                "--force-new-cluster is ignored, because the previous start also had it: this member stays in \
                 its cluster. Remove the flag. If quorum is lost again, or backups need a new timeline, start \
                 this member once without the flag, and then with it"
            );
        }
        return Ok(backend);
    }
    fail::fail_point!("recover::before_copy");
    let (backend, survivor) = alone(config, directory, bound.member_id, backend, wal)?;
    fail::fail_point!("recover::before_identity");
    directory.update(|member| {
        member.finish_recovery(survivor);
        Ok(())
    })?;
    fail::fail_point!("recover::after_identity");
    tracing::info!("this member is now the only member of its cluster");
    Ok(backend)
}

/// Replaces the state with one in which this is the only member. Repeating this only consumes one more index and term.
fn alone(
    config: &Config,
    directory: &Directory,
    id: MemberId,
    backend: Backend,
    wal: &mut Wal,
) -> Result<(Backend, Seed), Error> {
    let copy = OwnCopy::make(directory, &backend)?;
    if config.skip_recovery_verification {
        tracing::warn!(
            "the database is not verified; any read of corrupt data, also by the scrub, raises the CORRUPT alarm"
        );
    } else {
        // Afterwards no other member could repair it.
        Backend::verify_checkpoint(copy.path(), Verifier::UNTHROTTLED).map_err(|error| match error {
            VerifyError::Corrupt(reason) => Error::Corrupt {
                reason: reason.replace(&*copy.path().to_string_lossy(), &backend.path().to_string_lossy()),
            },
            other => Error::Snapshot(other.into()),
        })?;
    }
    let database = Backend::open(copy.path(), rocksdb::Options::of_this_machine())?;
    let term = wal.hard_state().term + 1;
    let peer_urls: Vec<String> = config.advertise_peer_urls.iter().map(ToString::to_string).collect();
    // After a requested recovery, the member's current URLs apply, because its disk may be a copy from another
    // location.
    let moved = directory.member().pending_recovery().map(|_| peer_urls.clone());
    let fallback = membership::Member { id, name: config.name.clone(), peer_urls, ..Default::default() };
    let origin = match moved.is_some() && directory.member().fenced_leaderless {
        true => Origin::InPlace,
        false => Origin::PossibleCopy { raises_level: config.raise_feature_level },
    };
    let (meta, survivor) = apply_all(&database, &wal.reader(), term, fallback, moved, origin, HOLDS)?;
    let received = copy.finish(&database)?;
    drop(database);
    drop(copy);
    assert_eq!(*received.meta(), meta, "the snapshot holds the recovered state");
    fail::fail_point!("recover::before_marker");
    let number = wal.last_group() + 1;
    let hard_state = Some(HardState { term, vote: 0, commit: meta.index });
    wal.append(Group { number, commit: meta.index, hard_state, entries: &[], marker: Some(&received.marker()) })?;
    let installed = received.install(rocksdb::Options::for_budget(config.memory_budget_bytes))?;
    backend.remove_when_closed();
    let membership::Member { id, name, peer_urls, client_urls: _, learner: _, disk_id } = survivor;
    Ok((installed, Seed { id, name, peer_urls, learner: false, disk_id }))
}

/// Applies the whole log and then the recovery, and makes the result durable in `database`. `moved` overrides the
/// survivor's peer URLs in the configuration.
fn apply_all(
    database: &Backend,
    log: &WalReader,
    term: u64,
    fallback: membership::Member,
    moved: Option<Vec<String>>,
    origin: Origin,
    holds: TurnMemoryLimits,
) -> Result<(SnapshotMeta, membership::Member), Error> {
    let mut machine = Machine::open(&database.live())?;
    let (id, keeps_cluster_id) = (fallback.id, moved.is_none());
    let before = machine.membership().get(id).cloned();
    let from = machine.applied().index;
    let last = log.last_index();
    while machine.applied().index < last {
        let entries = log.entries(machine.applied().index + 1, last + 1, REPLAY_BYTES)?;
        // Each membership change is applied in a separate batch.
        for turn in entries.chunk_by(|a, b| a.kind == EntryKind::Normal && b.kind == EntryKind::Normal) {
            apply_turn(database, &mut machine, turn, holds)?;
        }
    }
    let known = machine.membership().get(id).cloned().or(before).unwrap_or(fallback);
    let survivor = membership::Member { peer_urls: moved.unwrap_or_else(|| known.peer_urls.clone()), ..known };
    let view = database.live();
    let mut turn = machine.turn(&view, Limits::default());
    if matches!(origin, Origin::PossibleCopy { raises_level: true }) {
        turn.enable_epochs();
    }
    if keeps_cluster_id {
        turn.mark_unattached();
    }
    turn.recover_as(last + 1, term, survivor, origin != Origin::InPlace);
    let Applied { batch, at, .. } = turn.finish();
    database.write(&batch)?;
    database.flush()?;
    tracing::info!(entries = last - from, revision = machine.revision(), "applied the log to its end");
    let survivor = machine.membership().get(id).expect("the recovery keeps this member").clone();
    Ok((SnapshotMeta { index: at.index, term: at.term, conf_state: machine.conf_state() }, survivor))
}

/// Writes each part immediately. If a crash leaves half a request in the copy, the next start makes a new copy.
struct Direct<'a>(&'a Backend);

impl Parts for Direct<'_> {
    fn write(&mut self, part: WriteBatch) -> Result<(), quorate_core::backend::Error> {
        self.0.write(&part)
    }
}

fn apply_turn(
    database: &Backend,
    machine: &mut Machine,
    entries: &[Entry],
    holds: TurnMemoryLimits,
) -> Result<(), Error> {
    let (in_use, compacted) = (machine.size_in_use_bytes(), machine.compact_revision());
    let view = database.live();
    let mut direct = Direct(database);
    let mut turn = machine.turn(&view, LIMITS).in_parts(holds, &mut direct);
    for Entry { index, term, kind, data } in entries {
        match kind {
            EntryKind::Normal => turn.entry(*index, *term, data.clone())?,
            EntryKind::Membership => {
                let unreadable =
                    |error: replica::DecodeError| Error::Change { index: *index, reason: error.to_string() };
                turn.change(*index, *term, replica::change_payload(data).map_err(unreadable)?)?;
            }
        }
    }
    let Applied { mut batch, compact_revision, size_peak_bytes, .. } = turn.finish();
    if compact_revision > compacted {
        let mut peak = Peak::load(&view, in_use).map_err(apply::Error::from)?;
        peak.raise(size_peak_bytes);
        peak.store(&mut batch);
    }
    database.write(&batch)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_api::etcdserverpb as pb;
    use quorate_core::command::{BatchBuilder, Command, CommandId, Request};
    use quorate_core::log::ConfState;
    use quorate_core::membership::{Change, Member, Proposed};
    use tempfile::TempDir;

    use super::*;

    const SURVIVOR: MemberId = 2;
    const TERM: u64 = 5;

    fn member(id: MemberId) -> Member {
        Member { id, peer_urls: vec![format!("http://p{id}:2380")], ..Default::default() }
    }

    fn changed(change: Change) -> (EntryKind, Bytes) {
        let proposed = Proposed { id: CommandId::default(), change, expected_index: None, learners_max: 0 };
        (EntryKind::Membership, replica::bootstrap_entry_data(&proposed.change, proposed.encode()))
    }

    fn asked(request: Request) -> (EntryKind, Bytes) {
        let mut batch = BatchBuilder::default();
        batch.push(&Command::anonymous(CommandId::default(), request));
        (EntryKind::Normal, batch.finish())
    }

    fn put(key: &str) -> (EntryKind, Bytes) {
        asked(Request::Put(pb::PutRequest { key: key.to_owned().into(), ..Default::default() }))
    }

    /// A log with the bootstrap entries of members 1 to 3 followed by `more`, with commit index `committed`.
    fn log(volume: &TempDir, committed: Index, more: Vec<(EntryKind, Bytes)>) -> Wal {
        let options = wal::Options { segment_bytes: 64 << 10, ..wal::Options::new([7; 16]) };
        let (mut wal, _) = Wal::open(&volume.path().join("wal"), options, 0).unwrap();
        let initial = (1..=3).map(|id| changed(Change::AddVoter(member(id))));
        let entries: Vec<Entry> = (1..)
            .zip(initial.chain(more))
            .map(|(index, (kind, data))| Entry { index, term: TERM, kind, data })
            .collect();
        let hard_state = Some(HardState { term: TERM, vote: 1, commit: committed });
        wal.append(Group { number: 1, commit: committed, hard_state, entries: &entries, marker: None }).unwrap();
        wal
    }

    /// The result of `apply_all` for such a log on an empty database.
    fn applied(committed: Index, more: Vec<(EntryKind, Bytes)>) -> (SnapshotMeta, Member, Machine) {
        applied_holding(HOLDS, committed, more)
    }

    fn applied_holding(
        holds: TurnMemoryLimits,
        committed: Index,
        more: Vec<(EntryKind, Bytes)>,
    ) -> (SnapshotMeta, Member, Machine) {
        let volume = TempDir::new().unwrap();
        let wal = log(&volume, committed, more);
        let database = Backend::open(&volume.path().join("db"), rocksdb::Options::of_this_machine()).unwrap();
        let (meta, survivor) =
            apply_all(&database, &wal.reader(), TERM + 1, member(SURVIVOR), None, Origin::InPlace, holds).unwrap();
        assert_eq!(database.durable_applied().unwrap(), (meta.index, meta.term), "all of it is durable");
        let machine = Machine::open(&database.live()).unwrap();
        (meta, survivor, machine)
    }

    fn alone() -> ConfState {
        ConfState { voters: vec![SURVIVOR], ..Default::default() }
    }

    #[test]
    fn the_whole_log_is_applied_including_entries_not_known_to_be_committed() {
        let (meta, survivor, machine) =
            applied(4, vec![put("a"), put("b"), (EntryKind::Normal, Bytes::new()), put("c")]);
        assert_eq!(meta, SnapshotMeta { index: 8, term: TERM + 1, conf_state: alone() });
        assert_eq!(survivor, member(SURVIVOR));
        assert_eq!(machine.revision(), 4, "three puts");
        assert!(machine.membership().is_removed(1) && machine.membership().is_removed(3));
    }

    #[test]
    fn a_request_larger_than_the_buffer_gives_the_same_result() {
        let delete = || {
            let range = pb::DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: true };
            vec![put("a"), put("b"), put("c"), asked(Request::DeleteRange(range)), put("d")]
        };
        let (whole, in_parts) =
            (applied(3, delete()), applied_holding(TurnMemoryLimits { rows_bytes: 0, ..HOLDS }, 3, delete()));
        assert_eq!(whole, in_parts);
        assert_eq!(whole.2.revision(), 6);
    }

    #[test]
    fn membership_changes_at_the_end_of_the_log_are_harmless() {
        let urls = vec!["http://moved:2380".to_owned()];
        let moved = Change::UpdatePeerUrls { id: SURVIVOR, peer_urls: urls.clone() };
        let (meta, survivor, machine) = applied(
            3,
            vec![changed(moved), changed(Change::AddVoter(member(9))), changed(Change::Remove(1)), put("a")],
        );
        assert_eq!((meta.conf_state, survivor.peer_urls), (alone(), urls));
        assert_eq!(machine.revision(), 2);
        assert!([1, 3, 9].iter().all(|id| machine.membership().is_removed(*id)), "whoever was to join is lost as well");

        let (meta, survivor, _) = applied(3, vec![changed(Change::Remove(SURVIVOR)), put("a")]);
        assert_eq!((meta.conf_state, survivor), (alone(), member(SURVIVOR)), "its own removal is no decision any more");

        let learner = Member { learner: true, ..member(4) };
        let joint = Change::Joint(vec![Change::Promote(4), Change::Remove(SURVIVOR)]);
        let level = asked(Request::FeatureLevel(2));
        let (meta, ..) = applied(3, vec![level, changed(Change::AddLearner(learner)), changed(joint)]);
        assert_eq!(meta.conf_state, alone(), "nor is a joint change that nobody ends");
    }

    #[test]
    fn a_relocated_copy_of_a_disk_gets_its_new_peer_urls() {
        let volume = TempDir::new().unwrap();
        let wal = log(&volume, 3, vec![put("a")]);
        let database = Backend::open(&volume.path().join("db"), rocksdb::Options::of_this_machine()).unwrap();
        let moved = vec!["http://elsewhere:2380".to_owned()];
        let (_, survivor) = apply_all(
            &database,
            &wal.reader(),
            TERM + 1,
            member(SURVIVOR),
            Some(moved.clone()),
            Origin::InPlace,
            HOLDS,
        )
        .unwrap();
        assert_eq!(survivor, Member { peer_urls: moved, ..member(SURVIVOR) });
    }

    #[test]
    fn a_compaction_at_the_end_of_the_log_keeps_the_peak_database_size() {
        let volume = TempDir::new().unwrap();
        let compact = asked(Request::Compact(pb::CompactionRequest { revision: 3, physical: false }));
        let wal = log(&volume, 3, vec![put("a"), put("a"), changed(Change::AddVoter(member(9))), compact]);
        let database = Backend::open(&volume.path().join("db"), rocksdb::Options::of_this_machine()).unwrap();
        apply_all(&database, &wal.reader(), TERM + 1, member(SURVIVOR), None, Origin::InPlace, HOLDS).unwrap();
        let view = database.live();
        let in_use = Machine::open(&view).unwrap().size_in_use_bytes();
        assert!(Peak::load(&view, in_use).unwrap().bytes() > in_use);
    }
}
