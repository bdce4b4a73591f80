//! Avoids polling futures that are rarely ready. In addition to the next event, a stream waits for requests, its timer
//! and its cancellation. With a thousand streams none of these is in the CPU cache, and each would otherwise be polled
//! twice per event.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

/// Polls a future only after it was woken. Invariant: it is used by a single task.
pub(super) struct PollOnWake {
    flag: Arc<WakeFlag>,
    /// Sets the flag, and wakes the task.
    waker: Waker,
}

struct WakeFlag {
    is_woken: AtomicBool,
    task: OnceLock<Waker>,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.get().inspect(|task| task.wake_by_ref());
    }
}

impl PollOnWake {
    pub fn new() -> PollOnWake {
        let flag = Arc::new(WakeFlag { is_woken: AtomicBool::new(true), task: OnceLock::new() });
        PollOnWake { waker: Waker::from(Arc::clone(&flag)), flag }
    }

    /// Calls `look` only if it was ready last time, or has been woken since.
    pub fn poll<T>(&self, context: &Context<'_>, look: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        if !self.flag.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        self.flag.task.get_or_init(|| context.waker().clone());
        let found = look(&mut Context::from_waker(&self.waker));
        if found.is_ready() {
            self.look_again();
        }
        found
    }

    /// Forces the next poll. Must be called after the task has polled the same futures directly, because they then do
    /// not set the flag.
    pub fn look_again(&self) {
        self.flag.is_woken.store(true, Ordering::Release);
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
    fn a_pending_future_is_polled_again_only_after_a_wake_up() {
        let (seldom, task) = (PollOnWake::new(), Arc::new(Task::default()));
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
