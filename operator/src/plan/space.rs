//! Handles full volumes and the quota. A full volume is expanded up to `spec.storage.maxSize`. When the data reaches
//! its quota, the history is compacted if `spec.maintenance.compactWhenFull` allows that, and the NOSPACE alarm is
//! disarmed as soon as there is free space again. That needs no defragmentation: the quota counts only space in use,
//! and a database cannot be rewritten on a full disk anyway.

use jiff::{SignedDuration, Timestamp};

use crate::crd::id::Id;
use crate::desired::claim::Claim;
use crate::desired::{Desired, Limits};
use crate::observed::{MEBIBYTE, MemberPhase, MemberState, Observed, ObservedVolume, StandbyPhase};
use crate::reason::ConditionReason;

use super::facts::responding;
use super::{Action, Context, Facts, Step};

/// The alarm is disarmed once the quota divided by this is free, and enough for the largest request. Otherwise the next
/// writes would raise it again.
const HEADROOM_DIVISOR: i64 = 20;
/// Minimum interval between two expansions of a volume, because the member must first notice the new size. (Some clouds
/// allow an expansion only every few hours anyway.)
const EXPANSION_INTERVAL_MIN: SignedDuration = SignedDuration::from_mins(10);

/// A lack of space, and what is done about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The disk of this member is full, and this size is requested for its volume.
    Enlarge { ordinal: u32, size: String },
    /// The disk is full, and its volume is growing or has just grown.
    Enlarging { ordinal: u32 },
    /// The disk is full, and only an administrator can free space.
    DiskFull { ordinal: u32 },
    /// This member's separate WAL volume is full.
    LogDiskFull { ordinal: u32 },
    /// The data has reached its quota, and the history before this revision is compacted.
    Compact { revision: i64 },
    /// This member's NOSPACE alarm is still raised, but there is free space again.
    Disarm { member: Id },
    /// The data has reached this member's quota, and only an administrator can free space.
    QuotaReached { member: Id },
    /// As `QuotaReached`, but the operator cannot disarm the alarm in the members' release, either.
    QuotaReachedEarlier { member: Id },
}

impl Shortage {
    /// The reason in the condition.
    pub fn reason(&self) -> &'static str {
        self.condition_reason().as_str()
    }

    pub(crate) fn condition_reason(&self) -> ConditionReason {
        match self {
            Self::Enlarge { .. } | Self::Enlarging { .. } => ConditionReason::Enlarging,
            Self::DiskFull { .. } | Self::LogDiskFull { .. } => ConditionReason::DiskFull,
            Self::Compact { .. } => ConditionReason::Compacting,
            Self::Disarm { .. } => ConditionReason::Disarming,
            Self::QuotaReached { .. } | Self::QuotaReachedEarlier { .. } => ConditionReason::QuotaReached,
        }
    }

    /// The member whose disk is full; `None` for a quota shortage.
    pub(crate) fn full_disk(&self) -> Option<u32> {
        match self {
            Self::Enlarge { ordinal, .. }
            | Self::Enlarging { ordinal }
            | Self::DiskFull { ordinal }
            | Self::LogDiskFull { ordinal } => Some(*ordinal),
            _ => None,
        }
    }

    /// Whether it lasts until an administrator acts.
    pub(crate) fn needs_administrator(&self) -> bool {
        !self.is_acted_on() && !matches!(self, Self::Enlarging { .. })
    }

    /// Whether the operator does something about it.
    fn is_acted_on(&self) -> bool {
        matches!(self, Self::Enlarge { .. } | Self::Compact { .. } | Self::Disarm { .. })
    }

    /// The message in the condition.
    pub fn message(&self, desired: &Desired) -> String {
        let message = self.words(desired);
        // While the cluster is paused, nothing is done about it.
        let is_held = desired.paused && self.is_acted_on();
        if is_held { format!("{message}, once the cluster is not paused any more") } else { message }
    }

    fn words(&self, desired: &Desired) -> String {
        let disk = |ordinal: &u32| format!("the disk of {} is full", desired.pod(*ordinal));
        match self {
            Self::Enlarge { ordinal, size } => format!("{}; the operator expands its volume to {size}", disk(ordinal)),
            Self::Enlarging { ordinal } => format!("{}; its volume is being expanded", disk(ordinal)),
            Self::DiskFull { ordinal } => format!("{}: raise spec.storage.size, or free up space on it", disk(ordinal)),
            Self::LogDiskFull { ordinal } => {
                let pod = desired.pod(*ordinal);
                format!("the WAL disk of {pod} is full: raise spec.storage.walStorage.size, or free up space on it")
            }
            Self::Compact { .. } => "the database has reached its quota; the operator compacts the history".to_owned(),
            Self::Disarm { member } => {
                format!("member {member} raised NOSPACE and has free space again; the operator disarms the alarm")
            }
            Self::QuotaReached { .. } => "the database has reached its quota (alarm NOSPACE): raise spec.limits.quotaBytes, or delete keys and compact the history; the operator then disarms the alarm".to_owned(),
            Self::QuotaReachedEarlier { .. } => {
                "the database has reached its quota (alarm NOSPACE): raise spec.limits.quotaBytes, or compact and disarm".to_owned()
            }
        }
    }
}

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, facts, now, .. } = context;
    shortages(desired, observed, facts, now).into_iter().find_map(|shortage| {
        let why = shortage.message(desired);
        let action = match shortage {
            Shortage::Enlarge { ordinal, size } => {
                let volume = observed.volumes.get(&ordinal)?;
                let (uid, resource_version) = (volume.uid.clone(), volume.resource_version.clone());
                Action::ResizeVolume { claim: Claim::Data, ordinal, uid, resource_version, size }
            }
            Shortage::Compact { revision } => Action::Compact { revision },
            Shortage::Disarm { member } => Action::Disarm { member },
            Shortage::Enlarging { .. }
            | Shortage::DiskFull { .. }
            | Shortage::LogDiskFull { .. }
            | Shortage::QuotaReached { .. }
            | Shortage::QuotaReachedEarlier { .. } => return None,
        };
        Some(Step::act(action, why))
    })
}

