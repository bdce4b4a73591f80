//! The record: the operator's persistent state for one cluster, written ahead of every action.
//!
//! It is stored in the ConfigMap `NAME-latch`, which has no owner reference and therefore outlives a `QuorateCluster`
//! whose volumes are retained. The status is only a view of it.

mod operation;
mod restore;
mod template_revision;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::crd::id::Id;
use crate::crd::raft::Timers;
use crate::desired::claim::Claim;
use crate::desired::{Limits, TEMPLATE_EPOCH, Template};

pub use crate::compat::in_record::*;
pub use operation::{Operation, RemovalReason, Work};
pub use restore::{InPlaceRestore, RestoreStage};
pub use template_revision::{Finalized, PodReplacement, TemplateRevision, TemplateRevisions};

/// Format of a record whose pods all have the bootstrap template.
pub const FORMAT: u32 = 1;
/// Format of a record with further template revisions. Operator versions without them leave such a record alone.
pub const FORMAT_WITH_REVISIONS: u32 = 2;
/// Format while a member is removed for a reason that earlier operator versions do not know. The format is lowered
/// afterwards, so that they can take over again.
const FORMAT_WITH_REASONS: u32 = 3;
/// Likewise temporary: used until a recovery has replaced the last old member, and while members run on volume copies.
const FORMAT_WITH_RECOVERY: u32 = 4;
/// Likewise temporary: used during an in-place restore.
const FORMAT_WITH_RESTORE: u32 = 5;
/// Records with a higher format are left alone.
const FORMAT_MAX: u32 = FORMAT_WITH_RESTORE;

/// The record of one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub format: u32,
    pub cluster_id: Id,
    /// UID of the `QuorateCluster` that owns the volumes.
    pub owner_uid: String,
    /// UID of the previous owner, if the volumes were adopted. Its CAs are taken over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_from: Option<String>,
    pub phase: Phase,
    /// The disk that the cluster was or will be bootstrapped on.
    pub founder: Disk,
    /// Whether the members are on copies of their disks, one of which has to be chosen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copied: bool,
    /// Members by ordinal, from the last linearizable read of the configuration.
    pub members: Vec<RecordedMember>,
    /// Version of the renderer with which the template is known to be good.
    pub template_epoch: u32,
    /// The last known good template, which a pod gets if it is recreated at any moment.
    pub template: Template,
    /// The revision number of `template`, and the other template revisions.
    #[serde(default, skip_serializing_if = "TemplateRevisions::is_first")]
    pub editions: TemplateRevisions,
    /// The current operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// Operations that yielded to a more urgent one, and resume after it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub postponed: Vec<Operation>,
    /// Members whose volume is bound to a node that was deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub homeless: Vec<LostNodeMember>,
    /// Set from a scale-in until the placement of the remaining members was checked. Earlier operators ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<Rebalance>,
    /// The PersistentVolumes of the members' PVCs. Earlier operators ignore it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bound_volumes: BoundVolumes,
    /// The current in-place restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<InPlaceRestore>,
    /// When an in-place restore last replaced the cluster. Earlier backups belong to its predecessor. Earlier operators ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Timestamp>,
    /// The settings that are pushed to running members.
    pub tuning: Tuning,
}

/// The UID of each PVC's PersistentVolume, by the UID of the PVC; `None` if the operator may not read it.
pub type BoundVolumes = BTreeMap<String, Option<String>>;

/// The progress of bootstrap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// `Found` may or may not have reached the disk in `founder`.
    Founding,
    Founded,
}

/// A member's storage: the id of its data directory, and the UIDs of its data and WAL PVCs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Disk {
    pub member_id: Id,
    pub disk_id: String,
    pub pvc_uid: String,
    /// UID of the WAL PVC, if the WAL has a separate volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_pvc_uid: Option<String>,
}

impl Disk {
    /// Its PVCs with their UIDs.
    pub fn claims(&self) -> impl Iterator<Item = (Claim, &str)> {
        let wal = self.wal_pvc_uid.as_deref().map(|uid| (Claim::Wal, uid));
        std::iter::once((Claim::Data, self.pvc_uid.as_str())).chain(wal)
    }
}

/// A member of the configuration and the disk it was added for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordedMember {
    pub ordinal: u32,
    #[serde(flatten)]
    pub disk: Disk,
    pub voter: bool,
}

/// A member that is unschedulable because its node was deleted, and when that was noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LostNodeMember {
    pub ordinal: u32,
    pub since: Timestamp,
}

