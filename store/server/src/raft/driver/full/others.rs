//! While this member's disk is full, polls the other voters for their free space. From the responses,
//! `quorate_core::membership::PeerSpacePoll` decides whether the cluster continues without this member.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_core::full_disk::POLL_INTERVAL;
use quorate_core::log::MemberId;
use quorate_core::membership::{Membership, PeerSpacePoll};

use crate::peer::{Call, Reply};
use crate::state::store::Store;

/// Timeout of one call. Later polls do not wait for it, because on a slow machine a response may take longer than
/// `POLL_INTERVAL`.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The responses since the disk became full.
#[derive(Debug, Default)]
pub(super) struct Others {
    heard: Arc<Mutex<PeerSpacePoll>>,
    asked: Option<Instant>,
}

fn lock(heard: &Mutex<PeerSpacePoll>) -> MutexGuard<'_, PeerSpacePoll> {
    heard.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Others {
    /// Polls the other voters, unless the last poll was less than `POLL_INTERVAL` ago.
    pub fn ask(&mut self, store: Store) {
        if self.asked.is_some_and(|at| at.elapsed() < POLL_INTERVAL) {
            return;
        }
        self.asked = Some(Instant::now());
        let membership = store.membership();
        lock(&self.heard).asked(membership.voter_ids());
        let (heard, runtime) = (self.heard.clone(), store.runtime().clone());
        runtime.spawn(async move {
            let this = store.identity().member_id;
            let others = membership.voter_ids().filter(|id| *id != this && store.peers().reports_disk_space(*id));
            join_all(others.map(|id| ask_one(&store, id, &heard))).await;
        });
    }

    /// Whether a majority of the voters can store writes without the member `this`. `None` until enough of them have
    /// responded.
    pub fn go_on(&self, membership: &Membership, this: MemberId) -> Option<bool> {
        lock(&self.heard).go_on(membership, this)
    }

    /// Describes the responses that the member `this` has received, for logging.
    pub fn describe(&self, this: MemberId) -> String {
        lock(&self.heard).describe(this)
    }

    /// Whether another voter reports that this member's NOSPACE alarm is raised.
    pub fn know_alarm(&self) -> bool {
        lock(&self.heard).know_alarm()
    }
}

async fn ask_one(store: &Store, id: MemberId, heard: &Mutex<PeerSpacePoll>) {
    if let Ok(Reply::DiskRoom(space)) = store.peers().call(id, Call::DiskRoom, CALL_TIMEOUT).await {
        lock(heard).answered(id, space);
    }
}