/// All shortages: full disks by ordinal, then the quota.
pub fn shortages(desired: &Desired, observed: &Observed, facts: &Facts, now: Timestamp) -> Vec<Shortage> {
    let full = responding(observed).filter(|(_, state)| state.disk_full);
    let mut all: Vec<Shortage> = full.map(|(ordinal, state)| of_disk(desired, observed, now, ordinal, state)).collect();
    all.extend(of_quota(desired, observed, facts));
    all
}

fn of_disk(desired: &Desired, observed: &Observed, now: Timestamp, ordinal: u32, state: &MemberState) -> Shortage {
    // A separate WAL volume grows only through the spec. Only a running member can report which of its two disks is
    // full.
    let log = observed.wal_volumes.get(&ordinal);
    if let Some(log) = log.filter(|_| state.log_disk_full) {
        return if log.is_resizing() { Shortage::Enlarging { ordinal } } else { Shortage::LogDiskFull { ordinal } };
    }
    let is_of_data = state.phase == MemberPhase::Running || log.is_none();
    let is_member = observed.record.record().is_some_and(|record| record.member(ordinal).is_some());
    let Some(volume) = observed.volumes.get(&ordinal).filter(|one| is_of_data && is_member && !one.deleting) else {
        return Shortage::DiskFull { ordinal };
    };
    let has_just_grown = volume.resized_at.is_some_and(|at| now.duration_since(at) < EXPANSION_INTERVAL_MIN);
    if volume.is_resizing() || has_just_grown {
        return Shortage::Enlarging { ordinal };
    }
    match larger(volume, desired.storage.max_bytes) {
        Some(size) => Shortage::Enlarge { ordinal, size },
        None => Shortage::DiskFull { ordinal },
    }
}

/// One and a half times the size, in whole MiB, up to the limit.
fn larger(volume: &ObservedVolume, max_bytes: Option<i64>) -> Option<String> {
    // A provisioner may give more than was requested.
    let has = volume.request_bytes().max(volume.capacity_bytes())?;
    let wanted = has.saturating_add(has / 2).min(max_bytes?) / MEBIBYTE;
    (wanted.saturating_mul(MEBIBYTE) > has).then(|| format!("{wanted}Mi"))
}

