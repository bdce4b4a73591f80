//! A member's lifecycle: starting from its disk, halting on corruption, and crashing.

use quorate_core::command::next_boot;
use quorate_core::log::Entry;
use quorate_core::memory::DAMAGE;
use quorate_core::node::Event;

use crate::cluster::{Cluster, What};
use crate::disk::Loss;
use crate::host::{Host, open_machine};
use crate::loss::LastGroupCorruption;
use crate::options::Bug;

/// Interval between two attempts to start with an empty data directory.
const ASK_AGAIN_MICROS: u64 = 500_000;

impl Cluster {
    pub(crate) fn start(&mut self, host: &mut Host) {
        if host.process.is_some() || host.removed || host.broken.is_some() {
            return;
        }
        host.log.lock().trust_cache = self.options.bug == Some(Bug::TrustCache);
        host.log.lock().drop_synced = self.options.bug == Some(Bug::DropSynced);
        host.keeps_parts = self.options.bug == Some(Bug::KeepParts);
        if host.log.lock().is_new() {
            match self.has_run_before(host) {
                Some(true) => return self.other_disk(host, None),
                // A bootstrapping member proceeds without a response. A member that joins by flags retries.
                None if host.lost && !host.bootstraps => {
                    return self.at(self.now + ASK_AGAIN_MICROS, What::Start { id: host.id });
                }
                _ => {}
            }
        }
        let corruption = std::mem::take(&mut host.last_group);
        host.boot = next_boot(host.boot, if self.options.bug == Some(Bug::CountBoots) { 0 } else { self.now });
        match host.open(self.seed, self.now, self.options.flush) {
            Ok(found) => {
                let (now, floor) = (self.now, self.world.floor);
                host.process.iter_mut().for_each(|process| process.readiness.begin(now, floor));
                self.started_on(host, corruption);
                host.has_free_space_since = now;
                if found.taken_back {
                    self.world.counts.add("unfinished requests taken back");
                }
                if found.skipped_segments {
                    self.world.counts.add("starts without corrupt old segments");
                }
                if found.torn {
                    self.world.counts.add("torn log tails dropped");
                }
                self.mark(
                    host.id,
                    "starts as boot {} (torn tail {}, installation completed {})",
                    [host.boot, u64::from(found.torn), u64::from(found.completed)],
                );
            }
            Err(error) if error.contains(DAMAGE) => return self.fail(host, &error),
            Err(error) if host.log.lock().is_corrupt() => {
                self.rejected_on(host, corruption, &error);
                return self.reject_log(host, error);
            }
            Err(error) => return self.world.violate(format!("member {} does not start: {error}", host.id)),
        }
        if host.log.lock().is_full()
            && let Some(process) = &mut host.process
        {
            process.events.push(Event::DiskFull);
        }
        self.turn(host);
        let at = self.now + host.chance.between(1, host.tick_micros);
        self.at(at, What::Tick { id: host.id, boot: host.boot });
    }

    /// Stops the process on a fatal error, which only a corrupt row may cause. It stays down until it is replaced or
    /// repaired.
    pub(crate) fn fail(&mut self, host: &mut Host, why: &str) {
        let is_corrupt = host.database.is_damaged() || host.process.as_ref().is_some_and(|p| p.live.is_damaged());
        if !is_corrupt || !why.contains(DAMAGE) {
            return self.world.violate(format!("member {} {why}", host.id));
        }
        self.world.counts.add("damaged rows met");
        self.mark(host.id, "meets a damaged row", [0, 0, 0]);
        self.crash(host, false);
        host.broken = Some(why.to_owned());
    }

    /// Handles a corrupt row found while applying committed entries. The member either keeps running without applying
    /// until it is rebuilt, or is abandoned, as it always is when there is no peer to rebuild it from.
    pub(crate) fn halt(&mut self, host: &mut Host, why: &str, entries: Vec<Entry>) {
        let Some(process) = host.process.as_mut() else { return };
        let alone = process.machine.membership().voters() < 2;
        if !process.live.is_damaged() || !why.contains(DAMAGE) || alone || host.chance.percent(20) {
            return self.fail(host, why);
        }
        match open_machine(&process.live) {
            Ok(machine) => process.machine = machine,
            Err(error) => return self.fail(host, &error.to_string()),
        }
        process.halted = true;
        process.events.push(Event::CannotApply { entries });
        self.world.counts.add("damaged rows met");
        self.mark(host.id, "meets a damaged row and applies nothing more", [0, 0, 0]);
        self.report_corruption(host, why);
    }

    /// Handles a corrupt log found at startup: the member stays down until it is replaced or repaired.
    fn reject_log(&mut self, host: &mut Host, error: String) {
        if !error.contains("rebuild this member") {
            self.world
                .violate(format!("member {} refuses its damaged disk without naming the remedy: {error}", host.id));
        }
        self.world.counts.add("damaged logs refused");
        self.mark(host.id, "does not start on its damaged disk", [0, 0, 0]);
        host.broken = Some(error);
    }

    /// Crashes the process. With `power`, unsynced writes are lost, torn or kept in any order.
    pub(crate) fn crash(&mut self, host: &mut Host, power: bool) {
        let Some(process) = host.process.take() else { return };
        host.crash_in = None;
        host.paused_until = 0;
        if !host.removed {
            self.world.counts.add(if power { "power cuts" } else { "processes killed" });
        }
        if !process.unflushed.is_empty() {
            self.world.counts.add("unflushed state lost");
        }
        self.flush_some(host, &process);
        if host.log.lock().crash(power) == Loss::Some {
            self.world.counts.add("unsynced log writes lost");
        }
        if self.options.bug == Some(Bug::StaleDisk) {
            host.restore();
        }
        if self.options.bug == Some(Bug::EmptyDisk) && host.chance.percent(20) {
            host.wipe(self.seed, process.machine.membership().clone());
        }
        self.corrupt_last_group(host);
        self.drop_lines((host.id, process.boot), process.lines, power);
        self.mark(host.id, "dies (power {})", [u64::from(power), 0, 0]);
        // Only the leader that received the acknowledgement can detect a dropped group, so restart while it may still
        // lead.
        let longest = if matches!(host.last_group, LastGroupCorruption::Unproven(_)) { 300_000 } else { 3_000_000 };
        let pause = if self.faults { host.chance.between(20_000, longest) } else { 100_000 };
        self.at(self.now + pause, What::Start { id: host.id });
    }
}
