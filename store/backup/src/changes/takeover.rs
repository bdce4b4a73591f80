//! A destination belongs to one timeline: the current one, from which the newest state is restored. A recovered or restored cluster cannot
//! know whether it replaces the owner or is a test copy. So it takes over only on request, or if there is evidence that the owner has stopped.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::admin::{Position, StateBegin, timeline};

use super::catalog::Catalog;
use super::plan::Stored;
use super::timeline::{Cause, Timeline, TimelineId};
use crate::history::{archive_of, belongs_to};
use crate::owner::is_followed;
use crate::{Archive, Destination, Error, Key};

/// How long a `follow` may take to restart on a new timeline. It pauses for two seconds first.
const MOVE_POLLS: u32 = 6;
const MOVE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What the caller knows about a takeover.
#[derive(Debug, Clone, Copy, Default)]
pub struct Claim<'a> {
    /// The owner that the user wants to replace, as the error names it.
    pub replaces: Option<&'a str>,
    /// The timeline that the same endpoints served before.
    pub followed: Option<TimelineId>,
    /// The operator has assigned the destination to this cluster.
    pub is_managed: bool,
}

/// Why a timeline may not take a destination over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("has taken it over from this cluster")]
    Replaced,
    #[error("is still running, or its `follow` is")]
    Running,
    #[error("was still running after this cluster had started")]
    Concurrent,
    #[error("may still be running")]
    Unknown,
}

impl Objection {
    pub(crate) fn error(self, own: &Archive, owner: &Stored) -> Error {
        let url = own.destination.url().to_owned();
        Error::TimelineTaken { url, timeline: owner.timeline.id, objection: self, owner: owner_name(own, owner) }
    }
}

/// A copy shares its cluster's name, so only the timeline identifies an owner in the same archive.
fn owner_name(own: &Archive, owner: &Stored) -> String {
    if owner.cluster == own.cluster() { owner.timeline.id.to_string() } else { owner.cluster.clone() }
}

/// The objection that the stored objects give.
fn objection(
    catalog: &Catalog,
    owner: &Stored,
    own: &Timeline,
    is_ended_in_place: bool,
    claim: Claim<'_>,
) -> Option<Objection> {
    // That the owner is silent proves nothing.
    let has_ended = is_ended_in_place || (own.cause != Cause::Recovery && claim.followed == Some(owner.timeline.id));
    if catalog.get(own.id).is_some() {
        Some(Objection::Replaced)
    } else if claim.is_managed {
        None
    } else if owner.tip.time() > own.start.time() {
        Some(Objection::Concurrent)
    } else {
        (!has_ended).then_some(Objection::Unknown)
    }
}

/// Whether a cluster was recovered after a downgrade. It may be a copy, and its backups would not show that.
pub fn is_recovered_without_timeline(begin: &StateBegin) -> bool {
    begin.position.is_none() && begin.timeline.is_some_and(|ended| ended.cause() == timeline::Cause::Recovery)
}

/// Fails unless the timeline of `begin` owns the destination or may take it over. Call it after `owner::check_ownership`, which rejects
/// unrelated clusters, and waits for the heartbeats of an owner on other disks. `descends_from` asks the cluster whether it has been at
/// a position. Returns the owner that was checked.
///
/// # Errors
/// `TimelineTaken`, or an error of the destination or of `descends_from`.
pub async fn ensure_owner<E: From<Error>>(
    destination: &Arc<Destination>,
    key: Option<&Key>,
    begin: &StateBegin,
    claim: Claim<'_>,
    descends_from: impl AsyncFnOnce(Position) -> Result<bool, E>,
) -> Result<Option<TimelineId>, E> {
    let catalog = match Catalog::load(destination, key).await {
        Err(Error::Empty { .. }) => return Ok(None),
        catalog => catalog?,
    };
    // A canceled downgrade, a seeding and a promotion end the previous timeline on the same members. A stale copy can do the same, so it must
    // contain what that timeline has stored. A replacement keeps no such proof, and the other members may outlive a forced one.
    let ended = begin.timeline.filter(|own| own.cause() != timeline::Cause::Recovery);
    let has_ended_owner = match (ended, catalog.timelines.first()) {
        (Some(own), Some(owner)) if own.fork.is_some_and(|fork| fork.timeline == owner.timeline.id.0) => {
            own.cause() == timeline::Cause::Replacement || descends_from(owner.tip.on(owner.timeline.id)).await?
        }
        _ => false,
    };
    check_claim(destination, key, &catalog, (begin, has_ended_owner), claim).await?;
    Ok(catalog.owner())
}

async fn check_claim(
    destination: &Arc<Destination>,
    key: Option<&Key>,
    catalog: &Catalog,
    (begin, has_ended_owner): (&StateBegin, bool),
    claim: Claim<'_>,
) -> Result<(), Error> {
    let Some(owner) = catalog.timelines.first() else {
        return ensure_legacy_owner(destination, catalog, begin, claim);
    };
    // A downgraded cluster reports the timeline that it has ended, until it runs the earlier version.
    let is_owner = match begin.position {
        Some(position) => position.timeline == owner.timeline.id.0,
        None => has_ended_owner || claim.followed == Some(owner.timeline.id),
    };
    let archive = archive_of(destination, key, begin, Timestamp::now()).await?;
    if is_owner || claim.replaces == Some(&owner_name(&archive, owner)) {
        return Ok(());
    }
    if catalog.timelines.iter().all(|stored| stored.bases.is_empty()) {
        return ensure_legacy_owner(destination, catalog, begin, claim);
    }
    let Some((own, _)) = Timeline::of(begin) else {
        let has_taken_over = catalog.legacy.as_ref().is_some_and(|(time, ..)| *time > owner.last_time());
        return if (has_taken_over && !is_recovered_without_timeline(begin)) || claim.is_managed {
            Ok(())
        } else {
            Err(Objection::Unknown.error(&archive, owner))
        };
    };
    let has_same_disks = belongs_to(catalog.archive(owner), begin).await?;
    if let Some(objection) = objection(catalog, owner, &own, has_same_disks && has_ended_owner, claim) {
        return Err(objection.error(&archive, owner));
    }
    if !has_same_disks || !is_followed(catalog.archive(owner), owner.tip.revision).await? {
        return Ok(());
    }
    // The heartbeats may be those of a `follow` that is moving to this timeline.
    for _ in 0..MOVE_POLLS {
        let catalog = Catalog::load(destination, key).await?;
        if catalog.timelines.first().is_none_or(|owner| owner.timeline.id == own.id) {
            return Ok(());
        }
        tokio::time::sleep(MOVE_POLL_INTERVAL).await;
    }
    Err(Objection::Running.error(&archive, owner))
}

/// Backups without a timeline do not show which cluster took them, so a recovered one may be a copy of their owner.
fn ensure_legacy_owner(
    destination: &Destination,
    catalog: &Catalog,
    begin: &StateBegin,
    claim: Claim<'_>,
) -> Result<(), Error> {
    let is_recovered = begin.timeline.is_some_and(|own| own.cause() == timeline::Cause::Recovery);
    match &catalog.legacy {
        Some((.., cluster)) if is_recovered && !claim.is_managed && claim.replaces != Some(cluster) => {
            Err(Error::Taken { url: destination.url().to_owned(), cluster: cluster.clone() })
        }
        _ => Ok(()),
    }
}
