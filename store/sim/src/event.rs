//! The events of a run.

use quorate_core::command::CommandId;
use quorate_core::log::{Entry, MemberId};
use quorate_core::node::Proposal;
use quorate_core::replica::{LogRange, LogReadError};

use crate::connections::Caller;
use crate::copies::{Directory, Use};
use crate::flush::Flushing;
use crate::model::Response;
use crate::network::Packet;
use crate::plan::Fault;

/// An event in the queue.
pub(crate) enum What {
    Tick {
        id: MemberId,
        boot: u64,
    },
    Deliver {
        from: MemberId,
        to: MemberId,
        boot: u64,
        packet: Packet,
    },
    Synced {
        id: MemberId,
        boot: u64,
    },
    /// The storage thread has finished its oldest work item.
    Worked {
        id: MemberId,
        boot: u64,
    },
    Flushed {
        id: MemberId,
        boot: u64,
        flushing: Flushing,
    },
    SnapshotBuilt {
        id: MemberId,
        boot: u64,
    },
    SnapshotSent {
        id: MemberId,
        boot: u64,
        to: MemberId,
        installed: bool,
    },
    LogRead {
        id: MemberId,
        boot: u64,
        range: LogRange,
        /// The entries that were read; `None` = they are read when this event fires.
        read: Option<Result<Vec<Entry>, LogReadError>>,
    },
    Unreachable {
        id: MemberId,
        to: MemberId,
    },
    /// The member finds that a peer's address refuses connections.
    PeerDown {
        id: MemberId,
        peer: MemberId,
    },
    /// Proposals that could not be forwarded.
    GivenBack {
        id: MemberId,
        boot: u64,
        proposals: Vec<Proposal>,
    },
    /// A connection was closed.
    HungUp {
        from: Caller,
        to: MemberId,
        line: u64,
    },
    Start {
        id: MemberId,
    },
    /// The member may crash shortly after a sync. The seed decides what happens to its last log group.
    Die {
        id: MemberId,
        boot: u64,
        seed: u64,
    },
    Gone {
        id: MemberId,
    },
    /// A peer knows this member by a different disk id.
    OtherDisk {
        id: MemberId,
        boot: u64,
        by: MemberId,
    },
    /// A peer claims that this member was removed.
    RemovalReported {
        id: MemberId,
        boot: u64,
        by: MemberId,
    },
    /// All data directories are copied, for the aftermath phase.
    CopyAll,
    /// Tries to use a copy of the member's data directory. `looks` attempts remain.
    UseCopy {
        id: MemberId,
        copy: Box<Directory>,
        way: Use,
        looks: u8,
    },
    /// The copy that runs concurrently with its original is stopped.
    StopCopy {
        id: MemberId,
        boot: u64,
    },
    /// Removes members that lost their disk, after the faults.
    RemoveLost,
    /// The member is started at another address.
    Move {
        id: MemberId,
    },
    /// Checks whether the configuration has the new address of the member that moved.
    LookForMoved,
    Client {
        client: u64,
    },
    /// The member serves its watch streams.
    Streams {
        id: MemberId,
        boot: u64,
    },
    /// A watching client takes its next step.
    Observe {
        number: usize,
    },
    /// Most of what was committed by now must be delivered at the end.
    Settle,
    Response {
        operation: u64,
        response: Response,
    },
    Timeout {
        operation: u64,
    },
    /// The member notices that this command's client has disconnected.
    Withdraw {
        command: CommandId,
    },
    Fault(Fault),
    /// Ends the partition or network degradation with this number.
    Heal {
        number: u64,
    },
    /// The disk has free space again.
    DiskBack {
        id: MemberId,
    },
    Administer,
    Calm,
    Repair,
    /// Transfers leadership to the newest voter, after the faults.
    YoungestLeads,
    Join,
    /// The faults ended long enough ago that no member may campaign any more.
    Settled,
}

impl What {
    /// The machine that an event is for, and the boot that it was meant for.
    pub fn target(&self) -> Option<(MemberId, Option<u64>)> {
        match self {
            What::Tick { id, boot }
            | What::Synced { id, boot }
            | What::Worked { id, boot }
            | What::Flushed { id, boot, .. }
            | What::SnapshotBuilt { id, boot }
            | What::LogRead { id, boot, .. }
            | What::Streams { id, boot }
            | What::Die { id, boot, .. }
            | What::OtherDisk { id, boot, .. }
            | What::RemovalReported { id, boot, .. }
            | What::StopCopy { id, boot }
            | What::GivenBack { id, boot, .. }
            | What::SnapshotSent { id, boot, .. } => Some((*id, Some(*boot))),
            What::Withdraw { command } => Some((command.member, Some(command.boot))),
            What::Deliver { to, .. } | What::HungUp { to, .. } => Some((*to, None)),
            What::Start { id }
            | What::Move { id }
            | What::DiskBack { id }
            | What::Unreachable { id, .. }
            | What::PeerDown { id, .. } => Some((*id, None)),
            _ => None,
        }
    }
}