/// The last step that changed the placement of the members, with the number of their nodes before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Rebalance {
    ScaledIn { nodes: usize },
    Moved { nodes: usize },
}

/// Live settings with their generation, which only increases.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tuning {
    pub generation: u64,
    /// The generation that last changed the timers; 0 for the bootstrap timers, which were never pushed.
    #[serde(default)]
    pub timers_generation: u64,
    pub timers: Timers,
    /// When the timers last changed; `None` if they never did, or if an earlier operator version did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers_changed_at: Option<Timestamp>,
    pub limits: Limits,
}

impl Tuning {
    /// The settings that the members of a new cluster start with.
    pub fn at_bootstrap(timers: Timers, limits: Limits) -> Self {
        Self { generation: 0, timers_generation: 0, timers, timers_changed_at: None, limits }
    }
}

/// Why a ConfigMap is not a usable record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "the record has format {found}, but this operator supports only up to {FORMAT_MAX}: run the operator \
         release that wrote it"
    )]
    Newer { found: u32 },
    #[error(
        "the pods were rendered with template epoch {found}, but this operator supports only up to \
         {TEMPLATE_EPOCH}: run the operator release that wrote the record"
    )]
    NewerTemplate { found: u32 },
    #[error(
        "cannot parse the record ({detail}): delete the ConfigMap, and the operator rebuilds it from the members \
         and their PVCs"
    )]
    Unreadable { detail: String },
}

