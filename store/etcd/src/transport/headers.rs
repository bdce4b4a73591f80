//! The headers with which members identify themselves to each other.

use http::{HeaderMap, HeaderValue};
use quorate_core::log::MemberId;
use semver::Version;

use crate::formats::member_id;

pub(super) const SENDER: &str = "x-server-from";
pub(super) const RECEIVER: &str = "x-raft-to";
pub(super) const PEER_URLS: &str = "x-peerurls";
const CLUSTER: &str = "x-etcd-cluster-id";
const VERSION: &str = "x-server-version";
const OLDEST_VERSION: &str = "x-min-cluster-version";

/// What a member tells its peers about itself.
#[derive(Debug, Clone)]
pub struct Identity {
    pub cluster_id: u64,
    pub member_id: MemberId,
    /// The release of etcd that this member acts as. It is typed because etcd panics on a malformed one.
    pub version: Version,
    /// A peer that has missed this member's addition responds at these.
    pub peer_urls: Vec<String>,
    /// `--max-learners`, which becomes part of each membership change that this member receives.
    pub learners_max: u32,
}

impl Identity {
    /// The headers of every request and response.
    pub fn headers(&self) -> HeaderMap {
        let values = [
            (CLUSTER, format!("{:x}", self.cluster_id)),
            (SENDER, format!("{:x}", self.member_id)),
            (VERSION, self.version.to_string()),
            (OLDEST_VERSION, "3.0.0".to_owned()),
        ];
        let header = |(name, value): (&'static str, String)| {
            (http::HeaderName::from_static(name), HeaderValue::try_from(value).expect("IDs and versions are ASCII"))
        };
        values.into_iter().map(header).collect()
    }

    /// Whether a request names this member and its cluster, as every request of this transport does.
    pub fn is_receiver(&self, headers: &HeaderMap) -> bool {
        self.is_same_cluster(headers) && id(headers, RECEIVER) == Some(self.member_id)
    }

    /// The caller of a request that names this member and its cluster.
    pub fn caller(&self, headers: &HeaderMap) -> Option<MemberId> {
        id(headers, SENDER).filter(|_| self.is_receiver(headers))
    }

    /// Whether the headers name another cluster. etcd omits the header in some requests.
    pub fn is_other_cluster(&self, headers: &HeaderMap) -> bool {
        cluster_id(headers).is_some_and(|id| id != self.cluster_id)
    }

    pub(super) fn is_same_cluster(&self, headers: &HeaderMap) -> bool {
        id(headers, CLUSTER) == Some(self.cluster_id)
    }
}

/// The cluster that a request or a response names.
pub fn cluster_id(headers: &HeaderMap) -> Option<u64> {
    id(headers, CLUSTER)
}

/// The cluster and the member that have sent a request.
pub fn sender(headers: &HeaderMap) -> Option<(u64, MemberId)> {
    cluster_id(headers).zip(id(headers, SENDER))
}

/// The hexadecimal ID in a header.
pub(super) fn id(headers: &HeaderMap, name: &str) -> Option<u64> {
    member_id(headers.get(name)?.to_str().ok()?)
}
