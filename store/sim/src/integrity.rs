//! Corruption handling of a member: it scrubs its rows, reports corruption, compares the members' hashes when it leads,
//! and is rebuilt. Mirrors the server's `scrub`, `integrity`, `state/store/corruption` and `raft/driver/rebuild`. The decisions are
//! made by `quorate_core::integrity`.

use std::collections::BTreeMap;

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_core::command::Request;
use quorate_core::integrity::{CorruptionReport, Leader, Quarantine, Rebuild, Report, Step, corrupt, judge};
use quorate_core::log::MemberId;
use quorate_core::membership::Succession;
use quorate_core::memory::DAMAGE;
use quorate_core::mvcc::{Revision, ScrubLimits, scrub};
use quorate_core::node::Event;
use quorate_core::replica::Role;

use crate::cluster::Cluster;
use crate::host::Host;
use crate::leases::propose;
use crate::network::Packet;
use crate::options::Bug;
use crate::taint;

/// The hash is recorded at every multiple of this many revisions. It is small because histories are short.
pub const HASHED_EVERY: i64 = 16;
/// Limits of a scrub step. One step runs per tick.
pub const SCRUB: ScrubLimits = ScrubLimits { versions: 12, bytes: usize::MAX };
/// How long the leader waits for the members' hashes, and the interval between two hash requests.
const RESPONSE_TIMEOUT_MS: u64 = 400;
const ROUND_MS: u64 = 1_000;
/// Probability per tick that an administrator requests the rebuild of a member that is known to be corrupt.
const REBUILD_PERCENT: u64 = 20;
/// Share of members that are abandoned instead, and not restarted, when a client's read reveals corruption.
const GIVEN_UP_PERCENT: u64 = 20;

/// The corruption handling state of one process.
#[derive(Debug, Default)]
pub struct Integrity {
    /// It found corruption that is not repaired yet.
    pub is_corrupt: bool,
    pub rebuild: Rebuild,
    /// Where the scrub resumes.
    pub scrub_from: Revision,
    /// Consecutive ticks in which the scrub has not found corruption that it is able to find.
    pub missed_ticks: usize,
    own_alarm: CorruptionReport,
    round: Option<Round>,
}

/// A hash comparison that the leader has started.
#[derive(Debug)]
struct Round {
    asked_ms: u64,
    /// The reports received so far; `None` once they are compared.
    reports: Option<BTreeMap<MemberId, Report>>,
}

impl Host {
    fn quarantine(&self) -> Option<Quarantine> {
        let process = self.process.as_deref()?;
        Some(Quarantine::of(self.id, process.integrity.is_corrupt, process.machine.alarms()))
    }

    /// Whether this member's data is known to be corrupt.
    pub fn is_known_corrupt(&self) -> bool {
        self.quarantine().is_some_and(|quarantine| quarantine.is_corrupt)
    }

    /// Whether it serves no data.
    pub fn is_quarantined(&self) -> bool {
        self.quarantine().is_some_and(|quarantine| quarantine.is_active)
    }
}

impl Cluster {
    /// Whether this member rejects requests that depend on its data.
    pub(crate) fn rejects_requests(&self, host: &Host) -> bool {
        host.is_quarantined() && self.options.bug != Some(Bug::ServeWrong)
    }

    /// Runs the integrity tasks. Called on every tick.
    pub(crate) fn look_after(&mut self, host: &mut Host) {
        self.see_truth(host);
        self.check_scrub(host);
        if self.rejects_requests(host) {
            self.end_streams(host);
        }
        self.raise_own_alarm(host);
        self.rebuild_step(host);
        self.compare_members(host);
        self.scrub_step(host);
    }

    /// A read of the member's rows failed.
    pub(crate) fn cannot_read(&mut self, host: &mut Host, why: &str) {
        if !why.contains(DAMAGE) || host.chance.percent(GIVEN_UP_PERCENT) {
            return self.fail(host, why);
        }
        self.world.counts.add("damaged rows met");
        self.report_corruption(host, why);
    }

    /// Records that a read found corruption. The member stops serving its data.
    pub(crate) fn report_corruption(&mut self, host: &mut Host, why: &str) {
        let id = host.id;
        let Some(process) = &mut host.process else { return };
        if !taint::is_diverged(&process.live) && !process.live.is_damaged() {
            return self.world.violate(format!("member {id} reports damage, and its data are right: {why}"));
        }
        if !std::mem::replace(&mut process.integrity.is_corrupt, true) {
            self.world.counts.add("integrity: damage found by its member");
            self.mark(id, "finds that its data are damaged", [0, 0, 0]);
        }
        if self.rejects_requests(host) {
            self.end_streams(host);
        }
    }

    fn raise_own_alarm(&mut self, host: &mut Host) {
        let id = host.id;
        let Some(process) = &mut host.process else { return };
        let now_ms = process.lessor.now_ms(self.now);
        let raised = process.machine.alarms().is_corrupt(id);
        let integrity = &mut process.integrity;
        if integrity.own_alarm.is_due(now_ms, integrity.is_corrupt, raised) {
            propose(process, id, Request::Alarm(corrupt(id, true)));
            self.world.accused(id);
        }
    }

