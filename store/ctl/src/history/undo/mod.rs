//! Undo: a three-way merge of each key, between its version before a mistake, after the mistake, and now.
//!
//! `from_history`, `from_backup`, `from_export` or `from_file` makes a [`Plan`], and `apply` writes it as ordinary transactions.
//!
//! Invariant: a step is written only if its key still has the revision that the plan saw. Applying a plan twice is therefore harmless, and
//! an interrupted undo is resumed by planning it again.

mod apply;
mod dependencies;
pub(crate) mod from_backup;
pub(crate) mod from_export;
pub(crate) mod from_file;
mod from_history;
mod kubernetes;
mod planner;
mod spool;

use bytes::Bytes;
use quorate_api::admin::key_change::Kind;
use quorate_api::admin::{Commit, CommitFilter};
use quorate_api::mvccpb::KeyValue;
use serde::Serialize;

use super::{Error, Keys, show};
use crate::value::Traits;
pub(crate) use from_history::plan;
use spool::{Span, Spool};

/// The changes to undo.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    pub keys: Keys,
    /// The revision to return to, and the last one to undo.
    pub from: i64,
    pub until: i64,
    pub filter: CommitFilter,
    /// Whether the user has chosen `until`, and so expects a change in the period.
    pub has_end: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Options {
    /// Overwrites changes that are not selected.
    pub force: bool,
    pub lost_lease: LostLease,
    /// Limits the plan to a Kubernetes namespace and its objects.
    pub namespace: Option<String>,
}

impl Options {
    fn selects(&self, key: &[u8], traits: &Traits) -> bool {
        self.namespace.as_ref().is_none_or(|namespace| traits.is_in_namespace(key, namespace))
    }
}

pub(crate) const NO_CHANGE: &str =
    "these keys did not change in that revision or period; `quoratectl log` lists the changes";

/// The error for a selection without any key, now or then.
pub(crate) fn no_match(keys: &Keys, options: &Options) -> Error {
    Error::NoMatch(match options.namespace {
        _ if keys.range_end.is_empty() => {
            "this key did not exist in that period; for all keys with this prefix, pass --prefix"
        }
        Some(_) => "no object of this namespace existed under this prefix, or changed in that period",
        None => "no such key existed in that period",
    })
}

/// What happens to a key whose lease no longer exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LostLease {
    Skip,
    /// It is restored without a lease.
    Detach,
    /// It is attached to a new lease with this TTL in seconds.
    Renew(i64),
}

impl LostLease {
    pub fn parse(text: &str) -> Result<LostLease, Error> {
        let seconds = || crate::go::duration::parse(text).ok().and_then(|ttl| i64::try_from(ttl.as_secs()).ok());
        match text {
            "skip" => Ok(LostLease::Skip),
            "detach" => Ok(LostLease::Detach),
            _ => seconds().filter(|seconds| *seconds > 0).map(LostLease::Renew).ok_or_else(|| {
                Error::Value(
                    text.to_owned(),
                    "a way to handle lost leases: use skip, detach, or the TTL of a new lease, such as 1h",
                )
            }),
        }
    }
}

/// A change that the undo would overwrite.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Conflict {
    /// The revision is 0 if it is unknown.
    Later(i64, Option<Box<Commit>>),
    Interleaved,
    /// An export lacks the current version, and its fork is only estimated.
    NotInExport,
}

/// Why a key is left as it is.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Skip {
    Conflict(Conflict),
    ChangedAfterPlan,
    LeaseGone(i64),
    BeingDeleted,
    /// Replacing a Kubernetes object in place with one of another UID would orphan its dependents.
    Recreated,
    /// The owner of a Kubernetes object is skipped, and would no longer match its dependents.
    OwnerSkipped,
    /// A Kubernetes object was restored, but did not stay.
    DeletedAgain,
    /// A Kubernetes object was written, and then edited, replaced or recreated.
    Overwritten,
    /// An encrypted object was written again, and may be terminating.
    Unverifiable,
    /// A cascading deletion has reached it after the plan was made.
    DeletedAfterPlan,
    /// This owner, namespace or CRD is missing or terminating.
    DependencyGone(String),
    TooLarge,
}

/// The version that a step restores.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Target {
    value: Span,
    revision: i64,
    lease: i64,
    is_lease_gone: bool,
    /// Whether this is an earlier version than the one asked for, because that had a `deletionTimestamp`.
    is_earlier: bool,
}

/// What the undo does to one key.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Step {
    pub key: Bytes,
    /// `None` deletes the key.
    target: Option<Target>,
    /// The key's revision when the plan was made; 0 if it did not exist.
    pub expected: i64,
    /// The order of the writes: the level of the key below its restored owners, then its create revision.
    order: (usize, i64),
    overwrites: Option<Conflict>,
    /// Of the version that is written, or for a deletion of the one that is deleted.
    traits: Traits,
    /// `Traits::metadata` of the version that the step replaces.
    replaced_metadata: [u64; 2],
    pub skip: Option<Skip>,
}

