//! Wakes many tasks of other runtimes at once. A wake-up from outside takes a lock of the runtime, and a system call if its thread may be
//! sleeping; a wake-up from inside needs neither. So a single task is sent into the runtime, and wakes the others there.

use tokio::runtime::Handle;

/// Wake-ups that are collected for each runtime.
pub struct WakeUps<T> {
    act: fn(T),
    batches: Vec<(Handle, Vec<T>)>,
}

impl<T: Send + 'static> WakeUps<T> {
    /// `act` performs a wake-up. It must be quick, because nothing else runs on the thread meanwhile.
    pub fn new(act: fn(T)) -> WakeUps<T> {
        WakeUps { act, batches: Vec::new() }
    }

    /// `runtime` is the runtime of the task that is woken. If there is none, this happens at once.
    pub fn add(&mut self, runtime: Option<Handle>, thing: T) {
        self.add_in(runtime.as_ref(), thing);
    }

    /// The same for a caller that keeps its handle.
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
    fn tell(told: mpsc::Sender<Option<Id>>) {
        told.try_send(Handle::try_current().ok().map(|here| here.id())).unwrap();
    }

    #[test]
    fn several_for_one_runtime_are_done_in_it_and_a_single_one_from_where_it_comes() {
        let runtime = || Builder::new_current_thread().build().unwrap();
        let (one, other) = (runtime(), runtime());
        let (sender, mut told) = mpsc::channel(8);
        let mut wake_ups = WakeUps::new(tell);
        wake_ups.add(None, sender.clone());
        assert_eq!(told.try_recv(), Ok(None), "at once");
        for runtime in [&one, &other, &one] {
            wake_ups.add(Some(runtime.handle().clone()), sender.clone());
        }
        wake_ups.run();
        assert_eq!(told.try_recv(), Ok(None), "the single one");
        assert!(told.try_recv().is_err());
        let in_one = Some(Some(one.handle().id()));
        assert_eq!(one.block_on(async { [told.recv().await, told.recv().await] }), [in_one, in_one]);
    }
}
