//! A member with a full disk (`quorate_core::full_disk`). It asks its peers whether they can continue without it.
//! It raises NOSPACE only if no majority has free space, and disarms the alarm when there is space again. Otherwise it
//! stays silent while it cannot store anything, and the others leave it behind.

use std::collections::BTreeSet;

use quorate_api::etcdserverpb::AlarmType;
use quorate_core::alarms;
use quorate_core::command::Request;
use quorate_core::full_disk::{self, DISARM_RETRY, OwnAlarm, POLL_INTERVAL};
use quorate_core::log::MemberId;
use quorate_core::membership::{DiskSpaceReport, PeerSpacePoll, ResponderState};
use quorate_core::node::Event;
use quorate_core::replica::Role;

use crate::cluster::Cluster;
use crate::host::{Host, Process};
use crate::leases::propose;
use crate::network::Packet;
use crate::options::Bug;
use crate::plan::Kind;
use crate::world::quota_cut_bytes;

/// How long after its proposal the alarm may still take effect.
const MAY_COME_MICROS: u64 = 9_000_000;
/// Without other faults, a member that has had free space for this long has reported it to every peer that asked.
const REPORTED_MICROS: u64 = 6_000_000;

/// The full-disk state of a process. Reset whenever its disk has free space again.
#[derive(Debug, Default)]
pub struct FullDisk {
    others: PeerSpacePoll,
    asked_ms: Option<u64>,
    left_behind: bool,
    may_lead: bool,
    pub is_stuck: bool,
    pub rejects_growth: bool,
}

impl Host {
    fn own_alarm(&self, now: u64) -> Option<OwnAlarm> {
        let Process { disk, machine, .. } = self.process.as_deref()?;
        Some(OwnAlarm {
            is_stuck: disk.is_stuck,
            is_applied: machine.alarms().lacks_space(self.id),
            is_reported: disk.others.know_alarm(),
            is_in_flight: self.alarmed.is_some_and(|at| now < at + MAY_COME_MICROS),
        })
    }

    /// Whether the database rejects writes until the disk has free space.
    pub fn database_is_full(&self) -> bool {
        self.takes_nothing && self.log.lock().is_full()
    }
}

impl Cluster {
    /// Checks for a full disk. Called on every tick.
    pub(crate) fn watch_disk(&mut self, host: &mut Host) {
        if !self.falls_behind {
            return;
        }
        if !host.log.lock().is_full() {
            return self.disarm_alarm(host);
        }
        let database_is_full = host.database_is_full();
        let Some(process) = &mut host.process else { return };
        let now_ms = process.lessor.now_ms(self.now);
        let is_due = process.disk.asked_ms.is_none_or(|at| now_ms >= at + POLL_INTERVAL.as_millis() as u64);
        let status = process.node.status();
        let may_poll = full_disk::may_poll(&status);
        if !may_poll {
            (process.disk.others, process.disk.asked_ms) = (PeerSpacePoll::default(), None);
        } else if is_due {
            let voters: Vec<MemberId> = process.lines.known.voter_ids().collect();
            process.disk.asked_ms = Some(now_ms);
            process.disk.others.asked(voters.iter().copied());
            let (id, boot) = (host.id, host.boot);
            for to in voters.into_iter().filter(|to| *to != id) {
                self.post(host, to, Packet::AskFreeSpace { boot });
            }
        }
        let Some(process) = &mut host.process else { return };
        let others_continue = match self.options.bug {
            Some(Bug::AlarmAlone) => Some(false),
            _ => process.disk.others.go_on(&process.lines.known, host.id),
        };
        let log_waits = !process.jobs.is_empty() && process.syncing.is_none();
        let is_stuck = full_disk::is_stuck(log_waits, database_is_full && process.held.is_some(), &status);
        process.disk.is_stuck = is_stuck;
        process.disk.rejects_growth = full_disk::rejects_growth(is_stuck, database_is_full, others_continue);
        let needs_alarm = others_continue.filter(|_| may_poll).map(|others_continue| !others_continue);
        let may_lead = full_disk::may_lead(process.disk.may_lead, is_stuck, needs_alarm);
        if std::mem::replace(&mut process.disk.may_lead, may_lead) != may_lead {
            process.events.push(Event::MayLead { may_lead });
        }
        let left_behind = full_disk::is_left_behind(process.disk.left_behind, is_stuck, others_continue);
        if std::mem::replace(&mut process.disk.left_behind, left_behind) != left_behind {
            process.events.push(Event::LeftBehind { left_behind });
            if left_behind {
                self.world.counts.add("members left behind by a full disk");
                self.mark(host.id, "is left behind until its disk has room", [0, 0, 0]);
            }
        }
        match needs_alarm {
            Some(true) => self.alarm_for_disk(host),
            Some(false) => self.disarm_alarm(host),
            None => {}
        }
    }

