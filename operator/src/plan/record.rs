//! Keeps the record's member list equal to the Raft configuration, and advances or ends the operation that changed it.
//! The configuration is authoritative; the record is the fallback when there is no quorum.

use crate::observed::{Configuration, ObservedRecord};
use crate::reason::StallReason;
use crate::record::{Disk, Operation, Record, RecordedMember, Work};

use super::guard::{Guard, guard};
use super::operation::{advance, complete};
use super::{Action, Context, Step};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let configuration = context.observed.configuration.as_ref()?;
    let members = match members(context, record, configuration) {
        Ok(members) => members,
        Err(step) => return Some(*step),
    };
    let operation = operation(context, record, configuration);
    if members == record.members && operation == record.operation {
        return None;
    }
    let mut record = record.clone();
    record.members = members;
    record.operation = operation;
    let action = Action::write_record(record, resource_version, "the membership is recorded");
    Some(Step::act(action, "the configuration differs from the record"))
}

fn members(
    context: Context<'_>,
    record: &Record,
    configuration: &Configuration,
) -> Result<Vec<RecordedMember>, Box<Step>> {
    let mut members = Vec::new();
    for member in &configuration.members {
        // `identity` has already stalled on members with foreign names.
        let Some(ordinal) = context.desired.ordinal(&member.name) else { continue };
        let Some(disk) = disk_of(record, ordinal, member.id) else {
            return Err(Box::new(Step::stall(
                StallReason::UnknownMember,
                format!(
                    "member {} ({}) is in the configuration but not in the record: remove it with `quoratectl member remove {}`",
                    member.id, member.name, member.id
                ),
            )));
        };
        members.push(RecordedMember { ordinal, disk, voter: !member.learner });
    }
    members.sort_by_key(|member| member.ordinal);
    Ok(members)
}

fn disk_of(record: &Record, ordinal: u32, id: crate::crd::id::Id) -> Option<Disk> {
    let recorded = record.members.iter().map(|member| (member.ordinal, &member.disk));
    let operations = record.operation.iter().chain(&record.postponed);
    let under_way = operations.filter(|operation| !matches!(operation.work, Work::Retire { .. }));
    let joining = under_way.filter_map(|operation| Some((operation.ordinal, operation.disk()?)));
    recorded
        .chain(joining)
        .find(|(recorded, disk)| *recorded == ordinal && disk.member_id == id)
        .map(|(_, disk)| disk.clone())
}

/// The operation under this configuration: a join ends with the promotion, and a removal continues with retiring the
/// volume.
fn operation(context: Context<'_>, record: &Record, configuration: &Configuration) -> Option<Operation> {
    let operation = record.operation.as_ref()?;
    let configured = |id| configuration.members.iter().find(|member| member.id == id);
    match &operation.work {
        Work::Join { disk: Some(disk) } if configured(disk.member_id).is_some_and(|member| !member.learner) => None,
        Work::Join { disk: Some(disk) } if configured(disk.member_id).is_some() && !is_recorded(record, disk) => {
            Some(advance(context, operation, operation.work.clone()))
        }
        Work::Remove { disk, reason } if guard(Guard::MemberGone, configured(disk.member_id).is_none()) => {
            Some(advance(context, operation, Work::Retire { disk: disk.clone(), reason: *reason }))
        }
        _ => Some(complete(context, operation)),
    }
}

fn is_recorded(record: &Record, disk: &Disk) -> bool {
    record.members.iter().any(|member| member.disk.member_id == disk.member_id)
}
