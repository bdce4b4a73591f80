//! Records the true history with one watch of all keys from the first revision. When its stream ends or is silent for too long, the watch
//! continues at the next revision on another member.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::WatchResponse;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinHandle;

use super::Error;
use super::board::Board;
use super::endpoints::Endpoints;
use super::stream::{Stream, everything};
use super::wire;
use crate::history::Event;

/// A stream without a message for this long is replaced by one to another member, because its own member may be cut off.
const SILENCE: Duration = Duration::from_millis(1_500);

/// If all members serve and the recorder still does not reach the end of the history within this time, events are lost.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(120);

/// Pause after a stream could not be opened.
const AFTER_FAILURE: Duration = Duration::from_millis(50);

/// Time between two checks of how far the history is recorded.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Recorder {
    task: JoinHandle<Vec<Event>>,
    board: Board,
}

impl Recorder {
    pub fn start(endpoints: &Endpoints, board: &Board, seed: u64) -> Recorder {
        let rng = ChaCha8Rng::seed_from_u64(seed ^ 0x7ec0_4de4 << 32);
        let recording = Recording { endpoints: endpoints.clone(), board: board.clone(), rng, events: Vec::new() };
        Recorder { task: tokio::spawn(recording.run()), board: board.clone() }
    }

    /// Waits until the history is recorded up to a revision, and returns all of it. The board must be stopped.
    pub async fn end(self, revision: i64) -> Result<Vec<Event>, Error> {
        let started = Instant::now();
        while self.board.recorded() < revision {
            if started.elapsed() > CATCH_UP_WITHIN {
                let what = format!("recording the history from revision {} to {revision}", self.board.recorded());
                return Err(Error::Late { what, waited: CATCH_UP_WITHIN, logs: "the members' folder".into() });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.board.record(i64::MAX);
        Ok(self.task.await.expect("the recorder neither panics nor is aborted"))
    }
}

struct Recording {
    endpoints: Endpoints,
    board: Board,
    rng: ChaCha8Rng,
    events: Vec<Event>,
}

impl Recording {
    async fn run(mut self) -> Vec<Event> {
        while self.board.recorded() < i64::MAX {
            let member = self.rng.random_range(0..self.endpoints.len());
            if self.follow(member).await.is_none() {
                tokio::time::sleep(AFTER_FAILURE).await;
            }
        }
        self.events
    }

    /// Reads one stream to its end; `None` if it could not be opened.
    async fn follow(&mut self, member: usize) -> Option<()> {
        let next = self.events.last().map_or(2, |event| event.revision + 1);
        let (from, end) = everything();
        let mut stream = Stream::open(&self.endpoints, member, from, end, next).await?;
        while self.board.recorded() < i64::MAX {
            let response = match tokio::time::timeout(SILENCE, stream.next()).await {
                Ok(Some(response)) if !response.canceled => response,
                Ok(_) => return Some(()),
                // Without events the member would have sent a progress message.
                Err(_) => return Some(()),
            };
            self.take(response);
        }
        Some(())
    }

    /// The watch does not allow fragments, so a response holds whole revisions.
    fn take(&mut self, response: WatchResponse) {
        let seen = self.board.now();
        self.events.extend(response.events.into_iter().map(|event| wire::event(event, seen)));
        if let Some(last) = self.events.last() {
            self.board.record(last.revision);
            self.board.saw(last.revision);
        }
    }
}