#[derive(Debug)]
pub(crate) struct Plan {
    /// In key order.
    pub steps: Vec<Step>,
    /// The selected keys, and the revision at which they were planned. `apply` then reports a cascading deletion that has continued.
    pub scope: Option<(Keys, i64)>,
    cluster_id: u64,
    /// A recovery keeps the cluster id, but may reuse the revisions that the steps expect.
    timeline: Option<u64>,
    options: Options,
    values: Spool,
}

/// The number of steps of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub(crate) struct Summary {
    pub create: usize,
    pub update: usize,
    pub delete: usize,
    pub skip: usize,
}

impl Summary {
    pub fn writes(&self) -> usize {
        self.create + self.update + self.delete
    }
}

impl Conflict {
    fn describe(&self) -> String {
        match self {
            Conflict::Later(0, _) => "a later change".to_owned(),
            Conflict::Later(revision, commit) => {
                format!("a later change ({})", show::revision(*revision, commit.as_deref()))
            }
            Conflict::NotInExport => "a version that the export lacks; set the fork with --after".to_owned(),
            Conflict::Interleaved => "a change between the selected ones".to_owned(),
        }
    }
}

impl Step {
    /// `create`, `update`, `delete` or `skip`.
    pub fn action(&self) -> &'static str {
        if self.skip.is_some() { "skip" } else { self.kind().name() }
    }

    /// What can go wrong in Kubernetes.
    fn caution(&self) -> Option<String> {
        let Traits { owners, has_finalizers, is_service, has_pod_ips, encryption_key, .. } = &self.traits;
        match (self.kind(), owners.first(), encryption_key) {
            (Kind::Delete, ..) => {
                has_finalizers.then(|| "its finalizers do not run, unless you delete it with kubectl".to_owned())
            }
            (.., Some(key)) => Some(format!(
                "the API server must still have the encryption key {key}; a deletionTimestamp is not detected"
            )),
            (Kind::Create, ..) if *is_service => Some("its cluster IP and node ports must still be free".to_owned()),
            _ if *has_pod_ips => Some("its old pod IPs may belong to other pods by now".to_owned()),
            (_, Some(owner), _) if self.order.0 == 0 => {
                Some(format!("Kubernetes deletes it again unless its owner {} exists", owner.1))
            }
            _ => None,
        }
    }

    fn kind(&self) -> Kind {
        match (self.target, self.expected) {
            (None, _) => Kind::Delete,
            (_, 0) => Kind::Create,
            _ => Kind::Update,
        }
    }
}

impl Plan {
    pub fn summary(&self) -> Summary {
        let mut summary = Summary::default();
        for step in &self.steps {
            *match step.kind() {
                _ if step.skip.is_some() => &mut summary.skip,
                Kind::Create => &mut summary.create,
                Kind::Update => &mut summary.update,
                Kind::Delete => &mut summary.delete,
            } += 1;
        }
        summary
    }

    /// Why a step is skipped, or what is special about it; empty if nothing is.
    pub fn note(&self, step: &Step) -> String {
        match &step.skip {
            Some(Skip::Conflict(conflict)) => return format!("it has {}", conflict.describe()),
            Some(Skip::ChangedAfterPlan) => return "it was changed after the plan was made".to_owned(),
            Some(Skip::LeaseGone(id)) => return format!("its lease {id:x} is gone"),
            Some(Skip::BeingDeleted) => return "every version that is left has a deletionTimestamp".to_owned(),
            Some(Skip::Recreated) => {
                return "it was recreated with another UID: delete it with kubectl first".to_owned();
            }
            Some(Skip::OwnerSkipped) => return "its owner is skipped".to_owned(),
            Some(Skip::DeletedAgain) => {
                return "Kubernetes deleted it again: check that its owners and its namespace exist".to_owned();
            }
            Some(Skip::Overwritten) => {
                return "a controller or a client has overwritten it since: correct its owner or its manifest first"
                    .to_owned();
            }
            Some(Skip::Unverifiable) => {
                return "it was restored, and then written again; it is encrypted, so check it with kubectl".to_owned();
            }
            Some(Skip::DependencyGone(name)) => return format!("{name} is missing or terminating: restore it first"),
            Some(Skip::DeletedAfterPlan) => {
                return "Kubernetes deleted it after the plan was made: repeat the undo without --until".to_owned();
            }
            Some(Skip::TooLarge) => {
                return "its transaction exceeds the request limit: write it with put".to_owned();
            }
            None => {}
        }
        let earlier = step.target.filter(|target| target.is_earlier);
        let lease = step.target.filter(|target| target.is_lease_gone).map(|target| match self.options.lost_lease {
            LostLease::Renew(seconds) => format!("with a new lease of {seconds} s instead of {:x}", target.lease),
            _ => format!("without its lease {:x}", target.lease),
        });
        let notes = [
            step.overwrites.as_ref().map(|conflict| format!("overwrites {}", conflict.describe())),
            earlier.map(|target| format!("as of revision {}, the last without a deletionTimestamp", target.revision)),
            lease,
            step.caution(),
        ];
        notes.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    /// The version that a step restores, with its original lease.
    pub fn target(&self, step: &Step) -> std::io::Result<Option<KeyValue>> {
        let Some(target) = step.target else { return Ok(None) };
        Ok(Some(KeyValue {
            key: step.key.clone(),
            value: self.values.read(target.value)?,
            lease: target.lease,
            ..Default::default()
        }))
    }
}
