//! The periodic work of the server's driver: ticking the node, commit hints and the sweep.

use quorate_core::health::{Local, Preference};
use quorate_core::mvcc;
use quorate_core::node::Event;

use crate::cluster::Cluster;
use crate::event::What;
use crate::host::{Host, Process};
use crate::options::Bug;

/// Rows that one step of the sweep looks at.
const SWEEP_ROWS: usize = 50;

impl Host {
    pub(crate) fn tick(&mut self, cluster: &mut Cluster, boot: u64) {
        self.every_tick(cluster);
        if let Some(process) = &mut self.process {
            process.lines.keep_lines(cluster);
            let scheduling_us = if process.tick_due > 0 { cluster.env.now.saturating_sub(process.tick_due) } else { 0 };
            // Preferences wait for ten healthy seconds, which is longer than the cluster has to settle.
            let preference =
                if cluster.env.now < cluster.env.options.fault_micros { self.preference } else { Preference::Normal };
            process.events.push(Event::Measured(Local { scheduling_us, preference, ..Local::default() }));
            process.note_pause(cluster.env.now, self.tick_micros);
            process.tick_due = cluster.env.now + self.tick_micros;
        }
        self.notify(cluster, Event::Tick);
        cluster.env.after(self.tick_micros, What::Tick { id: self.id, boot });
    }

    /// Runs the driver's periodic work.
    fn every_tick(&mut self, cluster: &mut Cluster) {
        let Some(process) = &mut self.process else { return };
        process.look_after(cluster, &mut self.chance);
        process.update_repair_record(&mut cluster.env, &mut self.dir.repair);
        process.advance_readiness(&mut cluster.env);
        process.watch_disk(cluster, &mut self.dir);
        if process.halted {
            return;
        }
        if process.jobs.is_empty() && process.syncing.is_none() {
            // Get the status before taking the lock, because the node may read the log for it.
            let commit = process.node.status().commit;
            self.dir.log.lock().hint(commit);
        }
        process.hurry_renewals(cluster);
        process.look_for_expired(&mut cluster.env);
        if cluster.env.now >= cluster.env.settled_at() {
            // Under CORRUPT no lease expires.
            cluster.env.world.check_late(cluster.env.settled_at().max(cluster.env.world.corrupt_at));
        }
        // A held batch keeps the storage thread busy.
        let Some(process) = self.process.as_mut().filter(|process| process.held.is_none()) else { return };
        if let Err(error) = sweep(process, cluster.env.options.bug) {
            self.fail(cluster, &format!("cannot sweep: {error}"));
        }
    }
}

fn sweep(process: &mut Process, bug: Option<Bug>) -> Result<(), mvcc::Error> {
    let mut state = process.machine.state();
    if bug == Some(Bug::SweepAbove) && state.compact_revision >= 0 {
        state.compact_revision = (state.compact_revision + 3).min(state.revision);
    }
    if state.compact_revision < 0 {
        return Ok(());
    }
    let position = mvcc::Position::load(&process.live)?;
    if position.is_done(&state) {
        return Ok(());
    }
    let step = mvcc::sweep(&process.live, &state, position, SWEEP_ROWS)?;
    process.live.write(&step.batch);
    process.unflushed.push(step.batch);
    Ok(())
}
