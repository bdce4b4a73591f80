//! Applies committed entries and responds to the waiting clients, like the server's `raft/apply/entries.rs`. The database
//! may delay writing the resulting batch (`held`).

use bytes::Bytes;
use quorate_core::apply::{Applied, Limits};
use quorate_core::command::{self, BatchBuilder};
use quorate_core::log::Entry;
use quorate_core::membership::{Membership, Proposed};
use quorate_core::node::Event;

use crate::clients::reply;
use crate::cluster::Cluster;
use crate::held::Held;
use crate::host::Host;
use crate::membership::check_known;
use crate::model::Response;
use crate::options::Bug;
use crate::parts;
use crate::taint;
use crate::tamper;
use crate::world::quota_cut_bytes;

/// Entries between two comparisons of HashKV.
const HASH_EVERY: u64 = 16;

impl Host {
    pub(crate) fn apply(&mut self, cluster: &mut Cluster, entries: Vec<Entry>) {
        let Some(process) = &mut self.process else { return };
        let quota = cluster.env.world.quota_bytes;
        let quota_bytes = quota.map(|quota| quota - quota_cut_bytes(self.id));
        let limits = Limits { quota_bytes, ..Limits::default() };
        let bug = cluster.env.options.bug;
        let mut made_of: Vec<Entry> =
            entries.iter().map(|entry| tamper::entry(bug, entry.clone(), &process.machine, quota)).collect();
        let diverges = self.diverges && made_of.iter_mut().any(taint::change_put);
        self.diverges &= !diverges;
        entries.iter().for_each(|entry| cluster.env.world.committed(self.id, entry));
        for entry in made_of.iter_mut().filter(|entry| bug == Some(Bug::ApplyTwice) && entry.index % 16 == 7) {
            entry.data = doubled(entry.data.clone());
        }
        // A divergence is marked in the last batch of the apply, so that batch must not be deferred.
        let in_parts = cluster.env.falls_behind && !diverges;
        let holds = if in_parts { parts::holds(&mut self.chance, cluster.env.options.parts_percent) } else { None };
        // Only a database that falls behind holds batches, during which the previous state stays visible.
        let mut machine = cluster.env.falls_behind.then(|| process.machine.clone());
        match parts::turn(machine.as_mut().unwrap_or(&mut process.machine), &process.live, (limits, holds), &made_of) {
            Ok((mut applied, parts)) => {
                if diverges {
                    taint::mark(&mut applied.batch);
                    cluster.env.count("entries applied as something else");
                    cluster.env.mark(self.id, "applies something else", [0, 0, 0]);
                }
                self.hold(cluster, Held::new(machine, (applied, parts), entries));
            }
            Err((index, error)) => self.halt(cluster, &format!("cannot apply {index}: {error}"), entries),
        }
    }

    /// Writes the result of applying entries to the database, then responds.
    pub(crate) fn applied(&mut self, cluster: &mut Cluster, applied: Applied) {
        let Some(process) = &self.process else { return };
        let level = process.machine.feature_level();
        if level > self.knows {
            check_known(&mut cluster.env, self, level);
        }
        let index = applied.at.index;
        cluster.env.note(self.id, "applied entries up to {}", [index, 0, 0]);
        if let Some(applied) = self.write_applied(cluster, applied) {
            self.respond(cluster, applied);
            self.enqueue(Event::Applied { index });
        }
    }

    /// Writes the batch. Returns `None` if the process crashes right afterwards, so that no response is sent.
    fn write_applied(&mut self, cluster: &mut Cluster, mut applied: Applied) -> Option<Applied> {
        let process = self.process.as_mut()?;
        let batch = std::mem::take(&mut applied.batch);
        process.live.write(&batch);
        process.unflushed.push(batch);
        let index = applied.at.index;
        process.counting.wrote(&process.live, index);
        if applied.members_changed {
            process.lines.update(process.machine.membership());
        }
        if !taint::is_diverged(&process.live) {
            cluster.env.world.applied(self.id, index, applied.revision, applied.compact_revision);
            for compaction in applied.compactions.iter().filter(|_| !process.live.is_damaged()) {
                cluster.env.world.compacted(self.id, &process.live, *compaction);
            }
        }
        if index.is_multiple_of(HASH_EVERY) && !process.live.is_damaged() && !taint::is_diverged(&process.live) {
            cluster.env.world.hash(self.id, &process.live);
            cluster.env.world.compare_state(self.id, &process.machine, &process.live);
        }
        (!self.crash_point(cluster)).then_some(applied)
    }

