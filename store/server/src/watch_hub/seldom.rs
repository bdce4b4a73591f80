//! Keeps a task from looking at what seldom happens. Beside the next event, a stream waits for requests, for its timer and for its end. With a thousand
//! streams none of that is in the processor's cache, and it would be looked at twice for each event.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

/// See the module. Invariant: it is used by one task alone.
pub(super) struct Seldom {
    bell: Arc<Bell>,
    /// Rings the bell.
    waker: Waker,
}

struct Bell {
    has_rung: AtomicBool,
    task: OnceLock<Waker>,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.task.get().inspect(|task| task.wake_by_ref());
    }
}

impl Seldom {
    pub fn new() -> Seldom {
        let bell = Arc::new(Bell { has_rung: AtomicBool::new(true), task: OnceLock::new() });
        Seldom { waker: Waker::from(Arc::clone(&bell)), bell }
    }

    /// Calls `look` only if it was ready the last time, or has been woken since.
    pub fn poll<T>(&self, context: &Context<'_>, look: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        if !self.bell.has_rung.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        self.bell.task.get_or_init(|| context.waker().clone());
        let found = look(&mut Context::from_waker(&self.waker));
        if found.is_ready() {
            self.look_again();
        }
        found
    }

    /// Must be called when the task has waited for the same things in another way, because they do not ring the bell then.
    pub fn look_again(&self) {
        self.bell.has_rung.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn what_is_not_ready_is_looked_at_again_only_after_it_has_woken_the_task() {
        let (seldom, task) = (Seldom::new(), Arc::new(Task::default()));
        let waker = Waker::from(Arc::clone(&task));
        let (sender, mut receiver) = tokio::sync::mpsc::channel(2);
        let looks = Cell::new(0);
        let mut poll = || {
            seldom.poll(&Context::from_waker(&waker), |context| {
                looks.set(looks.get() + 1);
                receiver.poll_recv(context)
            })
        };
        for round in 1..=2 {
            looks.set(0);
            assert_eq!([poll(), poll(), poll()], [Poll::Pending; 3]);
            assert_eq!(looks.get(), 1);
            [7, 8].into_iter().for_each(|value| sender.try_send(value).unwrap());
            assert_eq!(task.0.load(Ordering::Relaxed), round);
            assert_eq!([poll(), poll()], [Poll::Ready(Some(7)), Poll::Ready(Some(8))]);
        }
    }
}
