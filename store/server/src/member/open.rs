//! Opens a member's data: the database, the WAL and, from both, the state machine. On bootstrap, it also writes the
//! first log entries.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::apply::Machine;
use quorate_core::log::{HardState, Index};
use quorate_core::membership::{Member, Membership};
use quorate_core::node::Node;
use quorate_core::replica::{self, MEMORY_BYTES_MAX, Start, Timing, Window};
use quorate_core::startup;
use quorate_core::wal_format::Group;

use super::{Error, recovery, self_repair};
use crate::config::{Config, Timers};
use crate::raft::driver::flush_policy;
use crate::state::repair::Findings;
use crate::state::store::Identity;
use crate::storage::datadir::{self, Directory, Origin, Seed};
use crate::storage::rocksdb::Backend;
use crate::storage::snapshot::OnDisk;
use crate::storage::wal::{self, RaftReader, Wal, WalReader};

/// A member that is ready to run.
pub struct Opened {
    pub directory: Directory,
    pub identity: Identity,
    pub backend: Arc<Backend>,
    pub wal: Wal,
    pub machine: Machine,
    pub node: Node,
    /// The configuration for looking up peers: the applied one or, if nothing is applied yet, the one from bootstrap or
    /// admission.
    pub membership: Membership,
    /// Clients are not served until this index is applied, because the member may already have responded to requests up
    /// to it.
    pub serve_from: Index,
    pub timers: Timers,
    pub(crate) findings: Findings,
}

/// The WAL retains this many times more bytes for connected followers than for disconnected ones.
const KEEP_WANTED_TIMES: u64 = 16;
/// Bytes of the WAL that are read per batch.
const REPLAY_BYTES: u64 = 4 << 20;

/// Opens a data directory that is bound to a cluster.
///
/// # Errors
/// The data on disk is unusable. The message names the remedy.
pub fn open(config: &Config, directory: &Directory) -> Result<Opened, Error> {
    let (keep_bytes, keep_wanted_bytes) = match config.wal_keep_bytes {
        Some(bytes) => (bytes, bytes.saturating_mul(KEEP_WANTED_TIMES)),
        None => (0, wal::keep_wanted_bytes(directory.log())),
    };
    let options = wal::Options { fsync: !config.unsafe_no_fsync, ..wal::Options::new(directory.disk_id()?) };
    let options = wal::Options { keep_bytes, keep_wanted_bytes, ..options };
    let options = options.on_volume(directory.log(), directory.member_dir());
    let (OnDisk { backend, mut wal, log_state }, machine, findings) = self_repair::open(config, directory, options)?;
    if log_state.last_group == 0 {
        let admission = directory.member().admission.expect("a member is opened only after bootstrap or admission");
        begin_log(&mut wal, admission.origin, &admission.members)?;
    }
    // Also needed if an earlier start created the WAL but crashed before recording that.
    directory.note_log_begun()?;
    let opened_path = backend.path().to_owned();
    let backend = recovery::alone::carry_out(config, directory, backend, &mut wal, log_state.last_group > 0)?;
    wal.record_syncs()?;
    // Marked after the recovery, so that the next start repeats a recovery that a crash interrupted.
    directory.mark_forced(config.force_new_cluster)?;
    let member = directory.member();
    let bound = member.identity.expect("a member is opened only after bootstrap or admission");
    let admission = member.admission.expect("the admission is stored together with the identity");
    let machine = if backend.path() == opened_path { machine } else { Machine::open(&backend.live())? };
    let reader = wal.reader();
    let truncated = reader.first_index() - 1;
    let timers = timers(config, member.timers.as_ref());
    let start = Start {
        id: bound.member_id,
        hard_state: HardState { commit: wal.commit(), ..wal.hard_state() },
        conf_state: machine.conf_state(),
        applied: machine.applied().index,
        truncated: (truncated, reader.term(truncated).unwrap_or(0)),
        last_index: reader.last_index(),
        memory_bytes_max: MEMORY_BYTES_MAX,
        seed: rand::random(),
        timing: Timing { election_ticks: timers.election_ticks(), pre_vote: config.pre_vote },
        window: Window::default(),
    };
    let start = if findings.without_database { start.without_database() } else { start };
    let serve_from = startup::serve_from(log_state.hinted_commit, wal.commit(), reader.last_index());
    let mut node = Node::new(start, member.boot, Box::new(RaftReader(reader)), flush_policy(&timers, directory.log()));
    node.set_hinted_commit(serve_from);
    if findings.without_database {
        node.await_database();
    }
    if findings.recovering_log {
        node.recover_log(member.boot);
    }
    if !config.early_election {
        node.await_leader();
    }
    let mut membership = match machine.applied().index {
        0 => Membership::seeded(admission.members.iter().map(member_of)),
        _ => machine.membership().clone(),
    };
    if findings.without_database {
        directory.recall_peers(&mut membership);
    }
    note_disks(&wal.reader(), machine.applied().index.max(truncated) + 1, &mut membership)?;
    // As in etcd, a member may be renamed. An operator-managed member keeps the name from its bootstrap or admission.
    let name = if config.is_for_operator() { bound.name } else { config.name.clone() };
    let identity = Identity { cluster_id: bound.cluster_id, member_id: bound.member_id, name, boot: member.boot };
    let backend = Arc::new(backend);
    let directory = directory.clone();
    Ok(Opened { directory, identity, backend, wal, machine, node, membership, serve_from, timers, findings })
}

/// Timers set through the Admin service override the flags.
fn timers(config: &Config, pushed: Option<&datadir::Setting<datadir::Timers>>) -> Timers {
    match pushed {
        Some(setting) => Timers {
            heartbeat: Duration::from_millis(setting.value.heartbeat_milliseconds),
            election: Duration::from_millis(setting.value.election_milliseconds),
        },
        None => Timers { heartbeat: config.heartbeat, election: config.election },
    }
}

fn member_of(seed: &Seed) -> Member {
    let Seed { id, name, peer_urls, learner, disk_id } = seed.clone();
    Member { id, name, peer_urls, learner, disk_id, ..Default::default() }
}

/// Reads the members' disk id registrations from the unapplied entries, starting at `next`.
fn note_disks(log: &WalReader, mut next: Index, membership: &mut Membership) -> Result<(), Error> {
    let end = log.last_index() + 1;
    while next < end {
        let entries = log.entries(next, end, REPLAY_BYTES).map_err(Error::Replay)?;
        next += entries.len() as u64;
        startup::see_disks(membership, entries);
    }
    Ok(())
}

/// Writes the first WAL group: on bootstrap, the members as committed entries of term 1; for a joining member, no
/// entries.
fn begin_log(wal: &mut Wal, origin: Origin, members: &[Seed]) -> Result<(), Error> {
    let initial_members = match origin {
        Origin::Founded => members,
        Origin::Admitted => &[],
    };
    let (hard_state, entries) = replica::first_group(initial_members.iter().map(member_of));
    let (number, commit) = (wal.last_group() + 1, hard_state.commit);
    wal.append(Group { number, commit, hard_state: Some(hard_state), entries: &entries, marker: None })?;
    Ok(())
}
