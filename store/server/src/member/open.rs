//! Opens the data of a member: the database, the log and, from both, the state machine. Founding writes the first entries of the log.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::apply::Machine;
use quorate_core::command;
use quorate_core::log::{EntryKind, HardState, Index};
use quorate_core::membership::{Member, Membership};
use quorate_core::node::Node;
use quorate_core::replica::{self, MEMORY_BYTES_MAX, Start, Timing, Window};
use quorate_core::wal_format::Group;

use super::{Error, recovery};
use crate::backend::{self, Backend};
use crate::config::Config;
use crate::directory::{self, Directory, Origin, Seed};
use crate::driver::flush_policy;
use crate::snapshot::OnDisk;
use crate::store::{Identity, Timers};
use crate::wal::{self, RaftReader, Wal, WalReader};

/// A member that is ready to run.
pub struct Opened {
    pub directory: Directory,
    pub identity: Identity,
    pub backend: Arc<Backend>,
    pub wal: Wal,
    pub machine: Machine,
    pub node: Node,
    /// The configuration in which to look up peers: the applied one or, if nothing is applied yet, the one from founding or admission.
    pub membership: Membership,
    /// Clients are not served before this index is applied, because the member may have answered requests up to it before.
    pub serve_from: Index,
    pub timers: Timers,
}

/// The log keeps this many times as many bytes for connected followers as for disconnected ones.
const KEEP_WANTED_TIMES: u64 = 16;
/// Bytes of the log that are read at once.
const REPLAY_BYTES: u64 = 4 << 20;

/// Opens a directory that is bound to a cluster.
///
/// # Errors
/// What is on disk must not be used; the text names the remedy.
pub fn open(config: &Config, directory: &Directory) -> Result<Opened, Error> {
    let (keep_bytes, keep_wanted_bytes) = match config.wal_keep_bytes {
        Some(bytes) => (bytes, bytes.saturating_mul(KEEP_WANTED_TIMES)),
        None => (0, wal::keep_wanted_bytes(directory.log())),
    };
    let options = wal::Options { fsync: !config.unsafe_no_fsync, ..wal::Options::new(directory.disk_id()?) };
    let options = wal::Options { keep_bytes, keep_wanted_bytes, ..options };
    let options = options.on_volume(directory.log(), directory.member_dir());
    let OnDisk { backend, mut wal, log_state } =
        OnDisk::open(directory, backend::Options::for_budget(config.memory_budget_bytes), options)?;
    if log_state.last_group == 0 {
        let admission = directory.member().admission.expect("a member is opened after it was founded or admitted");
        begin_log(&mut wal, admission.origin, &admission.members)?;
    }
    // Also if an earlier start began the log but could not note that.
    directory.note_log_begun()?;
    let backend = recovery::alone::carry_out(config, directory, backend, &mut wal, log_state.last_group > 0)?;
    // After it: if a crash interrupts it, the next start repeats it.
    directory.mark_forced(config.force_new_cluster)?;
    let member = directory.member();
    let bound = member.identity.expect("a member is opened after it was founded or admitted");
    let admission = member.admission.expect("it stands beside the identity");
    let machine = Machine::open(&backend.live())?;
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
    let serve_from = log_state.hinted_commit.max(wal.commit()).min(reader.last_index());
    let mut node = Node::new(start, member.boot, Box::new(RaftReader(reader)), flush_policy(&timers, directory.log()));
    if !config.early_election {
        node.await_leader();
    }
    let mut membership = match machine.applied().index {
        0 => Membership::seeded(admission.members.iter().map(member_of)),
        _ => machine.membership().clone(),
    };
    note_disks(&wal.reader(), machine.applied().index + 1, &mut membership)?;
    // As in etcd a member may be renamed; an operator's has the name that it was founded or admitted with.
    let name = if config.is_for_operator() { bound.name } else { config.name.clone() };
    let identity = Identity { cluster_id: bound.cluster_id, member_id: bound.member_id, name, boot: member.boot };
    let backend = Arc::new(backend);
    let directory = directory.clone();
    Ok(Opened { directory, identity, backend, wal, machine, node, membership, serve_from, timers })
}

/// Timers that were set through the Admin service replace those of the flags.
fn timers(config: &Config, pushed: Option<&directory::Setting<directory::Timers>>) -> Timers {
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

/// Reads from the entries after `next`, which are not applied yet, which disks members have registered. Otherwise another disk could
/// connect under the id of a member, and help to elect this one, before they are applied.
fn note_disks(log: &WalReader, mut next: Index, membership: &mut Membership) -> Result<(), Error> {
    let end = log.last_index() + 1;
    while next < end {
        let entries = log.entries(next, end, REPLAY_BYTES).map_err(Error::Replay)?;
        next += entries.len() as u64;
        for entry in entries.into_iter().filter(|entry| entry.kind == EntryKind::Normal) {
            for (member, disk_id) in command::registered_disks(entry.data) {
                membership.see_disk(member, disk_id);
            }
        }
    }
    Ok(())
}

/// Writes the first group: the members of a founded cluster as committed entries of term 1, or nothing for one that joins.
fn begin_log(wal: &mut Wal, origin: Origin, members: &[Seed]) -> Result<(), Error> {
    let founded = match origin {
        Origin::Founded => members,
        Origin::Admitted => &[],
    };
    let (hard_state, entries) = replica::first_group(founded.iter().map(member_of));
    let (number, commit) = (wal.last_group() + 1, hard_state.commit);
    wal.append(Group { number, commit, hard_state: Some(hard_state), entries: &entries, marker: None })?;
    Ok(())
}
