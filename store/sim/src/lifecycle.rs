//! A member's lifecycle: starting from its disk, halting on corruption, and crashing.

use quorate_core::command::next_boot;
use quorate_core::log::Entry;
use quorate_core::memory::DAMAGE;
use quorate_core::node::Event;

use crate::cluster::Cluster;
use crate::disk::Loss;
use crate::event::What;
use crate::host::{Host, open_machine};
use crate::loss::LastGroupCorruption;
use crate::options::Bug;

/// Interval between two attempts to start with an empty data directory.
const ASK_AGAIN_MICROS: u64 = 500_000;

impl Host {
    pub(crate) fn start(&mut self, cluster: &mut Cluster) {
        if self.process.is_some() || self.removed || self.broken.is_some() {
            return;
        }
        self.dir.log.lock().trust_cache = cluster.env.has(Bug::TrustCache);
        self.dir.log.lock().drop_synced = cluster.env.has(Bug::DropSynced);
        self.keeps_parts = cluster.env.has(Bug::KeepParts);
        if self.dir.log.lock().is_new() {
            match cluster.has_run_before(self) {
                Some(true) => return self.other_disk(cluster, None),
                // A bootstrapping member proceeds without a response. A member that joins by flags retries.
                None if self.dir.lost && !self.bootstraps => {
                    return cluster.env.after(ASK_AGAIN_MICROS, What::Start { id: self.id });
                }
                _ => {}
            }
        }
        let corruption = std::mem::take(&mut self.dir.last_group);
        self.dir.boot = next_boot(self.dir.boot, if cluster.env.has(Bug::CountBoots) { 0 } else { cluster.env.now });
        match self.open(&cluster.env) {
            Ok(found) => {
                self.dir.started_on(&mut cluster.env, corruption);
                self.note_synced(cluster);
                self.dir.has_free_space_since = cluster.env.now;
                if found.taken_back {
                    cluster.env.count("unfinished requests taken back");
                }
                if found.skipped_segments {
                    cluster.env.count("starts without corrupt old segments");
                }
                if found.torn {
                    cluster.env.count("torn log tails dropped");
                }
                cluster.env.mark(
                    self.id,
                    "starts as boot {} (torn tail {}, installation completed {})",
                    [self.dir.boot, u64::from(found.torn), u64::from(found.completed)],
                );
            }
            Err(error) if error.contains(DAMAGE) => {
                self.fail(cluster, &error);
                return cluster.env.after(1_000, What::Start { id: self.id });
            }
            Err(error) if self.dir.log.lock().is_corrupt() => {
                self.dir.rejected_on(&mut cluster.env, corruption, &error);
                if self.begin_log_recovery(cluster) {
                    self.restart_log();
                    return self.start(cluster);
                }
                if !error.contains("rebuild this member") {
                    cluster.env.violate(format!(
                        "member {} refuses its damaged disk without naming the remedy: {error}",
                        self.id
                    ));
                }
                cluster.env.count("damaged logs refused");
                cluster.env.mark(self.id, "does not start on its damaged disk", [0, 0, 0]);
                // It stays down until it is replaced or repaired.
                self.broken = Some(error);
                return;
            }
            Err(error) => return cluster.env.violate(format!("member {} does not start: {error}", self.id)),
        }
        if self.dir.log.lock().is_full() {
            self.enqueue(Event::DiskFull);
        }
        self.turn(cluster);
        cluster.env.after(self.chance.between(1, self.tick_micros), What::Tick { id: self.id, boot: self.dir.boot });
    }

    /// Stops the process on a fatal error, which only a corrupt row may cause. It stays down until it is replaced or
    /// repaired.
    pub(crate) fn fail(&mut self, cluster: &mut Cluster, why: &str) {
        let is_corrupt = self.dir.database.is_damaged() || self.process.as_ref().is_some_and(|p| p.live.is_damaged());
        if !is_corrupt || !why.contains(DAMAGE) {
            return cluster.env.violate(format!("member {} {why}", self.id));
        }
        cluster.env.count("damaged rows met");
        cluster.env.mark(self.id, "meets a damaged row", [0, 0, 0]);
        self.crash(cluster, false);
        match self.dir.repair.policy.database && cluster.hosts.are_intact() {
            true => self.dir.repair.quarantined = true,
            false => self.broken = Some(why.to_owned()),
        }
    }

    /// Handles a corrupt row found while applying committed entries. The member either keeps running without applying
    /// until it is rebuilt, or is abandoned, as it always is when there is no peer to rebuild it from.
    pub(crate) fn halt(&mut self, cluster: &mut Cluster, why: &str, entries: Vec<Entry>) {
        let Some(process) = self.process.as_mut() else { return };
        let alone = process.machine.membership().voters() < 2;
        if !process.live.is_damaged() || !why.contains(DAMAGE) || alone || self.chance.percent(20) {
            return self.fail(cluster, why);
        }
        match open_machine(&process.live) {
            Ok(machine) => process.machine = machine,
            Err(error) => return self.fail(cluster, &error.to_string()),
        }
        process.halted = true;
        process.events.push(Event::CannotApply { entries });
        cluster.env.count("damaged rows met");
        cluster.env.mark(self.id, "meets a damaged row and applies nothing more", [0, 0, 0]);
        process.report_corruption(cluster, why);
    }

    /// Crashes the process. With `power`, unsynced writes are lost, torn or kept in any order.
    pub(crate) fn crash(&mut self, cluster: &mut Cluster, power: bool) {
        let Some(process) = self.process.take() else { return };
        self.crash_in = None;
        self.paused_until = 0;
        if !self.removed {
            cluster.env.count(if power { "power cuts" } else { "processes killed" });
        }
        if !process.unflushed.is_empty() {
            cluster.env.count("unflushed state lost");
        }
        process.flush_some(&mut cluster.env, &mut self.dir, &mut self.chance);
        if self.dir.log.lock().crash(power) == Loss::Some {
            cluster.env.count("unsynced log writes lost");
        }
        if cluster.env.has(Bug::StaleDisk) {
            self.dir.restore();
        }
        if cluster.env.has(Bug::EmptyDisk) && self.chance.percent(20) {
            // The machine comes back as if it had just been admitted.
            self.dir.wipe(cluster.env.seed);
            (self.seeds, self.bootstraps) = (process.machine.membership().clone(), false);
        }
        self.dir.corrupt_last_group(cluster);
        process.lines.close_all(cluster, power);
        cluster.env.mark(self.id, "dies (power {})", [u64::from(power), 0, 0]);
        // Only the leader that received the acknowledgement can detect a dropped group, so restart while it may still
        // lead.
        let longest = if matches!(self.dir.last_group, LastGroupCorruption::Unproven(_)) { 300_000 } else { 3_000_000 };
        let pause = if cluster.env.faults { self.chance.between(20_000, longest) } else { 100_000 };
        cluster.env.after(pause, What::Start { id: self.id });
    }
}
