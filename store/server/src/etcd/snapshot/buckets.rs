//! Computes the content of etcd's database from this member's state. [`fill`] is used for both passes over a file, on one view, and for the
//! rows of a backup (`state`).

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use prost::Message;
use quorate_bolt::{Layout, Plan, Writer};
use quorate_core::apply::{self, Alarms, AppliedIndex, EtcdState, each_lease};
use quorate_core::auth::Auth;
use quorate_core::backend::View;
use quorate_core::changes::{auth_rows, lease_row};
use quorate_core::log::ConfState;
use quorate_core::membership::{self, Membership};
use quorate_core::mvcc::{self, State, Wanted};
use quorate_etcd::formats::{DowngradeJson, MemberJson};
use serde::Serialize;

/// Why a state cannot be written as a file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    State(#[from] apply::Error),
    #[error(transparent)]
    File(#[from] quorate_bolt::Error),
}

impl From<mvcc::Error> for Error {
    fn from(error: mvcc::Error) -> Error {
        Error::State(error.into())
    }
}

impl From<membership::RowError> for Error {
    fn from(error: membership::RowError) -> Error {
        Error::State(error.into())
    }
}

/// The row of `meta` that marks a mixed cluster as unattached. etcd ignores it, and keeps it in its snapshots.
pub(super) const UNATTACHED_KEY: &str = "quorateUnattached";

/// The versions in a file.
#[derive(Clone, Copy)]
pub struct Versions<'a> {
    /// The file is for an etcd with this storage version or a newer one. It is empty for etcd 3.5, which has none.
    pub storage: &'a str,
    /// `None` in a backup. The cluster version derives from the members, which are not restored, and an older etcd would not start if it
    /// were set.
    pub cluster: Option<&'a EtcdState>,
}

impl<'a> From<&'a str> for Versions<'a> {
    fn from(storage: &'a str) -> Versions<'a> {
        Versions { storage, cluster: None }
    }
}

/// Receives buckets and their rows in order.
pub(super) trait Target {
    const WANTED: Wanted;
    /// Whether the rows of the bucket `key` are wanted, which are nearly all of the data.
    fn wants_keys(&self) -> bool {
        true
    }
    fn bucket(&mut self, name: &'static str) -> Result<(), quorate_bolt::Error>;
    fn row(&mut self, key: &[u8], value_bytes: usize, value: &[u8]) -> Result<(), quorate_bolt::Error>;
}

/// A layout plan that is aborted as soon as `is_wanted` returns false.
struct Planned<F> {
    plan: Plan,
    is_wanted: F,
}

impl<F: Fn() -> bool> Target for Planned<F> {
    const WANTED: Wanted = Wanted::Lengths;

    fn bucket(&mut self, name: &'static str) -> Result<(), quorate_bolt::Error> {
        self.plan.bucket(name.as_bytes())
    }

    fn row(&mut self, key: &[u8], value_bytes: usize, _: &[u8]) -> Result<(), quorate_bolt::Error> {
        if !(self.is_wanted)() {
            return Err(io::Error::from(io::ErrorKind::BrokenPipe).into());
        }
        self.plan.row(key, value_bytes)
    }
}

impl<W: Write> Target for Writer<W> {
    const WANTED: Wanted = Wanted::Values;

    fn bucket(&mut self, name: &'static str) -> Result<(), quorate_bolt::Error> {
        Writer::bucket(self, name.as_bytes())
    }

    fn row(&mut self, key: &[u8], _: usize, value: &[u8]) -> Result<(), quorate_bolt::Error> {
        Writer::row(self, key, value)
    }
}

/// Computes the file layout for the view.
///
/// # Errors
/// A corrupt row, a database error, or a broken pipe if `is_wanted` returns false.
pub fn plan(view: &dyn View, versions: Versions<'_>, is_wanted: impl Fn() -> bool) -> Result<Layout, Error> {
    let mut planned = Planned { plan: Plan::default(), is_wanted };
    fill(view, versions, &mut planned)?;
    Ok(planned.plan.finish()?)
}

/// Writes the file of the same view and version.
///
/// # Errors
/// As `plan`, or a write to `out` fails.
pub fn write(view: &dyn View, versions: Versions<'_>, layout: Layout, out: impl Write) -> Result<(), Error> {
    let mut writer = Writer::new(out, layout)?;
    fill(view, versions, &mut writer)?;
    writer.finish()?.flush().map_err(quorate_bolt::Error::Io)?;
    Ok(())
}

/// A Raft configuration in etcd's database format.
#[derive(Serialize)]
struct Voters<'a> {
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    voters: &'a [u64],
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    learners: &'a [u64],
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    voters_outgoing: &'a [u64],
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    learners_next: &'a [u64],
    auto_leave: bool,
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("a struct of numbers and strings serialises")
}

