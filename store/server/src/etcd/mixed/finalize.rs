//! Reports the state of a migration, and ends it. Every member first promises durably not to go back to etcd. One entry then sets the
//! feature level, and each member that learns of it switches to Quorate's peer protocol.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use http::{Request, StatusCode};
use quorate_api::Error as ApiError;
use quorate_api::admin::migration_member::Hash;
use quorate_api::admin::{MigrationMember, MigrationStatus};
use quorate_api::etcdserverpb::AlarmType;
use quorate_core::command::Request as Command;
use quorate_core::command::etcd::{Finalize, Step};
use quorate_core::log::MemberId;
use quorate_core::membership::Member;
use quorate_core::{feature, standby};
use quorate_etcd::release::{Quorate, Versions};

use super::snapshots::V2_DATA;
use super::{hashes, versions};
use crate::peer::{Phase, Promise};
use crate::state::call::Call;
use crate::state::store::{Status, Store};
use crate::storage::datadir::{self, Directory, Mixed};
use crate::version;

/// How long a member may take to reach the others and to sync its promise.
const PROMISE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a response waits until this member speaks Quorate's protocol.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(3);

const CORRUPT: &str = "a CORRUPT alarm is raised: replace the member that `alarm list` names, if any, and disarm it";
const FENCED: &str = "the promotion of a standby has fenced this cluster: do not disarm its CORRUPT alarm, or both clusters would accept writes";

/// Why the cluster was not finalized.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot finalize the cluster: {0}")]
    NotReady(String),
    #[error(
        "cannot finalize the cluster: member {member:x} has not stored its promise ({reason}); try again. The other members may already \
         reject revert-to-etcd"
    )]
    Promise { member: MemberId, reason: String },
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// What each member runs, and what is left to do. Comparing hashes reads the whole database of each. Otherwise the result of the last
/// comparison is reported.
pub(crate) async fn status(store: &Store, compares_hashes: bool) -> MigrationStatus {
    if !store.peers().is_mixed() {
        return MigrationStatus::default();
    }
    let failure = if compares_hashes { hashes::compare(store).await.err() } else { None };
    let (revision, are_equal) =
        if failure.is_some() { Default::default() } else { (**store.peers().compared_hashes().load()).clone() };
    let membership = store.membership();
    let mut members = join_all(membership.members().map(|member| describe(store, member))).await;
    for member in &mut members {
        member.set_hash(
            are_equal
                .get(&member.id)
                .map_or(Hash::Unknown, |is_equal| if *is_equal { Hash::Equal } else { Hash::Different }),
        );
    }
    let runs_quorate =
        |id: MemberId| members.iter().any(|member| member.id == id && !member.quorate_version.is_empty());
    // Like the hashes, this may take seconds.
    let is_checked = |id: MemberId| compares_hashes && id != store.identity().member_id && runs_quorate(id);
    let others = membership.members().filter(|member| is_checked(member.id));
    let unreachable = join_all(others.map(|member| store.peers().ensure_reachable(member))).await;
    let this = members.iter().find(|member| member.id == store.identity().member_id).map_or("", |member| &member.name);
    let local = store.status();
    let has_corrupt_alarm = local.alarms.is_raised(AlarmType::Corrupt);
    // A member with the alarm serves no hash.
    let missing_hash =
        (compares_hashes && failure.is_none() && !has_corrupt_alarm).then(|| missing_hash_remedy(&local));
    let steps = members.iter().filter_map(|member| remaining_step(member, this, missing_hash));
    let remedy = if standby::fence(&local.alarms, &membership).is_some() { FENCED } else { CORRUPT };
    let alarm = has_corrupt_alarm.then(|| remedy.to_owned());
    let failure = failure.map(|error| format!("no hashes were compared ({error}): start a majority of the members"));
    let obstacles = [alarm.or(failure), version_change(&members, &local), ensure_no_v2_data(store).err()];
    let remaining =
        obstacles.into_iter().flatten().chain(steps).chain(unreachable.into_iter().filter_map(Result::err)).collect();
    MigrationStatus {
        is_mixed: true,
        cluster_version: local.cluster_version().to_owned(),
        members,
        revision,
        remaining,
        has_corrupt_alarm,
    }
}

fn missing_hash_remedy(status: &Status) -> &'static str {
    if status.revision == status.compact_revision {
        // As in etcd, a member reports the hash of the compaction for that revision until it restarts.
        "the current revision is compacted, so write any key"
    } else {
        "wait until it has caught up, or else run the check through it"
    }
}

async fn describe(store: &Store, member: &Member) -> MigrationMember {
    let name = if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() };
    let described = MigrationMember { id: member.id, name, is_learner: member.learner, ..Default::default() };
    let versions = match member.id == store.identity().member_id {
        true => Ok(Versions { quorate: Some(versions::own(store)), ..Default::default() }),
        false => versions::of_member(store, member.id).await,
    };
    match versions {
        Ok(Versions { quorate: Some(Quorate { version, feature_level, has_promised, is_disk_full, .. }), .. }) => {
            MigrationMember { quorate_version: version, feature_level, has_promised, is_disk_full, ..described }
        }
        Ok(Versions { server, .. }) => MigrationMember { etcd_version: server, ..described },
        Err(error) => MigrationMember { error, ..described },
    }
}

