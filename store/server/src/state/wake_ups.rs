//! Batches wake-ups of tasks in other runtimes. A wake-up from outside a runtime takes its lock, and makes a system
//! call if its thread may be asleep; a wake-up from inside needs neither. So a single task is spawned into the runtime,
//! and wakes the others there.

use tokio::runtime::Handle;

/// Pending wake-ups, grouped by runtime.
pub struct WakeUps<T> {
    act: fn(T),
    batches: Vec<(Handle, Vec<T>)>,
}

impl<T: Send + 'static> WakeUps<T> {
    /// `act` performs one wake-up. It must be fast, because it blocks its thread.
    pub fn new(act: fn(T)) -> WakeUps<T> {
        WakeUps { act, batches: Vec::new() }
    }

    /// Adds a wake-up for a task in `runtime`. Without a runtime, the task is woken immediately.
    pub fn add(&mut self, runtime: Option<Handle>, thing: T) {
        self.add_in(runtime.as_ref(), thing);
    }

    /// Like `add`, with a borrowed handle.
    pub fn add_in(&mut self, runtime: Option<&Handle>, thing: T) {
        let Some(runtime) = runtime else {
            (self.act)(thing);
            return;
        };
        match self.batches.iter_mut().find(|(known, _)| known.id() == runtime.id()) {
            Some((_, batch)) => batch.push(thing),
            None => self.batches.push((runtime.clone(), vec![thing])),
        }
    }

    /// Performs the wake-ups, for each runtime in the order in which they were added.
    pub fn run(self) {
        let WakeUps { act, batches } = self;
        let here = Handle::try_current().ok().map(|here| here.id());
        for (runtime, batch) in batches {
            if batch.len() == 1 || here == Some(runtime.id()) {
                batch.into_iter().for_each(act);
            } else {
                runtime.spawn(async move { batch.into_iter().for_each(act) });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::{Builder, Id};
    use tokio::sync::mpsc;

    use super::*;

    /// Reports the runtime in which it is called.
    fn report(reports: mpsc::Sender<Option<Id>>) {
        reports.try_send(Handle::try_current().ok().map(|here| here.id())).unwrap();
    }

    #[test]
    fn a_batch_runs_in_its_runtime_and_a_single_wake_up_runs_inline() {
        let runtime = || Builder::new_current_thread().build().unwrap();
        let (one, other) = (runtime(), runtime());
        let (sender, mut reports) = mpsc::channel(8);
        let mut wake_ups = WakeUps::new(report);
        wake_ups.add(None, sender.clone());
        assert_eq!(reports.try_recv(), Ok(None), "at once");
        for runtime in [&one, &other, &one] {
            wake_ups.add(Some(runtime.handle().clone()), sender.clone());
        }
        wake_ups.run();
        assert_eq!(reports.try_recv(), Ok(None), "the single one");
        assert!(reports.try_recv().is_err());
        let in_one = Some(Some(one.handle().id()));
        assert_eq!(one.block_on(async { [reports.recv().await, reports.recv().await] }), [in_one, in_one]);
    }
}
