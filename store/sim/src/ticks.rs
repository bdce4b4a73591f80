//! The periodic work of the server's driver, apart from ticking the node: commit hints and the sweep.

use quorate_core::mvcc;

use crate::cluster::Cluster;
use crate::host::{Host, Process};
use crate::options::Bug;

/// Rows that one step of the sweep looks at.
const SWEEP_ROWS: usize = 50;

impl Cluster {
    /// Runs the driver's periodic work.
    pub(crate) fn every_tick(&mut self, host: &mut Host) {
        self.look_after(host);
        self.advance_readiness(host);
        self.watch_disk(host);
        let Some(process) = &mut host.process else { return };
        if process.halted {
            return;
        }
        if process.jobs.is_empty() && process.syncing.is_none() {
            // Get the status before taking the lock, because the node may read the log for it.
            let commit = process.node.status().commit;
            host.log.lock().hint(commit);
        }
        self.hurry_renewals(host);
        self.look_for_expired(host);
        if self.now >= self.settled_at() {
            // Under CORRUPT no lease expires.
            self.world.check_late(self.settled_at().max(self.world.corrupt_at));
        }
        // A held batch keeps the storage thread busy.
        let Some(process) = host.process.as_mut().filter(|process| process.held.is_none()) else { return };
        if let Err(error) = sweep(process, self.options.bug) {
            self.fail(host, &format!("cannot sweep: {error}"));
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
