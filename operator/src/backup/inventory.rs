//! Detects backups that have disappeared from their destination. The operator has no access to it, so `quoratectl` reports an inventory: with
//! each new backup, and every minute during continuous backup.

use jiff::{SignedDuration, Timestamp};
use quorate_api::backup::FailureReason;

use crate::crd::backup::BackupPhase;
use crate::observed::{Failure, Inventory, Observed, ObservedBackup};
use crate::reason::BackupReason;

use super::{Act, status};

/// Covers the truncation of both times to seconds, and clock skew between operator replicas.
const MARGIN: SignedDuration = SignedDuration::from_secs(5);

impl Inventory {
    /// Whether this inventory of `destination` proves that a backup is gone which was complete before the listing.
    pub(super) fn lacks(&self, destination: &str, backup: &ObservedBackup) -> bool {
        let name = backup.status.name.as_ref().filter(|_| backup.is_complete() && backup.is_stored_in(destination));
        name.is_some_and(|name| {
            let omitted = self.oldest.as_ref().zip(self.newest.first());
            !self.newest.contains(name) && !omitted.is_some_and(|(oldest, first)| (oldest..first).contains(&name))
        })
    }
}

/// UIDs of the complete backups that the continuous backup pod does not find.
pub(crate) fn missing(observed: &Observed) -> Vec<String> {
    let is_missing = |backup: &ObservedBackup| {
        let pod = observed.continuous.as_ref()?;
        let inventory = pod.report.as_ref()?.inventory.as_ref()?;
        let age = SignedDuration::from_secs(inventory.age_seconds.into());
        let is_older = pod.asked_at.duration_since(backup.finished_at()?) > age + MARGIN;
        Some(is_older && inventory.lacks(pod.destination.as_ref()?, backup))
    };
    observed.backups.iter().filter(|one| is_missing(one) == Some(true)).map(|one| one.uid.clone()).collect()
}

/// Reports a takeover of the destination, for example by a clone while this cluster was hibernated.
pub(super) fn taken(observed: &Observed) -> Option<Failure> {
    let pod = observed.continuous.as_ref()?;
    let (owner, destination) = (pod.report.as_ref()?.inventory.as_ref()?.taken_by.as_ref()?, pod.destination.as_ref()?);
    let message = format!(
        "cluster {owner} has taken over {destination}, so a restore of the newest state returns its data: give this cluster another prefix"
    );
    Some(Failure::new(FailureReason::PlaceTaken, message))
}

/// Records that a backup is gone.
pub(super) fn mark(backup: &ObservedBackup, now: Timestamp) -> Option<(Act, String)> {
    status::write_status(backup, BackupPhase::Deleted, BackupReason::Missing.as_str(), message(backup), now, |_| {})
}

pub(super) fn message(backup: &ObservedBackup) -> String {
    let [name, destination] =
        [&backup.status.name, &backup.status.place].map(|text| text.as_deref().unwrap_or_default());
    format!("backup {name} is missing from {destination}: check the lifecycle rules and who can delete objects there")
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::backup::fixture::{asks, complete, time};
    use crate::desired::Desired;
    use crate::observed::{FollowReport, ObservedContinuousBackup};
    use crate::plan::fixture;

    fn listed(destination: &str, inventory: &str) -> Observed {
        let report =
            Some(FollowReport { inventory: serde_json::from_str(inventory).unwrap(), ..FollowReport::default() });
        let pod = ObservedContinuousBackup {
            destination: Some(destination.to_owned()),
            asked_at: time(6),
            report,
            ..ObservedContinuousBackup::default()
        };
        let backups = (1..=5).map(|day| complete(&day.to_string(), day)).collect();
        Observed { continuous: Some(pod), backups, ..fixture::nothing() }
    }

    #[test]
    fn only_a_later_listing_of_the_same_destination_proves_a_loss() {
        for (destination, inventory, expected) in [
            ("s3://b", "{}", "12345"),
            ("s3://b", "null", ""),
            ("s3://former", "{}", ""),
            ("s3://b", r#"{"ageSeconds":86400}"#, "1234"),
            ("s3://b", r#"{"oldest":"2-stored","newest":["4-stored"]}"#, "15"),
            ("s3://b", r#"{"oldest":"1-stored","newest":["1-stored","5-stored"]}"#, "234"),
        ] {
            assert_eq!(missing(&listed(destination, inventory)).concat().replace("uid-", ""), expected, "{inventory}");
        }
    }

    #[test]
    fn status_drops_missing_backups_before_their_objects_are_updated() {
        let desired = Desired { backup: Some(asks("@daily")), ..fixture::desired(3) };
        let health = crate::backup::health(&desired, &listed("s3://b", "{}"), time(6)).unwrap();
        assert_eq!((health.is_good, health.reason.as_str(), health.first, health.last), (false, "Missing", None, None));
    }

    #[test]
    fn backups_are_unhealthy_after_another_cluster_took_the_destination_over() {
        let desired = Desired { backup: Some(asks("@yearly")), ..fixture::desired(3) };
        let observed = listed("s3://b", r#"{"oldest":"1-stored","newest":["6-stored"],"takenBy":"clone"}"#);
        let health = crate::backup::health(&desired, &observed, time(5)).unwrap();
        assert_eq!((health.is_good, health.reason.as_str()), (false, "PlaceTaken"));
    }
}
