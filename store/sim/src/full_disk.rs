//! A member with a full disk (`quorate_core::full_disk`). It asks its peers whether they can continue without it.
//! It raises NOSPACE only if no majority has free space, and disarms the alarm when there is space again. Otherwise it
//! stays silent while it cannot store anything, and the others leave it behind.

use std::collections::BTreeSet;

use quorate_api::etcdserverpb::AlarmType;
use quorate_core::alarms;
use quorate_core::command::Request;
use quorate_core::full_disk::{self, DISARM_RETRY, OwnAlarm, POLL_INTERVAL};
use quorate_core::log::MemberId;
use quorate_core::membership::{PeerSpacePoll, ResponderState};
use quorate_core::node::Event;
use quorate_core::replica::Role;

use crate::cluster::Cluster;
use crate::data_dir::DataDir;
use crate::env::Env;
use crate::host::Process;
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
    pub others: PeerSpacePoll,
    asked_ms: Option<u64>,
    left_behind: bool,
    may_lead: bool,
    pub is_stuck: bool,
    pub rejects_growth: bool,
}

impl DataDir {
    /// Whether the database rejects writes until the disk has free space.
    pub fn database_is_full(&self) -> bool {
        self.takes_nothing && self.log.lock().is_full()
    }
}

impl Process {
    fn own_alarm(&self, dir: &DataDir, now: u64) -> OwnAlarm {
        OwnAlarm {
            is_stuck: self.disk.is_stuck,
            is_applied: self.machine.alarms().lacks_space(self.id),
            is_reported: self.disk.others.know_alarm(),
            is_in_flight: dir.alarmed.is_some_and(|at| now < at + MAY_COME_MICROS),
        }
    }

    /// Checks for a full disk. Called on every tick.
    pub(crate) fn watch_disk(&mut self, cluster: &mut Cluster, dir: &mut DataDir) {
        if !cluster.env.falls_behind {
            return;
        }
        if !dir.log.lock().is_full() {
            return self.disarm_alarm(&cluster.env, dir);
        }
        let database_is_full = dir.database_is_full();
        let now_ms = self.lessor.now_ms(cluster.env.now);
        let is_due = self.disk.asked_ms.is_none_or(|at| now_ms >= at + POLL_INTERVAL.as_millis() as u64);
        let status = self.node.status();
        let may_poll = full_disk::may_poll(&status);
        if !may_poll {
            (self.disk.others, self.disk.asked_ms) = (PeerSpacePoll::default(), None);
        } else if is_due {
            let voters: Vec<MemberId> = self.lines.known.voter_ids().collect();
            self.disk.asked_ms = Some(now_ms);
            self.disk.others.asked(voters.iter().copied());
            let (id, boot) = (self.id, self.boot);
            for to in voters.into_iter().filter(|to| *to != id) {
                self.lines.post(cluster, to, Packet::AskFreeSpace { boot });
            }
        }
        let others_continue = match cluster.env.options.bug {
            Some(Bug::AlarmAlone) => Some(false),
            _ => self.disk.others.go_on(&self.lines.known, self.id),
        };
        let log_waits = !self.jobs.is_empty() && self.syncing.is_none();
        let is_stuck = full_disk::is_stuck(log_waits, database_is_full && self.held.is_some(), &status);
        self.disk.is_stuck = is_stuck;
        self.disk.rejects_growth = full_disk::rejects_growth(is_stuck, database_is_full, others_continue);
        let needs_alarm = others_continue.filter(|_| may_poll).map(|others_continue| !others_continue);
        let may_lead = full_disk::may_lead(self.disk.may_lead, is_stuck, needs_alarm);
        if std::mem::replace(&mut self.disk.may_lead, may_lead) != may_lead {
            self.events.push(Event::MayLead { may_lead });
        }
        let left_behind = full_disk::is_left_behind(self.disk.left_behind, is_stuck, others_continue);
        if std::mem::replace(&mut self.disk.left_behind, left_behind) != left_behind {
            self.events.push(Event::LeftBehind { left_behind });
            if left_behind {
                cluster.env.count("members left behind by a full disk");
                cluster.env.mark(self.id, "is left behind until its disk has room", [0, 0, 0]);
            }
        }
        match needs_alarm {
            Some(true) => self.alarm_for_disk(cluster, dir),
            Some(false) => self.disarm_alarm(&cluster.env, dir),
            None => {}
        }
    }

    fn alarm_for_disk(&mut self, cluster: &mut Cluster, dir: &mut DataDir) {
        if !self.own_alarm(dir, cluster.env.now).should_raise() {
            return;
        }
        if self.others_reported_free_space(cluster) {
            cluster.env.violate(format!("member {} raises NOSPACE for its disk, and the others continue", self.id));
        }
        dir.alarmed = Some(cluster.env.now);
        cluster.env.count("alarms for full disks");
        self.propose_no_space(&mut cluster.env);
    }

    /// Whether a majority without this member has had free space for a while. Always false in runs with other kinds of
    /// faults.
    fn others_reported_free_space(&self, cluster: &Cluster) -> bool {
        let has_reported = |id: &MemberId| {
            let other =
                cluster.hosts.get(id).filter(|other| other.process.is_some() && !other.dir.log.lock().is_full());
            other.is_some_and(|other| cluster.env.now >= other.dir.has_free_space_since + REPORTED_MICROS)
        };
        let membership = &self.lines.known;
        let silent: BTreeSet<MemberId> =
            membership.voter_ids().filter(|id| *id == self.id || !has_reported(id)).collect();
        let is_harmless = |kind: &Kind| matches!(kind, Kind::FullDisk | Kind::HandOver);
        cluster.env.options.kinds.iter().all(is_harmless) && membership.can_do_without(&silent)
    }

    /// Disarms this member's alarm, unless the quota would raise it again immediately.
    fn disarm_alarm(&mut self, env: &Env, dir: &mut DataDir) {
        let Some(alarm) = dir.alarmed.map(|_| self.own_alarm(dir, env.now)) else { return };
        if !self.readiness.is_open() {
            return;
        }
        let now_ms = self.lessor.now_ms(env.now);
        let quota = env.world.quota_bytes.map(|quota| quota - quota_cut_bytes(self.id));
        if !alarm.should_disarm(self.machine.size_in_use_bytes(), quota) {
            dir.alarmed = None;
        } else if self.asked_back_ms.is_none_or(|at| now_ms >= at + DISARM_RETRY.as_millis() as u64) {
            self.asked_back_ms = Some(now_ms);
            propose(self, Request::Alarm(alarms::request(AlarmType::Nospace, self.id, false)));
        }
    }

    /// Responds to a query from a member whose disk is full.
    pub(crate) fn report_free_space(&mut self, cluster: &mut Cluster, dir: &DataDir, to: MemberId, boot: u64) {
        let is_full = dir.log.lock().is_full();
        let (now_ms, leads) = (self.lessor.now_ms(cluster.env.now), self.node.status().role == Role::Leader);
        let hears = leads.then(|| self.node.hears());
        let alarm_raised = self.machine.alarms().lacks_space(to);
        let membership = &self.lines.known;
        let this = ResponderState { is_full, is_fenced: false, alarm_raised, membership, hears: hears.as_ref() };
        let report = self.space_responder.answer(now_ms, to, this);
        self.lines.post(cluster, to, Packet::FreeSpace { boot, report });
    }
}