    /// Updates watchers and leases before responding, so that a client with a response sees them up to date.
    fn respond(&mut self, cluster: &mut Cluster, applied: Applied) {
        let Some(process) = &mut self.process else { return };
        process.follow_leases(&cluster.env, &applied.leases);
        process.hub.publish(applied.revision, applied.compact_revision, applied.events, &applied.left_out);
        process.responded = process.responded.max(applied.revision);
        let diverged = taint::is_diverged(&process.live);

        for outcome in applied.outcomes {
            let response = Response::of(&outcome.result);
            if !diverged {
                cluster.env.world.outcome(self.id, outcome.id, &response);
            }
            if outcome.id.member == self.id
                && outcome.id.boot == self.dir.boot
                && let Some(operation) = process.waiting.remove(&outcome.id.counter)
            {
                match diverged {
                    true => cluster.clients.unheard(&mut cluster.env, operation),
                    false => reply(&mut cluster.env, operation, response),
                }
            }
        }
        if applied.no_space {
            process.propose_no_space(&mut cluster.env);
        }
        process.wake_streams(&mut cluster.env);
        self.serve_applied(cluster);
    }

    /// Serves the confirmed reads whose index is applied now.
    pub(crate) fn serve_applied(&mut self, cluster: &mut Cluster) {
        let Some(process) = &mut self.process else { return };
        let applied = process.machine.applied().index;
        let ready: Vec<_> = process.unapplied.extract_if(.., |(index, _)| *index <= applied).collect();
        for (_, operation) in ready {
            self.serve_read(cluster, operation);
        }
    }

    pub(crate) fn confirm_reads(&mut self, cluster: &mut Cluster, token: u64, index: u64, leads: Option<u64>) {
        let bug = cluster.env.options.bug;
        let Some(process) = &mut self.process else { return };
        process.confirmed_expiries(&mut cluster.env, token, leads);
        process.renew_early(cluster, token, leads);
        process.readiness.confirmed(token, index);
        let count = process.unconfirmed.iter().take_while(|(waiting, _)| *waiting <= token).count();
        let confirmed: Vec<_> = process.unconfirmed.drain(..count).collect();
        for (_, operation) in confirmed {
            if !process.lease_request_confirmed(cluster, operation, index, leads) {
                let index = if bug == Some(Bug::ReadBeforeApply) { 0 } else { index };
                process.unapplied.push((index, operation));
            }
        }
        self.serve_applied(cluster);
    }

    pub(crate) fn apply_change(&mut self, cluster: &mut Cluster, entry: Entry, payload: Bytes) {
        let Some(process) = &mut self.process else { return };
        cluster.env.world.committed(self.id, &entry);
        let mut machine = process.machine.clone();
        let mut turn = machine.turn(&process.live, Limits::default());
        if let Err(error) = turn.change(entry.index, entry.term, payload.clone()) {
            return self.halt(cluster, &format!("cannot apply {}: {error}", entry.index), vec![entry]);
        }
        let applied = turn.finish();
        self.hold(cluster, Held::of_change(machine, applied, entry, payload));
    }

    /// Writes an applied membership change to the database. `before` is the previous configuration.
    pub(crate) fn change_applied(
        &mut self,
        cluster: &mut Cluster,
        entry: &Entry,
        (before, payload): (&Membership, Bytes),
        applied: Applied,
    ) {
        let Some(mut applied) = self.write_applied(cluster, applied) else { return };
        let Some(outcome) = applied.change.take() else { return };
        let accepted = outcome.result.ok();
        cluster.env.mark(
            self.id,
            "applied a membership change at {}, accepted {}",
            [entry.index, u64::from(accepted.is_some()), 0],
        );
        self.respond(cluster, applied);
        if let (Some(_), Ok(proposed)) = (&accepted, Proposed::decode(payload)) {
            check_known(&mut cluster.env, self, proposed.change.feature_level());
            if let Some(process) = self.process.as_ref().filter(|_| entry.index > cluster.newest_configuration.0) {
                cluster.newest_configuration = (entry.index, process.machine.conf_state());
            }
            cluster.changed(self, entry.index, before, &proposed.change);
        }
        self.enqueue(Event::ChangeApplied { index: entry.index, accepted });
    }
}

/// The planted bug: each command of an entry, twice.
fn doubled(data: Bytes) -> Bytes {
    let Ok(commands) = command::decode(data.clone()) else { return data };
    if commands.is_empty() {
        return data;
    }
    let mut batch = BatchBuilder::default();
    for command in commands {
        batch.push(&command);
        batch.push(&command);
    }
    batch.finish()
}