pub(super) fn fill<T: Target>(view: &dyn View, versions: Versions<'_>, target: &mut T) -> Result<(), Error> {
    let membership = Membership::load(view)?;
    rows(target, "alarm", &alarms(view)?)?;
    auth(target, &Auth::load(view)?)?;
    rows(target, "cluster", &versions.cluster.map(cluster).unwrap_or_default())?;
    target.bucket("key")?;
    if target.wants_keys() {
        mvcc::versions(view, T::WANTED, |row| Ok::<(), Error>(target.row(row.key, row.value_bytes, row.value)?))?;
    }
    target.bucket("lease")?;
    each_lease(view, |id, lease| {
        let (key, value) = lease_row(id, lease);
        Ok::<(), Error>(target.row(&key, value.len(), &value)?)
    })?;
    rows(target, "members", &members(&membership))?;
    let removed = membership.removed().map(|id| (format!("{id:x}"), "removed"));
    rows(target, "members_removed", &removed.collect::<BTreeMap<_, _>>())?;
    rows(target, "meta", &meta(view, &membership, versions)?)
}

/// Writes a small bucket.
fn rows(
    target: &mut impl Target,
    name: &'static str,
    rows: &BTreeMap<impl AsRef<[u8]>, impl AsRef<[u8]>>,
) -> Result<(), Error> {
    target.bucket(name)?;
    for (key, value) in rows {
        let value = value.as_ref();
        target.row(key.as_ref(), value.len(), value)?;
    }
    Ok(())
}

/// The active alarms, each as a key without a value.
fn alarms(view: &dyn View) -> Result<BTreeMap<Vec<u8>, &'static str>, Error> {
    let alarms = Alarms::load(view)?;
    let keys: BTreeSet<_> = alarms.iter().map(|alarm| alarm.encode_to_vec()).collect();
    Ok(keys.into_iter().map(|key| (key, "")).collect())
}

/// Writes the auth buckets: whether authentication is enabled, the auth revision, the users and the roles.
fn auth(target: &mut impl Target, auth: &Auth) -> Result<(), Error> {
    let all = auth_rows(auth);
    ["auth", "authRoles", "authUsers"].into_iter().try_for_each(|name| {
        let of_bucket = all.iter().filter(|(bucket, ..)| *bucket == name).map(|(_, key, value)| (key, value));
        rows(target, name, &of_bucket.collect::<BTreeMap<_, _>>())
    })
}

fn cluster(state: &EtcdState) -> BTreeMap<&'static str, Vec<u8>> {
    let (version, target_version) = (&state.cluster_version, state.downgrade_target.clone());
    let version = (!version.is_empty()).then(|| ("clusterVersion", version.clone().into_bytes()));
    let downgrade =
        (!target_version.is_empty()).then(|| ("downgrade", json(&DowngradeJson { target_version, enabled: true })));
    version.into_iter().chain(downgrade).collect()
}

fn members(membership: &Membership) -> BTreeMap<String, Vec<u8>> {
    let row = |member: &membership::Member| (format!("{:x}", member.id), json(&MemberJson::from(member)));
    membership.members().map(row).collect()
}

/// The rows of `meta`: the log position, the Raft configuration and the compacted revision.
fn meta(
    view: &dyn View,
    membership: &Membership,
    versions: Versions,
) -> Result<BTreeMap<&'static str, Vec<u8>>, Error> {
    let AppliedIndex { index, term } = AppliedIndex::load(view)?;
    let ConfState { voters, learners, outgoing, learners_next, auto_leave } = &membership.conf_state();
    let voters = Voters { voters, learners, voters_outgoing: outgoing, learners_next, auto_leave: *auto_leave };
    let mut rows = BTreeMap::from([
        ("confState", json(&voters)),
        ("consistent_index", index.to_be_bytes().to_vec()),
        ("term", term.to_be_bytes().to_vec()),
    ]);
    if !versions.storage.is_empty() {
        rows.insert("storageVersion", versions.storage.into());
    }
    let group = apply::standby_state(view)?.group.unwrap_or_default();
    if group.unattached && versions.cluster.is_some() {
        rows.insert(UNATTACHED_KEY, vec![1]);
    }
    if group.rejoining || group.fork_revision > 0 {
        rows.insert(quorate_api::FORK_REVISION_KEY, group.fork_revision.to_be_bytes().to_vec());
    }
    let State { compact_revision, .. } = State::load(view)?;
    if compact_revision >= 0 {
        let revision = [&compact_revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
        rows.insert("scheduledCompactRev", revision.clone());
        rows.insert("finishedCompactRev", revision);
    }
    Ok(rows)
}
