//! Corruption handling of a member: it scrubs its rows, reports corruption, compares the members' hashes when it leads,
//! and is rebuilt. The decisions are made by `quorate_core::integrity`.

use std::collections::BTreeMap;

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_core::command::Request;
use quorate_core::integrity::{
    Comparison, CorruptionReport, Leader, Point, Quarantine, Rebuild, RepairInputs, Report, SnapshotSource, Step,
    corrupt,
};
use quorate_core::log::MemberId;
use quorate_core::membership::Succession;
use quorate_core::memory::DAMAGE;
use quorate_core::mvcc::{Revision, ScrubLimits, scrub};
use quorate_core::node::Event;
use quorate_core::replica::{DatabaseState, Role};

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::host::{Host, Process};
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
    /// It runs on an empty placeholder.
    pub without_database: bool,
    pub source: Option<SnapshotSource>,
    comparison: Comparison,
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

impl Integrity {
    pub(crate) fn new(without_database: bool, source: Option<SnapshotSource>) -> Integrity {
        Integrity { is_corrupt: without_database, without_database, source, ..Integrity::default() }
    }

    /// Receives a response to a hash request.
    pub(crate) fn take_hashes(&mut self, from: MemberId, asked_ms: u64, report: Report) {
        let round = self.round.as_mut().filter(|round| round.asked_ms == asked_ms);
        if let Some(reports) = round.and_then(|round| round.reports.as_mut()) {
            reports.insert(from, report);
        }
    }
}

impl Process {
    pub fn quarantine(&self) -> Quarantine {
        Quarantine::of(self.id, self.integrity.is_corrupt || self.is_incomplete(), self.machine.alarms())
    }

    /// Whether it serves no data.
    pub fn is_quarantined(&self) -> bool {
        self.quarantine().is_active
    }

    /// Whether this member rejects requests that depend on its data.
    pub(crate) fn rejects_requests(&self, env: &Env) -> bool {
        self.is_quarantined() && !env.has(Bug::ServeWrong)
    }

    /// Runs the integrity tasks. Called on every tick.
    pub(crate) fn look_after(&mut self, cluster: &mut Cluster, chance: &mut Chance) {
        self.see_truth(cluster);
        self.check_scrub(&mut cluster.env);
        if self.rejects_requests(&cluster.env) {
            self.end_streams(cluster);
        }
        self.raise_own_alarm(&mut cluster.env);
        self.rebuild_step(&mut cluster.env, chance);
        self.compare_members(cluster);
        self.scrub_step(cluster);
    }

    /// Records that a read found corruption. The member stops serving its data.
    pub(crate) fn report_corruption(&mut self, cluster: &mut Cluster, why: &str) {
        let id = self.id;
        if !taint::is_diverged(&self.live) && !self.live.is_damaged() {
            return cluster.env.violate(format!("member {id} reports damage, and its data are right: {why}"));
        }
        if !std::mem::replace(&mut self.integrity.is_corrupt, true) {
            cluster.env.count("integrity: damage found by its member");
            cluster.env.mark(id, "finds that its data are damaged", [0, 0, 0]);
        }
        if self.rejects_requests(&cluster.env) {
            self.end_streams(cluster);
        }
    }

    fn raise_own_alarm(&mut self, env: &mut Env) {
        let id = self.id;
        let now_ms = self.lessor.now_ms(env.now);
        let raised = self.machine.alarms().is_corrupt(id);
        let needs_alarm = self.integrity.is_corrupt && !self.repairs_itself(env);
        if self.integrity.own_alarm.is_due(now_ms, needs_alarm, raised) {
            propose(self, Request::Alarm(corrupt(id, true)));
            env.world.accused(id);
        }
    }

    /// Advances a rebuild. Also plays the administrator who requests the rebuild of a corrupt
    /// member.
    fn rebuild_step(&mut self, env: &mut Env, chance: &mut Chance) {
        let (id, is_allowed) = (self.id, self.repairs_itself(env));
        let now_ms = self.lessor.now_ms(env.now);
        let alarms = self.machine.alarms();
        let (leader, raised) = (Leader::of(&self.node.status(), alarms), alarms.is_corrupt(id));
        let integrity = &mut self.integrity;
        let is_blocked = !is_allowed || !leader.is_trusted(alarms);
        if (raised || (integrity.is_corrupt && is_blocked))
            && integrity.rebuild.is_idle()
            && chance.percent(REBUILD_PERCENT)
        {
            integrity.rebuild.ask();
        }
        let rebuild = integrity.rebuild.step(now_ms, leader, integrity.is_corrupt, raised);
        let (corruption_detected, feature_level) = (integrity.is_corrupt, self.machine.feature_level());
        let database =
            RepairInputs { corruption_detected, is_allowed, rebuild, feature_level, leader, alarms }.database_state();
        self.events.push(Event::Database(database));
        match rebuild {
            Some(Step::AskForSnapshot) if database == DatabaseState::AwaitingSnapshot => {}
            Some(Step::AskForSnapshot) => self.events.push(Event::RequestSnapshot),
            Some(Step::HandOver) => {
                let (progress, membership) = (&self.node.progress(), self.machine.membership());
                let (is_connected, preferred) = (&|id| self.lines.is_connected(id), &self.node.assessment().successors);
                if let Some(to) =
                    (Succession { this: id, progress, membership, alarms, is_connected, preferred }).for_rebuild()
                {
                    env.count("integrity: leaders with wrong data that handed over");
                    self.events.push(Event::Transfer { to });
                }
            }
            Some(Step::TakeAlarmBack) => propose(self, Request::Alarm(corrupt(id, false))),
            None => {}
        }
    }

