//! Maintenance during a soak: compactions, as an API server requests them, and an occasional defragmentation of each
//! member. Their schedule's warm-up starts when they do, and a failure counts as a rejected request.

use std::rc::Rc;

use quorate_api::etcdserverpb::{CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse};
use tokio::time::{Instant, sleep_until};

use super::cluster::MEMBERS;
use super::connection::Method;
use super::load::Load;
use super::schedule::Schedule;

/// Each compaction only removes revisions that were already old at the previous one, so that no reader or watcher is
/// affected.
pub async fn compact(load: Rc<Load>, schedule: Schedule) {
    let started = Instant::now();
    let now = || {
        let ledger = load.ledger.borrow();
        (ledger.revision, ledger.superseded)
    };
    let (mut noted, mut compacted) = (now(), 0);
    for at in schedule.compactions() {
        sleep_until(started + at).await;
        let (revision, superseded) = std::mem::replace(&mut noted, now());
        if revision <= compacted {
            continue;
        }
        compacted = revision;
        let request = CompactionRequest { revision, physical: false };
        let response = load.connection_to(0).call::<CompactionResponse>(Method::Compact, &request).await;
        match response {
            Ok(_) => load.ledger.borrow_mut().given_up = superseded,
            Err(error) => load.complain(&error),
        }
    }
}

/// One member after the other.
pub async fn defragment(load: Rc<Load>, schedule: Schedule) {
    let started = Instant::now();
    for at in schedule.defragmentations() {
        sleep_until(started + at).await;
        for member in 0..MEMBERS {
            let connection = load.connection_to(member);
            let response = connection.call::<DefragmentResponse>(Method::Defragment, &DefragmentRequest {}).await;
            if let Err(error) = response {
                load.complain(&error);
            }
        }
    }
}
