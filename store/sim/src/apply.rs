//! Applies committed entries and responds to the waiting clients, like the server's `raft/apply/entries.rs`. The database
//! may delay writing the resulting batch (`held`).

use bytes::Bytes;
use quorate_core::apply::{Applied, Limits};
use quorate_core::command::{self, BatchBuilder};
use quorate_core::log::Entry;
use quorate_core::membership::{Membership, Proposed};
use quorate_core::node::Event;

use crate::cluster::Cluster;
use crate::held::Held;
use crate::host::Host;
use crate::model::Response;
use crate::options::Bug;
use crate::parts;
use crate::taint;
use crate::tamper;
use crate::world::quota_cut_bytes;

/// Entries between two comparisons of HashKV.
const HASH_EVERY: u64 = 16;

impl Cluster {
    pub(crate) fn apply(&mut self, host: &mut Host, entries: Vec<Entry>) {
        let Some(process) = &mut host.process else { return };
        let quota = self.world.quota_bytes;
        let quota_bytes = quota.map(|quota| quota - quota_cut_bytes(host.id));
        let limits = Limits { quota_bytes, ..Limits::default() };
        let bug = self.options.bug;
        let mut made_of: Vec<Entry> =
            entries.iter().map(|entry| tamper::entry(bug, entry.clone(), &process.machine, quota)).collect();
        let diverges = host.diverges && made_of.iter_mut().any(taint::change_put);
        host.diverges &= !diverges;
        entries.iter().for_each(|entry| self.world.committed(host.id, entry));
        for entry in made_of.iter_mut().filter(|entry| bug == Some(Bug::ApplyTwice) && entry.index % 16 == 7) {
            entry.data = doubled(entry.data.clone());
        }
        // A divergence is marked in the last batch of the apply, so that batch must not be deferred.
        let in_parts = self.falls_behind && !diverges;
        let holds = if in_parts { parts::holds(&mut host.chance, self.options.parts_percent) } else { None };
        let mut machine = process.machine.clone();
        match parts::turn(&mut machine, &process.live, (limits, holds), &made_of) {
            Ok((mut applied, parts)) => {
                if diverges {
                    taint::mark(&mut applied.batch);
                    self.world.counts.add("entries applied as something else");
                    self.mark(host.id, "applies something else", [0, 0, 0]);
                }
                self.hold(host, Held::new(machine, (applied, parts), entries));
            }
            Err((index, error)) => self.halt(host, &format!("cannot apply {index}: {error}"), entries),
        }
    }

    /// Writes the result of applying entries to the database, then responds.
    pub(crate) fn applied(&mut self, host: &mut Host, applied: Applied) {
        let Some(process) = &host.process else { return };
        let level = process.machine.feature_level();
        if level > host.knows {
            self.check_known(host, level);
        }
        let index = applied.at.index;
        self.note(host.id, "applied entries up to {}", [index, 0, 0]);
        if let Some(applied) = self.write_applied(host, applied) {
            self.respond(host, applied);
            if let Some(process) = &mut host.process {
                process.events.push(Event::Applied { index });
            }
        }
    }

    /// Writes the batch. Returns `None` if the process crashes right afterwards, so that no response is sent.
    fn write_applied(&mut self, host: &mut Host, mut applied: Applied) -> Option<Applied> {
        let process = host.process.as_mut()?;
        let batch = std::mem::take(&mut applied.batch);
        process.live.write(&batch);
        process.unflushed.push(batch);
        let index = applied.at.index;
        process.counting.wrote(&process.live, index);
        if applied.members_changed {
            process.lines.update(process.machine.membership());
        }
        if !taint::is_diverged(&process.live) {
            self.world.applied(host.id, index, applied.revision, applied.compact_revision);
            for compaction in applied.compactions.iter().filter(|_| !process.live.is_damaged()) {
                self.world.compacted(host.id, &process.live, *compaction);
            }
        }
        if index.is_multiple_of(HASH_EVERY) && !process.live.is_damaged() && !taint::is_diverged(&process.live) {
            self.world.hash(host.id, &process.live);
            self.world.compare_state(host.id, &process.machine, &process.live);
        }
        (!self.crash_point(host)).then_some(applied)
    }

