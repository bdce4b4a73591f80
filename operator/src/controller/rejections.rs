//! Tracks actions that fail because the state changed after they were planned. The next reconcile usually succeeds. If
//! the failure persists, the retry interval grows, and the status eventually reports the error.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::act;
use crate::status::rejection::PersistentRejection;

use super::requeue;

/// A rejection that persists this long is shown in the status.
const SHOWN_AFTER: Duration = Duration::from_secs(10);
/// Rejections further apart are unrelated. Retries are seconds apart, plus the time spent waiting for responses.
const APART_MAX: Duration = Duration::from_secs(60);

/// The current rejection of each cluster, by UID. An entry is removed when an action succeeds or none is planned.
#[derive(Default)]
pub(super) struct Rejections(Mutex<HashMap<String, Rejected>>);

struct Rejected {
    since: Instant,
    last: Instant,
    rejection: PersistentRejection,
}

impl Rejections {
    /// Records a rejection, and returns the delay before the retry.
    pub(super) fn note(&self, uid: &str, action: &'static str, error: &act::Error, now: Instant) -> Duration {
        let mut all = self.all();
        let known = all.remove(uid).filter(|known| now.duration_since(known.last) < APART_MAX);
        let since = known.as_ref().map_or(now, |known| known.since);
        // Keep the first message. Later ones may contain different numbers, and every status change triggers a
        // reconcile.
        let reported = known.map(|known| known.rejection).filter(|rejection| rejection.action == action);
        let rejection =
            reported.unwrap_or_else(|| PersistentRejection { action, said: act::rejection::message(error) });
        all.insert(uid.to_owned(), Rejected { since, last: now, rejection });
        requeue::after_waiting(now.duration_since(since))
    }

    /// The rejection to show in the status, if it has persisted.
    pub(super) fn lasting(&self, uid: &str) -> Option<PersistentRejection> {
        let all = self.all();
        let rejected = all.get(uid).filter(|rejected| rejected.last.duration_since(rejected.since) >= SHOWN_AFTER)?;
        Some(rejected.rejection.clone())
    }

    /// Clears the rejection, because an action succeeded or none is planned.
    pub(super) fn end(&self, uid: &str) {
        self.all().remove(uid);
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Rejected>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn rejected(words: &str) -> act::Error {
        let source = Status::failed_precondition(words).into();
        act::Error::Member { pod: "main-0".to_owned(), source }
    }

    #[test]
    fn persistent_rejection_is_shown_with_its_first_message_until_an_action_succeeds() {
        let (rejections, start) = (Rejections::default(), Instant::now());
        let note = |action, words: &str, second| {
            let pause = rejections.note("uid-1", action, &rejected(words), start + Duration::from_secs(second));
            (pause.as_millis(), rejections.lasting("uid-1").map(|rejection| (rejection.action, rejection.said)))
        };
        assert_eq!(note("Fence", "generation 1", 0), (500, None));
        assert_eq!(note("Fence", "generation 2", 9), (900, None));
        let (pause, shown) = note("Fence", "generation 3", 10);
        let (action, message) = shown.unwrap();
        assert!(pause == 1_000 && action == "Fence" && message.ends_with("generation 1"), "{message}");
        assert_eq!(note("Recover", "generation 4", 40).1.unwrap().0, "Recover");
        assert_eq!(note("Recover", "generation 5", 100), (500, None), "that is long ago");
        note("Recover", "generation 5", 120);
        rejections.end("uid-1");
        assert_eq!(rejections.lasting("uid-1"), None);
    }
}