impl Record {
    /// Parses the record. The format is checked first, so that a newer record is reported as such and not as corrupt.
    pub fn parse(text: &str) -> Result<Self, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Head {
            format: u32,
            #[serde(default)]
            template_epoch: u32,
        }
        let unreadable = |error: serde_json::Error| Error::Unreadable { detail: error.to_string() };
        let head: Head = serde_json::from_str(text).map_err(unreadable)?;
        if head.format > FORMAT_MAX {
            return Err(Error::Newer { found: head.format });
        }
        if head.template_epoch > TEMPLATE_EPOCH {
            return Err(Error::NewerTemplate { found: head.template_epoch });
        }
        let mut record: Self = serde_json::from_str(text).map_err(unreadable)?;
        if record.format >= FORMAT_WITH_REASONS {
            record.format = if record.editions.is_first() { FORMAT } else { FORMAT_WITH_REVISIONS };
        }
        Ok(record)
    }

    /// The record as text.
    pub fn to_text(&self) -> String {
        let mut record = self.clone();
        let formats = self.operation.iter().chain(&self.postponed).map(Operation::format);
        let formats = formats.chain(self.copied.then_some(FORMAT_WITH_RECOVERY));
        let formats = formats.chain(self.restore.as_ref().map(|_| FORMAT_WITH_RESTORE));
        record.format = formats.fold(record.format, u32::max);
        serde_json::to_string_pretty(&record).expect("the record holds only strings, numbers and maps with string keys")
    }

    /// Whether this disk's member may have another cluster id because a recovery is in progress.
    pub fn recovers(&self, disk_id: &str) -> bool {
        self.operation.iter().chain(&self.postponed).any(|operation| operation.recovers(disk_id))
    }

    /// The in-place restore, if it is at this stage.
    pub(crate) fn restore_at(&self, stage: RestoreStage) -> Option<&InPlaceRestore> {
        self.restore.as_ref().filter(|restore| restore.stage == stage)
    }

    /// The member recorded for an ordinal.
    pub fn member(&self, ordinal: u32) -> Option<&RecordedMember> {
        self.members.iter().find(|member| member.ordinal == ordinal)
    }

    /// The ordinal of the member that the current operation adds.
    pub(crate) fn joining(&self) -> Option<u32> {
        Some(self.operation.as_ref().filter(|operation| matches!(operation.work, Work::Join { .. }))?.ordinal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ObservedRecord;
    use crate::plan::fixture;

    #[test]
    fn record_of_a_newer_operator_is_reported_and_left_alone() {
        let desired = fixture::desired(1);
        let ObservedRecord::Present { record, .. } = fixture::running(&desired, 1).record else { panic!("a record") };
        assert_eq!(Record::parse(&record.to_text()), Ok((*record).clone()));
        let newer = Record { format: FORMAT_MAX + 1, ..(*record).clone() };
        assert_eq!(Record::parse(&newer.to_text()), Err(Error::Newer { found: FORMAT_MAX + 1 }));
        let newer = Record { template_epoch: TEMPLATE_EPOCH + 1, ..*record };
        assert_eq!(Record::parse(&newer.to_text()), Err(Error::NewerTemplate { found: TEMPLATE_EPOCH + 1 }));
        assert!(matches!(Record::parse("{}"), Err(Error::Unreadable { .. })));
    }

    #[test]
    fn record_has_the_first_format_until_there_is_another_template_revision() {
        let mut record = Record::parse(WITHOUT_ID).unwrap();
        assert!(record.editions.is_first() && !record.to_text().contains("editions"));
        assert_eq!(record.template_revision(&record.template), Some(0));
        let other = Template { version: "0.2.0".to_owned(), ..record.template.clone() };
        assert_eq!((record.template_revision(&other), record.add_template_revision(other.clone())), (None, 1));
        assert_eq!((record.format, record.template_revision(&other)), (FORMAT_WITH_REVISIONS, Some(1)));
        assert!(record.to_text().contains("\"late\": 0"), "other releases know the turns that were not taken by this");
        assert_eq!(Record::parse(&record.to_text()), Ok(record.clone()));
        let first = record.template.clone();
        record.prove(1);
        assert_eq!((&record.template, record.editions.proven, record.template_revision(&first)), (&other, 1, Some(0)));
        record.prune_template_revisions(1, &other, |_| false);
        assert_eq!(
            (record.template_revision(&first), record.add_template_revision(first)),
            (None, 2),
            "no number is given twice"
        );
        let slower = Template { snapshot_entries: other.snapshot_entries + 1, ..other.clone() };
        assert_eq!(record.template_revision(&slower), None);
        let timers = Timers { heartbeat_milliseconds: 7, election_milliseconds: 70 };
        assert_eq!(record.template_revision(&Template { timers, ..other }), Some(1), "timers need no other pod");
    }

    #[test]
    fn format_is_raised_for_contents_that_earlier_operators_do_not_know() {
        let mut record = Record::parse(WITHOUT_ID).unwrap();
        let disk = record.founder.clone();
        use RemovalReason::{Asked, DiskLost, NodeLost, Recovered};
        for (reason, format) in [(DiskLost, 1), (Asked, 3), (NodeLost, 3), (Recovered, 4)] {
            record.operation = Some(fixture::operation(0, Work::Remove { disk: disk.clone(), reason }));
            let text = record.to_text();
            assert!(text.contains(&format!("\"format\": {format},")), "{text}");
            assert_eq!(Record::parse(&text), Ok(record.clone()), "it is not kept");
        }
        (record.operation, record.copied) = (None, true);
        assert!(record.to_text().contains("\"format\": 4,"), "it would let copies decide together");
        assert_eq!(Record::parse(&record.to_text()), Ok(record));
    }

    #[test]
    fn wal_pvc_is_optional_in_the_record() {
        let desired = fixture::desired_with_wal(1);
        let ObservedRecord::Present { record, .. } = fixture::running(&desired, 1).record else { panic!("a record") };
        let text = record.to_text();
        assert_eq!(Record::parse(&text), Ok((*record).clone()));
        let claims: Vec<_> = record.founder.claims().collect();
        assert_eq!(claims, [(Claim::Data, "pvc-0"), (Claim::Wal, "wal-0")]);
        let without = Record::parse(WITHOUT_ID).unwrap();
        assert_eq!(without.founder.claims().count(), 1);
        assert!(!without.to_text().contains("walPvcUid") && text.contains("\"walPvcUid\": \"wal-0\""));
    }

    #[test]
    fn a_record_of_commit_de479461_is_written_back_unchanged() {
        let text = include_str!("de479461.json");
        assert_eq!(Record::parse(text).unwrap().to_text().trim_end(), text.trim_end());
    }

    /// Written by an operator version whose operations had neither ids nor deadlines.
    const WITHOUT_ID: &str = include_str!("without_operation_id.json");

    #[test]
    fn operation_of_an_operator_that_knew_no_ids_is_read() {
        let record = Record::parse(WITHOUT_ID).unwrap();
        let operation = record.operation.clone().unwrap();
        let disk = record.members[2].disk.clone();
        assert_eq!(operation.work, Work::Remove { disk, reason: RemovalReason::ScaleIn });
        assert_eq!((operation.id, operation.deadline, operation.attempt), (None, None, 1));
        assert_eq!(operation.started_at, "2026-11-27T04:00:00.123456789Z".parse().unwrap());
        let id = Some(ulid::Ulid::from_parts(7, 7));
        let written = Record { operation: Some(Operation { id, ..operation }), ..record };
        assert_eq!(Record::parse(&written.to_text()), Ok(written));
    }
}