    /// Updates watchers and leases before responding, so that a client with a response sees them up to date.
    fn respond(&mut self, host: &mut Host, applied: Applied) {
        self.follow_leases(host, &applied.leases);
        let Some(process) = &mut host.process else { return };
        process.hub.publish(applied.revision, applied.compact_revision, applied.events, &applied.left_out);
        process.responded = process.responded.max(applied.revision);
        let diverged = taint::is_diverged(&process.live);
        let mut responses = Vec::new();
        for outcome in applied.outcomes {
            let response = Response::of(&outcome.result);
            if !diverged {
                self.world.outcome(host.id, outcome.id, &response);
            }
            if outcome.id.member == host.id
                && outcome.id.boot == host.boot
                && let Some(operation) = process.waiting.remove(&outcome.id.counter)
            {
                responses.push((operation, response));
            }
        }
        for (operation, response) in responses {
            if diverged {
                self.unheard(operation);
            } else {
                self.reply(operation, response);
            }
        }
        if applied.no_space {
            self.propose_no_space(host);
        }
        self.wake_streams(host);
        self.serve_applied(host);
    }

    /// Serves the confirmed reads whose index is applied now.
    pub(crate) fn serve_applied(&mut self, host: &mut Host) {
        let Some(process) = &mut host.process else { return };
        let applied = process.machine.applied().index;
        let waiting = std::mem::take(&mut process.unapplied);
        let (ready, waiting): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|(index, _)| *index <= applied);
        process.unapplied = waiting;
        for (_, operation) in ready {
            self.serve_read(host, operation);
        }
    }

    pub(crate) fn confirm_reads(&mut self, host: &mut Host, token: u64, index: u64, leads: Option<u64>) {
        let bug = self.options.bug;
        self.confirmed_expiries(host, token, leads);
        self.renew_early(host, token, leads);
        let Some(process) = &mut host.process else { return };
        process.readiness.confirmed(token, index);
        let mut confirmed = Vec::new();
        while process.unconfirmed.front().is_some_and(|(waiting, _)| *waiting <= token) {
            let Some((_, operation)) = process.unconfirmed.pop_front() else { break };
            confirmed.push(operation);
        }
        for operation in confirmed {
            if !self.lease_request_confirmed(host, operation, index, leads)
                && let Some(process) = &mut host.process
            {
                let index = if bug == Some(Bug::ReadBeforeApply) { 0 } else { index };
                process.unapplied.push((index, operation));
            }
        }
        self.serve_applied(host);
    }

    pub(crate) fn apply_change(&mut self, host: &mut Host, entry: Entry, payload: Bytes) {
        let Some(process) = &mut host.process else { return };
        self.world.committed(host.id, &entry);
        let mut machine = process.machine.clone();
        let mut turn = machine.turn(&process.live, Limits::default());
        if let Err(error) = turn.change(entry.index, entry.term, payload.clone()) {
            return self.halt(host, &format!("cannot apply {}: {error}", entry.index), vec![entry]);
        }
        let applied = turn.finish();
        self.hold(host, Held::of_change(machine, applied, entry, payload));
    }

    /// Writes an applied membership change to the database. `before` is the previous configuration.
    pub(crate) fn change_applied(
        &mut self,
        host: &mut Host,
        entry: &Entry,
        (before, payload): (&Membership, Bytes),
        applied: Applied,
    ) {
        let Some(mut applied) = self.write_applied(host, applied) else { return };
        let Some(outcome) = applied.change.take() else { return };
        let accepted = outcome.result.ok();
        self.mark(
            host.id,
            "applied a membership change at {}, accepted {}",
            [entry.index, u64::from(accepted.is_some()), 0],
        );
        self.respond(host, applied);
        if let (Some(_), Ok(proposed)) = (&accepted, Proposed::decode(payload)) {
            self.check_known(host, proposed.change.feature_level());
            self.changed(host, entry.index, before, &proposed.change);
        }
        if let Some(process) = &mut host.process {
            process.events.push(Event::ChangeApplied { index: entry.index, accepted });
        }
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