/// Reports an upgrade or downgrade of etcd, which cannot end while a member runs Quorate.
fn version_change(members: &[MigrationMember], status: &Status) -> Option<String> {
    let cluster = version::minor(status.cluster_version());
    let differs = |member: &&MigrationMember| !["", cluster].contains(&version::minor(&member.etcd_version));
    let change = match status.mixed_downgrade_target() {
        None => {
            let MigrationMember { name, etcd_version, .. } = members.iter().find(differs)?;
            format!(
                "{name} runs etcd {etcd_version} in a cluster of version {cluster}. After a canceled downgrade, transfer leadership to an etcd \
                 member. Otherwise undo the upgrade"
            )
        }
        Some(target) => format!("etcd is being downgraded to {target}: cancel that through an etcd leader"),
    };
    Some(format!("{change}, or revert the Quorate members to etcd until it has ended"))
}

fn ensure_no_v2_data(store: &Store) -> Result<(), String> {
    let has_v2_data = store.status().etcd.as_ref().is_some_and(|etcd| etcd.has_v2_data);
    if has_v2_data && !store.drops_v2_data() { Err(V2_DATA.to_owned()) } else { Ok(()) }
}

/// `missing_hash` is the remedy for a member whose hash was not compared, if that needs one.
fn remaining_step(member: &MigrationMember, this: &str, missing_hash: Option<&str>) -> Option<String> {
    let MigrationMember { name, etcd_version, error, .. } = member;
    Some(match member.hash() {
        Hash::Different => {
            format!("the hash of {name} differs from that of {this}: replace the members that differ from the majority")
        }
        _ if !error.is_empty() => format!("{name} does not respond ({error}): start it, or remove it from the cluster"),
        _ if member.is_disk_full => format!("the disk of {name} is full: free space on it"),
        Hash::Unknown if missing_hash.is_some() => {
            format!("the hash of {name} could not be compared: {}", missing_hash?)
        }
        _ if !etcd_version.is_empty() => format!("{name} still runs etcd {etcd_version}: start Quorate in its place"),
        Hash::Unknown | Hash::Equal => return None,
    })
}

/// Returns the feature level. It does nothing in a cluster that is not mixed.
///
/// # Errors
/// A member runs etcd, does not respond or differs, or the proposal fails. The members that have promised can no longer be reverted.
pub(crate) async fn finalize(store: &Store, call: &Call) -> Result<u32, Error> {
    store.reader(call).linearizable().await?;
    if store.status().feature_level == 0
        && let Err(error) = propose(store, call).await
    {
        // A concurrent request may have finalized it.
        store.reader(call).linearizable().await.ok().filter(|_| store.status().feature_level > 0).ok_or(error)?;
    }
    // The cluster is finalized even if this member cannot switch yet.
    let _ = tokio::time::timeout(SWITCH_TIMEOUT, store.peers().until_phase(Phase::Finalized)).await;
    Ok(store.status().feature_level)
}

async fn propose(store: &Store, call: &Call) -> Result<(), Error> {
    let MigrationStatus { members, remaining, .. } = status(store, true).await;
    if !remaining.is_empty() {
        return Err(Error::NotReady(remaining.join("; ")));
    }
    // No member gives up the way back unless all of them could promise.
    for mode in [Promise::Check, Promise::Store] {
        let promised = join_all(members.iter().map(|member| promise(store, member, mode))).await;
        promised.into_iter().collect::<Result<(), _>>()?;
    }
    let step = Step::Finalize(Finalize {
        feature_level: members.iter().map(|member| member.feature_level).fold(feature::KNOWN, u32::min),
        promised: members.iter().map(|member| member.id).collect(),
        users: Some(store.auth().to_message()),
    });
    store.writer(call).propose_own(Command::Etcd(Box::new(step))).await?;
    Ok(())
}

async fn promise(store: &Store, described: &MigrationMember, mode: Promise) -> Result<(), Error> {
    let member = described.id;
    let failed = |reason: String| match mode {
        Promise::Check => Error::NotReady(format!("{} reports: {reason}", described.name)),
        Promise::Store => Error::Promise { member, reason },
    };
    if member == store.identity().member_id {
        return store.peers().promise(mode).await.map_err(failed);
    }
    let path = if mode == Promise::Check { "/quorate/promise/check" } else { "/quorate/promise" };
    match store.peers().request(member, Request::post(path).body(Bytes::new()), PROMISE_TIMEOUT).await {
        Ok(response) if response.status() == StatusCode::OK => Ok(()),
        Ok(response) => Err(failed(String::from_utf8_lossy(response.body()).trim().to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Stores this member's promise, with the disk IDs of the others, if it could continue with all of them.
pub(super) async fn promise_here(store: &Store, directory: &Directory, mode: Promise) -> Result<(), String> {
    ensure_no_v2_data(store)?;
    let disk_of = async |member: &Member| -> Result<String, String> {
        let reported =
            versions::of_member(store, member.id).await.map_err(|error| format!("{}: {error}", member.name))?;
        let quorate = reported.quorate.ok_or_else(|| format!("{} runs etcd", member.name))?;
        store.peers().ensure_reachable(member).await.map(|()| quorate.disk_id)
    };
    let membership = store.membership();
    let others = membership.members().filter(|member| member.id != store.identity().member_id);
    let peer_disks: Vec<String> = join_all(others.map(disk_of)).await.into_iter().collect::<Result<_, _>>()?;
    let (directory, peers) = (directory.clone(), store.peers().clone());
    // On one thread, so that a stored promise takes effect even if the caller has stopped waiting.
    let stored = tokio::task::spawn_blocking(move || {
        if mode == Promise::Check {
            return directory.ensure_writable();
        }
        directory.update(|member| {
            member.mixed = member.mixed.take().map(|mixed| Mixed { has_promised: true, peer_disks, ..mixed });
            Ok(())
        })?;
        directory.member().mixed.iter().for_each(|mixed| peers.note_promise(mixed));
        Ok::<(), datadir::Error>(())
    });
    stored.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
