//! A clock that ticks every millisecond. Tokio's timers may be two late, which would be most of a request's latency.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Ticks since it was started.
pub struct Pace {
    timer: AsyncFd<OwnedFd>,
    /// Its first moment.
    pub started: Instant,
}

impl Pace {
    /// Starts the timer.
    pub fn start() -> io::Result<Self> {
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
        let every = TimeSpec::from_duration(Duration::from_millis(1));
        let started = Instant::now();
        timer.set(Expiration::Interval(every), TimerSetTimeFlags::empty())?;
        // SAFETY: the `AsyncFd` owns the descriptor, so it stays open for as long as it is registered.
        let timer = unsafe { AsyncFd::register_with_interest(OwnedFd::from(timer), Interest::READABLE) }?;
        Ok(Self { timer, started })
    }

    /// Waits for the next tick, or returns immediately when one has passed since the last.
    pub async fn tick(&self) -> io::Result<()> {
        let read = |timer: &OwnedFd| -> io::Result<usize> { Ok(nix::unistd::read(timer, &mut [0; 8])?) };
        self.timer.async_io(Interest::READABLE, read).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_thousand_ticks_a_second_at_most() {
        let pace = Pace::start().unwrap();
        for _ in 0..20 {
            pace.tick().await.unwrap();
        }
        assert!(pace.started.elapsed() >= Duration::from_millis(20), "{:?}", pace.started.elapsed());
    }
}