    /// The leader requests all members' hashes, and after a delay compares the reports that arrived.
    fn compare_members(&mut self, cluster: &mut Cluster) {
        let id = self.id;
        if self.node.status().role != Role::Leader || cluster.env.has(Bug::SkipCompare) {
            self.integrity.round = None;
            return;
        }
        let now_ms = self.lessor.now_ms(cluster.env.now);
        let mut begins = true;
        if let Some(round) = &mut self.integrity.round {
            begins = now_ms >= round.asked_ms + ROUND_MS;
            if now_ms >= round.asked_ms + RESPONSE_TIMEOUT_MS
                && let Some(mut reports) = round.reports.take()
            {
                reports.insert(id, self.hashes());
                self.judge_reports(cluster, reports);
            }
        }
        if begins {
            self.ask_for_hashes(cluster, now_ms);
        }
    }

    fn ask_for_hashes(&mut self, cluster: &mut Cluster, asked_ms: u64) {
        self.integrity.round = Some(Round { asked_ms, reports: Some(BTreeMap::new()) });
        let members: Vec<MemberId> = self.machine.membership().members().map(|member| member.id).collect();
        let (id, boot) = (self.id, self.boot);
        for to in members.into_iter().filter(|to| *to != id) {
            self.lines.post(cluster, to, Packet::AskHashes { boot, asked_ms });
        }
    }

    fn hashes(&self) -> Report {
        match self.integrity.is_corrupt {
            true => Report::default(),
            false => Report { source: self.integrity.source, ..self.machine.hashes() },
        }
    }

    pub(crate) fn outvoted(&mut self, cluster: &mut Cluster, point: Point) {
        if self.hashes().is_subject_of(point) {
            self.report_corruption(cluster, "a majority has outvoted it");
        }
    }

    fn judge_reports(&mut self, cluster: &mut Cluster, reports: BTreeMap<MemberId, Report>) {
        let machine = &self.machine;
        let judgement =
            self.integrity.comparison.judge(reports, machine.alarms(), machine.membership(), machine.feature_level());
        for (id, point) in judgement.outvoted {
            cluster.env.world.accused(id);
            if id == self.id {
                self.outvoted(cluster, point)
            } else {
                self.lines.post(cluster, id, Packet::Outvoted(point))
            }
        }
        let env = &mut cluster.env;
        env.count("integrity: members compared");
        for alarm in judgement.alarms {
            if alarm.action() == AlarmAction::Activate {
                env.world.accused(alarm.member_id);
                env.mark(self.id, "finds that the data of {} differ (0: of somebody)", [alarm.member_id, 0, 0]);
            }
            propose(self, Request::Alarm(alarm));
        }
    }

    /// Responds to a hash request.
    pub(crate) fn report_hashes(&mut self, cluster: &mut Cluster, to: MemberId, boot: u64, asked_ms: u64) {
        self.see_truth(cluster);
        let report = self.hashes();
        self.lines.post(cluster, to, Packet::Hashes { boot, asked_ms, report });
    }

    /// Scrubs some rows. Half of the clusters do not scrub, so that the hash comparison alone must find a divergence.
    fn scrub_step(&mut self, cluster: &mut Cluster) {
        if self.is_quarantined() || self.halted || !cluster.env.scrubs || cluster.env.has(Bug::SkipScrub) {
            return;
        }
        match scrub(&self.live, self.integrity.scrub_from, SCRUB) {
            Ok(step) => {
                self.integrity.scrub_from = step.next.unwrap_or_default();
                if step.next.is_none() && step.versions > 0 {
                    cluster.env.count("integrity: rows reread to their end");
                }
            }
            Err(error) if error.is_corruption(|reason| reason.contains(DAMAGE)) => {
                cluster.env.count("integrity: damage found by the scrub");
                self.report_corruption(cluster, &error.to_string());
            }
            Err(error) => cluster.env.violate(format!("member {} cannot scrub: {error}", self.id)),
        }
    }
}

impl Host {
    /// A read of the member's rows failed.
    pub(crate) fn cannot_read(&mut self, cluster: &mut Cluster, why: &str) {
        if !why.contains(DAMAGE) || self.chance.percent(GIVEN_UP_PERCENT) {
            return self.fail(cluster, why);
        }
        cluster.env.count("damaged rows met");
        self.process.iter_mut().for_each(|process| process.report_corruption(cluster, why));
    }
}
