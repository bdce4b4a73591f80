//! Cluster and member ids: their text form (16 hex digits) and how they are derived.
//!
//! Ids of bootstrapped or recovered clusters follow the server's rule (`store/core/src/membership/identity.rs`). The
//! member id is the first 8 bytes, big-endian, of sha1(peer URLs joined ∥ token), and the cluster id is the same hash
//! of the sorted member ids. The token is the UID of the `QuorateCluster`, so a recreated one never gets the ids of its
//! predecessor.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};

/// Id of a cluster or a member; never 0. Written as 16 hex digits, because JSON readers round large numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Id(pub u64);

/// The text is not 16 hex digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid id: expected 16 lower-case hex digits")]
pub struct InvalidId {
    text: String,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Id {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let invalid = || InvalidId { text: text.to_owned() };
        if text.len() != 16 {
            return Err(invalid());
        }
        u64::from_str_radix(text, 16).map(Self).map_err(|_| invalid())
    }
}

impl TryFrom<String> for Id {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<Self, InvalidId> {
        text.parse()
    }
}

impl From<Id> for String {
    fn from(id: Id) -> Self {
        id.to_string()
    }
}

/// Id of the member that bootstraps a cluster.
pub fn bootstrap_member_id(peer_url: &str, owner_uid: &str) -> Id {
    first_eight(Sha1::new().chain_update(peer_url).chain_update(owner_uid))
}

/// Id of a cluster that this member bootstraps alone.
pub fn bootstrap_cluster_id(member: Id) -> Id {
    first_eight(Sha1::new().chain_update(member.0.to_be_bytes()))
}

/// Id of the cluster that `survivor` forms after `cluster` has lost its quorum; never the old id or 0. `incident`
/// identifies the recovery.
pub fn recovered_cluster(cluster: Id, survivor: Id, incident: &str) -> Id {
    let ids = Sha1::new().chain_update(cluster.0.to_be_bytes()).chain_update(survivor.0.to_be_bytes());
    let Id(made) = first_eight(ids.chain_update(incident));
    let is_free = |more: &u64| ![0, cluster.0].contains(&made.wrapping_add(*more));
    Id(made.wrapping_add((0..2).find(is_free).unwrap_or(2)))
}

/// Member id for a joining disk. It depends on the disk and the configuration index, so repeated planning gives the
/// same id, while another disk or a later attempt gets a different one.
pub fn joining_member(peer_url: &str, disk_id: &str, configuration_index: u64) -> Id {
    first_eight(
        Sha1::new().chain_update(peer_url).chain_update(disk_id).chain_update(configuration_index.to_be_bytes()),
    )
}

fn first_eight(hash: Sha1) -> Id {
    let digest = hash.finalize();
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&digest[..8]);
    Id(u64::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_survives_text() {
        let id = Id(0x00ab_cdef_0123_4567);
        assert_eq!(id.to_string(), "00abcdef01234567");
        assert_eq!("00abcdef01234567".parse(), Ok(id));
        assert!("abcdef".parse::<Id>().is_err());
    }

    #[test]
    fn another_disk_or_a_later_attempt_never_gets_the_same_id() {
        let id = joining_member("https://a:2380", "d1", 7);
        assert_eq!(id, joining_member("https://a:2380", "d1", 7));
        assert_ne!(id, joining_member("https://a:2380", "d2", 7));
        assert_ne!(id, joining_member("https://a:2380", "d1", 8));
    }

    #[test]
    fn recovered_cluster_has_the_id_that_the_server_gives_it() {
        // printf 00000000000000c10000000000000100 | xxd -r -p | (cat; printf order-0) | sha1sum
        assert_eq!(recovered_cluster(Id(0xc1), Id(0x100), "order-0"), Id(0xc790_2319_3187_3414));
    }
}