    /// Advances a rebuild like the server's driver. Also plays the administrator who requests the rebuild of a corrupt
    /// member.
    fn rebuild_step(&mut self, host: &mut Host) {
        let (id, is_known_corrupt) = (host.id, host.is_known_corrupt());
        let Some(process) = &mut host.process else { return };
        let now_ms = process.lessor.now_ms(self.now);
        let alarms = process.machine.alarms();
        let (leader, raised) = (Leader::of(&process.node.status(), alarms), alarms.is_corrupt(id));
        let integrity = &mut process.integrity;
        if is_known_corrupt && integrity.rebuild.is_idle() && host.chance.percent(REBUILD_PERCENT) {
            integrity.rebuild.ask();
        }
        match integrity.rebuild.step(now_ms, leader, integrity.is_corrupt, raised) {
            Some(Step::AskForSnapshot) => process.events.push(Event::RequestSnapshot),
            Some(Step::HandOver) => {
                let (progress, membership) = (&process.node.progress(), process.machine.membership());
                let is_connected = &|id| process.lines.is_connected(id);
                if let Some(to) = (Succession { this: id, progress, membership, alarms, is_connected }).for_rebuild() {
                    self.world.counts.add("integrity: leaders with wrong data that handed over");
                    process.events.push(Event::Transfer { to });
                }
            }
            Some(Step::TakeAlarmBack) => propose(process, id, Request::Alarm(corrupt(id, false))),
            None => {}
        }
    }

    /// The leader requests all members' hashes, and after a delay compares the reports that arrived.
    fn compare_members(&mut self, host: &mut Host) {
        let id = host.id;
        let Some(process) = &mut host.process else { return };
        if process.node.status().role != Role::Leader || self.options.bug == Some(Bug::SkipCompare) {
            process.integrity.round = None;
            return;
        }
        let now_ms = process.lessor.now_ms(self.now);
        let mut begins = true;
        if let Some(round) = &mut process.integrity.round {
            begins = now_ms >= round.asked_ms + ROUND_MS;
            if now_ms >= round.asked_ms + RESPONSE_TIMEOUT_MS
                && let Some(mut reports) = round.reports.take()
            {
                reports.insert(id, process.machine.integrity().report());
                self.judge_reports(host, reports);
            }
        }
        if begins {
            self.ask_for_hashes(host, now_ms);
        }
    }

    fn ask_for_hashes(&mut self, host: &mut Host, asked_ms: u64) {
        let Some(process) = &mut host.process else { return };
        process.integrity.round = Some(Round { asked_ms, reports: Some(BTreeMap::new()) });
        let members: Vec<MemberId> = process.machine.membership().members().map(|member| member.id).collect();
        let (id, boot) = (host.id, host.boot);
        for to in members.into_iter().filter(|to| *to != id) {
            self.post(host, to, Packet::AskHashes { boot, asked_ms });
        }
    }

    fn judge_reports(&mut self, host: &mut Host, reports: BTreeMap<MemberId, Report>) {
        let Some(process) = &mut host.process else { return };
        self.world.counts.add("integrity: members compared");
        let (_, proposed) = judge(reports, process.machine.alarms(), process.machine.membership());
        for alarm in proposed {
            if alarm.action() == AlarmAction::Activate {
                self.world.accused(alarm.member_id);
                self.mark(host.id, "finds that the data of {} differ (0: of somebody)", [alarm.member_id, 0, 0]);
            }
            let Some(process) = &mut host.process else { return };
            propose(process, host.id, Request::Alarm(alarm));
        }
    }

    /// Responds to a hash request.
    pub(crate) fn report_hashes(&mut self, host: &mut Host, to: MemberId, boot: u64, asked_ms: u64) {
        self.see_truth(host);
        let Some(process) = &host.process else { return };
        let report = process.machine.integrity().report();
        self.post(host, to, Packet::Hashes { boot, asked_ms, report });
    }

    /// Receives a response to a hash request.
    pub(crate) fn take_hashes(&mut self, host: &mut Host, from: MemberId, asked_ms: u64, report: Report) {
        let round = host.process.as_mut().and_then(|process| process.integrity.round.as_mut());
        let round = round.filter(|round| round.asked_ms == asked_ms);
        if let Some(reports) = round.and_then(|round| round.reports.as_mut()) {
            reports.insert(from, report);
        }
    }

    /// Scrubs some rows. Half of the clusters do not scrub, so that the hash comparison alone must find a divergence.
    fn scrub_step(&mut self, host: &mut Host) {
        let quarantined = host.is_quarantined();
        let Some(process) = &mut host.process else { return };
        if quarantined || process.halted || !self.scrubs || self.options.bug == Some(Bug::SkipScrub) {
            return;
        }
        match scrub(&process.live, process.integrity.scrub_from, SCRUB) {
            Ok(step) => {
                process.integrity.scrub_from = step.next.unwrap_or_default();
                if step.next.is_none() && step.versions > 0 {
                    self.world.counts.add("integrity: rows reread to their end");
                }
            }
            Err(error) if error.is_corruption(|reason| reason.contains(DAMAGE)) => {
                self.world.counts.add("integrity: damage found by the scrub");
                self.report_corruption(host, &error.to_string());
            }
            Err(error) => self.world.violate(format!("member {} cannot scrub: {error}", host.id)),
        }
    }
}