    fn alarm_for_disk(&mut self, host: &mut Host) {
        let Some(process) = &host.process else { return };
        if !host.own_alarm(self.now).is_some_and(OwnAlarm::should_raise) {
            return;
        }
        if self.others_reported_free_space(host, process) {
            self.world.violate(format!("member {} raises NOSPACE for its disk, and the others go on", host.id));
        }
        host.alarmed = Some(self.now);
        self.world.counts.add("alarms for full disks");
        self.propose_no_space(host);
    }

    /// Whether a majority without this member has had free space for a while. Always false in runs with other kinds of
    /// faults.
    fn others_reported_free_space(&self, host: &Host, process: &Process) -> bool {
        let has_reported = |id: &MemberId| {
            let other = self.hosts.get(id).filter(|other| other.process.is_some() && !other.log.lock().is_full());
            other.is_some_and(|other| self.now >= other.has_free_space_since + REPORTED_MICROS)
        };
        let membership = &process.lines.known;
        let silent: BTreeSet<MemberId> =
            membership.voter_ids().filter(|id| *id == host.id || !has_reported(id)).collect();
        let is_harmless = |kind: &Kind| matches!(kind, Kind::FullDisk | Kind::HandOver);
        self.options.kinds.iter().all(is_harmless) && membership.can_do_without(&silent)
    }

    /// Disarms this member's alarm, unless the quota would raise it again immediately.
    fn disarm_alarm(&mut self, host: &mut Host) {
        let Some(alarm) = host.alarmed.and_then(|_| host.own_alarm(self.now)) else { return };
        let Some(process) = &mut host.process else { return };
        if !process.readiness.is_open() {
            return;
        }
        let now_ms = process.lessor.now_ms(self.now);
        let quota = self.world.quota_bytes.map(|quota| quota - quota_cut_bytes(host.id));
        if !alarm.should_disarm(process.machine.size_in_use_bytes(), quota) {
            host.alarmed = None;
        } else if process.asked_back_ms.is_none_or(|at| now_ms >= at + DISARM_RETRY.as_millis() as u64) {
            process.asked_back_ms = Some(now_ms);
            propose(process, host.id, Request::Alarm(alarms::request(AlarmType::Nospace, host.id, false)));
        }
    }

    /// Responds to a query from a member whose disk is full.
    pub(crate) fn report_free_space(&mut self, host: &mut Host, to: MemberId, boot: u64) {
        let is_full = host.log.lock().is_full();
        let Some(process) = &mut host.process else { return };
        let (now_ms, leads) = (process.lessor.now_ms(self.now), process.node.status().role == Role::Leader);
        let hears = leads.then(|| process.node.hears());
        let alarm_raised = process.machine.alarms().lacks_space(to);
        let membership = &process.lines.known;
        let this = ResponderState { is_full, is_fenced: false, alarm_raised, membership, hears: hears.as_ref() };
        let report = process.space_responder.answer(now_ms, to, this);
        self.post(host, to, Packet::FreeSpace { boot, report });
    }

    /// Receives a response to such a query.
    pub(crate) fn receive_free_space(&mut self, host: &mut Host, from: MemberId, report: DiskSpaceReport) {
        let Some(process) = &mut host.process else { return };
        process.disk.others.answered(from, report);
    }
}
