//! Decides with which releases of etcd a member may form one cluster.

use quorate_core::log::MemberId;
use semver::Version;
use serde::{Deserialize, Serialize};

/// For each minor version, the oldest release that applies entries as Quorate does, and the release that a Quorate member reports. Earlier
/// patches differ in the permission checks of transactions, count no nested puts under NOSPACE, or check no permissions during an alarm.
const SUPPORTED: [(Version, Version); 3] = [
    (Version::new(3, 5, 36), Version::new(3, 5, 36)),
    (Version::new(3, 6, 14), Version::new(3, 6, 14)),
    (Version::new(3, 7, 1), Version::new(3, 7, 4)),
];

/// The cluster version until the leader has reached every member.
const PROVISIONAL: Version = Version::new(3, 0, 0);

/// The response to `/version` on a peer URL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    #[serde(rename = "etcdserver")]
    pub server: String,
    #[serde(rename = "etcdcluster")]
    pub cluster: String,
    /// etcd ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorate: Option<Quorate>,
}

/// What a Quorate member adds to its versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorate {
    pub version: String,
    pub member_id: MemberId,
    #[serde(default)]
    pub disk_id: String,
    /// The highest that it supports.
    pub feature_level: u32,
    pub has_promised: bool,
    /// It could not store that promise.
    pub is_disk_full: bool,
}

/// Why Quorate cannot be a member of an etcd cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    #[error(
        "{member} runs etcd {version}, but one cluster with Quorate needs 3.5.36, 3.6.14, 3.7.1 or a later patch release: upgrade etcd first"
    )]
    Release { member: String, version: String },
    #[error(
        "{member} runs etcd {version} in a cluster of version {cluster}: finish etcd's upgrade or downgrade first, and for that revert the members that already run Quorate. After a canceled downgrade, only transfer leadership to an etcd member"
    )]
    MixedMinors { member: String, version: String, cluster: String },
    #[error("no member reports a cluster version: etcd decides it once all members have run etcd at the same time")]
    Undecided,
}

/// The release that a Quorate member reports next to these named members. It keeps the cluster version as it is.
///
/// # Errors
/// A member runs a release that applies some entries differently.
pub fn choose(members: &[(String, Versions)]) -> Result<Version, Unsupported> {
    let cluster = members.iter().filter_map(|(_, versions)| Version::parse(&versions.cluster).ok()).max();
    let cluster = cluster.filter(|version| *version != PROVISIONAL);
    let mut chosen = None;
    for (member, Versions { server, .. }) in members {
        let (member, version) = (member.clone(), server.clone());
        let minor = |of: &Version| (of.major, of.minor);
        let supported = Version::parse(server)
            .ok()
            .and_then(|own| SUPPORTED.into_iter().find(|(oldest, _)| minor(oldest) == minor(&own) && *oldest <= own));
        let Some((_, reported)) = supported else { return Err(Unsupported::Release { member, version }) };
        match &cluster {
            Some(cluster) if minor(cluster) != minor(&reported) => {
                return Err(Unsupported::MixedMinors { member, version, cluster: cluster.to_string() });
            }
            Some(_) => chosen = Some(reported),
            None => {}
        }
    }
    chosen.ok_or(Unsupported::Undecided)
}

/// The release that a Quorate member reports in a mixed cluster of this version.
pub fn reported(cluster: &str) -> Option<Version> {
    let cluster = Version::parse(cluster).ok()?;
    SUPPORTED.into_iter().map(|(_, own)| own).find(|own| (own.major, own.minor) == (cluster.major, cluster.minor))
}

/// etcd 3.5 has a v2 store and no storage version, and allows one learner.
pub fn is_3_5(release: &Version) -> bool {
    (release.major, release.minor) == (3, 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_supported_patches_of_the_clusters_minor_version_are_joined() {
        for (servers, cluster, expected) in [
            (["3.7.1", "3.7.9"], "3.7.0", "3.7.4"),
            (["3.6.14", "3.6.20"], "3.6.0", "3.6.14"),
            (["3.7.4", "3.7.0"], "3.7.0", "runs etcd 3.7.0, but"),
            (["3.6.13", "3.6.14"], "3.6.0", "runs etcd 3.6.13, but"),
            (["3.5.36", "3.5.37"], "3.5.0", "3.5.36"),
            (["3.5.35", "3.5.36"], "3.5.0", "upgrade etcd first"),
            (["3.4.45", "3.4.45"], "3.4.0", "upgrade etcd first"),
            (["3.8.0", "junk"], "3.8.0", "runs etcd 3.8.0, but"),
            (["3.6.14", "3.7.4"], "3.6.0", "runs etcd 3.7.4 in a cluster of version 3.6.0"),
            (["3.7.4", "3.7.4"], "not_decided", "no member reports"),
            (["3.7.4", "3.7.4"], "3.0.0", "no member reports"),
        ] {
            let member = |server: &str| {
                ("m".to_owned(), Versions { server: server.to_owned(), cluster: cluster.to_owned(), quorate: None })
            };
            let chosen = choose(&servers.map(member)).map_or_else(|error| error.to_string(), |own| own.to_string());
            assert!(chosen.contains(expected), "{servers:?}: {chosen}");
        }
    }
}