/// The quota shortage, if any. Alarms for a full disk are skipped: the member disarms these itself when it has space
/// again.
fn of_quota(desired: &Desired, observed: &Observed, facts: &Facts) -> Option<Shortage> {
    let states = || responding(observed).map(|(_, state)| state);
    let is_of_disk = |member: Id| states().any(|state| state.member_id == Some(member) && state.disk_full);
    let member = states().flat_map(|state| state.no_space.iter().copied()).find(|member| !is_of_disk(*member))?;
    let leader = states().find(|state| state.member_id.is_some() && state.member_id == facts.leader);
    let Some(leader) = leader.filter(|_| observed.configuration.is_some()) else {
        return Some(Shortage::QuotaReached { member });
    };
    if leader.lacks_maintenance() {
        return Some(Shortage::QuotaReachedEarlier { member });
    }
    let votes = |state: &&MemberState| facts.voters.values().any(|id| state.member_id == Some(*id));
    if states().filter(votes).all(has_headroom) {
        return Some(Shortage::Disarm { member });
    }
    let can_compact = desired.maintenance.compacts_when_full
        && leader.compact_revision < leader.revision
        && leader.standby.phase == StandbyPhase::Primary;
    Some(match can_compact {
        true => Shortage::Compact { revision: leader.revision },
        false => Shortage::QuotaReached { member },
    })
}

fn has_headroom(state: &MemberState) -> bool {
    let Limits { quota_bytes: quota, request_bytes_max, .. } = state.limits;
    let largest = i64::try_from(request_bytes_max).unwrap_or(i64::MAX);
    // A request may be allowed although it is larger than the whole quota; it never fits.
    let spare = (quota / HEADROOM_DIVISOR).max(largest).min(quota / 2);
    // The quota is not positive if there is none.
    quota <= 0 || state.db_in_use_bytes <= quota - spare
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::state_of;
    use crate::plan::{fixture, plan};

    fn at(minutes: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes)
    }

    /// The action of this reconcile, and the reasons in the condition.
    fn outcome(desired: &Desired, observed: &Observed, minutes: i64) -> (Option<Action>, Vec<&'static str>) {
        let decision = plan(desired, observed, at(minutes), 7);
        let reported = shortages(desired, observed, &decision.facts, at(minutes));
        let action = match decision.step {
            Step::Act { action, .. } => Some(action),
            _ => None,
        };
        (action, reported.iter().map(Shortage::reason).collect())
    }

    #[test]
    fn reaching_the_quota_compacts_the_history_if_allowed_and_then_disarms_the_alarm() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        for ordinal in 0..3 {
            let state = state_of(&mut observed, ordinal);
            (state.revision, state.compact_revision) = (900, 100);
            (state.db_in_use_bytes, state.db_size_bytes) = (desired.limits.quota_bytes, desired.limits.quota_bytes);
            state.no_space = vec![fixture::member(1)];
        }
        assert_eq!(outcome(&desired, &observed, 0), (None, vec!["QuotaReached"]), "nobody allowed it");
        desired.maintenance.compacts_when_full = true;
        assert_eq!(outcome(&desired, &observed, 0), (Some(Action::Compact { revision: 900 }), vec!["Compacting"]));
        for ordinal in 0..3 {
            state_of(&mut observed, ordinal).compact_revision = 900;
        }
        assert_eq!(outcome(&desired, &observed, 0), (None, vec!["QuotaReached"]), "the last versions fill it");
        for ordinal in 0..3 {
            state_of(&mut observed, ordinal).db_in_use_bytes = 1;
        }
        let disarm = Action::Disarm { member: fixture::member(1) };
        assert_eq!(outcome(&desired, &observed, 0), (Some(disarm), vec!["Disarming"]));
        observed.configuration = None;
        assert_eq!(
            outcome(&desired, &observed, 0),
            (None, vec!["QuotaReached"]),
            "without a quorum nothing is decided"
        );
    }

    #[test]
    fn alarm_stays_until_every_voter_has_enough_headroom() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let quota = desired.limits.quota_bytes;
        state_of(&mut observed, 0).no_space = vec![fixture::member(0)];
        state_of(&mut observed, 2).db_in_use_bytes = quota - quota / HEADROOM_DIVISOR + 1;
        assert_eq!(outcome(&desired, &observed, 0).1, ["QuotaReached"]);
        state_of(&mut observed, 2).db_in_use_bytes -= 1;
        assert_eq!(outcome(&desired, &observed, 0).1, ["Disarming"]);
        // A twentieth of a small quota is less than one request.
        for ordinal in 0..3 {
            let state = state_of(&mut observed, ordinal);
            (state.limits.quota_bytes, state.limits.request_bytes_max) = (16 << 20, 2 << 20);
            state.db_in_use_bytes = (14 << 20) + 1;
        }
        let reported = |observed: &Observed| {
            let facts = Facts::new(&desired, observed);
            shortages(&desired, observed, &facts, at(0)).iter().map(Shortage::reason).collect::<Vec<_>>()
        };
        assert_eq!(reported(&observed), ["QuotaReached"]);
        for ordinal in 0..3 {
            state_of(&mut observed, ordinal).db_in_use_bytes -= 1;
        }
        assert_eq!(reported(&observed), ["Disarming"]);
    }

    #[test]
    fn alarm_is_left_to_the_administrator_on_a_release_without_maintenance_support() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        state_of(&mut observed, 0).no_space = vec![fixture::member(0)];
        state_of(&mut observed, 0).supports_maintenance = false;
        assert_eq!(outcome(&desired, &observed, 0), (None, vec!["QuotaReached"]));
        let facts = Facts::new(&desired, &observed);
        let reported = shortages(&desired, &observed, &facts, at(0))[0].message(&desired);
        assert!(reported.ends_with("or compact and disarm"), "{reported}");
    }

    #[test]
    fn full_volume_grows_by_half_until_it_reaches_the_maximum() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        (state_of(&mut observed, 1).disk_full, state_of(&mut observed, 1).no_space) = (true, vec![fixture::member(1)]);
        assert_eq!(outcome(&desired, &observed, 0), (None, vec!["DiskFull"]), "nobody allowed it");
        desired.storage.max_bytes = Some(2 << 30);
        let (mut sizes, mut minutes) = (Vec::new(), 0);
        while let (Some(Action::ResizeVolume { ordinal: 1, size, .. }), _) = outcome(&desired, &observed, minutes) {
            let volume = observed.volumes.get_mut(&1).unwrap();
            (volume.request, volume.resized_at) = (size.clone(), Some(at(minutes)));
            assert_eq!(outcome(&desired, &observed, minutes + 60), (None, vec!["Enlarging"]), "it is being given");
            observed.volumes.get_mut(&1).unwrap().capacity = Some(size.clone());
            assert_eq!(outcome(&desired, &observed, minutes + 9), (None, vec!["Enlarging"]), "its member looks at it");
            minutes += 10;
            sizes.push(size);
        }
        assert_eq!(sizes, ["1536Mi", "2048Mi"]);
        assert_eq!(outcome(&desired, &observed, minutes).1, ["DiskFull"]);
        // A size that the operator requested is reduced again only if the volume has not grown to it.
        state_of(&mut observed, 1).disk_full = false;
        state_of(&mut observed, 1).no_space.clear();
        assert_eq!(outcome(&desired, &observed, minutes), (None, Vec::new()));
        observed.volumes.get_mut(&1).unwrap().capacity = Some("1Gi".to_owned());
        assert_eq!(outcome(&desired, &observed, minutes).0, None, "it may still be");
        desired.storage.max_bytes = None;
        let (Some(Action::ResizeVolume { ordinal: 1, size, .. }), _) = outcome(&desired, &observed, minutes) else {
            panic!("it goes back")
        };
        assert_eq!(size, "1025Mi", "the API server refuses what the volume has");
    }

    #[test]
    fn full_wal_volume_does_not_expand_the_data_volume() {
        let mut desired = fixture::desired_with_wal(3);
        desired.storage.max_bytes = Some(2 << 30);
        let mut observed = fixture::running(&desired, 3);
        (state_of(&mut observed, 1).disk_full, state_of(&mut observed, 1).log_disk_full) = (true, true);
        assert_eq!(outcome(&desired, &observed, 0), (None, vec!["DiskFull"]));
        let facts = Facts::new(&desired, &observed);
        let reported = shortages(&desired, &observed, &facts, at(0))[0].message(&desired);
        assert!(reported.contains("raise spec.storage.walStorage.size"), "{reported}");
        observed.wal_volumes.get_mut(&1).unwrap().request = "2Gi".to_owned();
        assert_eq!(outcome(&desired, &observed, 0).1, ["Enlarging"], "a person has raised it");
        observed.wal_volumes.get_mut(&1).unwrap().request = "1Gi".to_owned();
        state_of(&mut observed, 1).log_disk_full = false;
        assert_eq!(outcome(&desired, &observed, 0).1, ["Enlarging"]);
    }

    #[test]
    fn volume_that_is_larger_than_requested_grows_from_its_capacity() {
        let volume = ObservedVolume { capacity: Some("10Gi".to_owned()), ..fixture::volume(0) };
        assert_eq!(larger(&volume, Some(100 << 30)).as_deref(), Some("15360Mi"));
        assert_eq!(larger(&volume, Some(8 << 30)), None);
    }
}
