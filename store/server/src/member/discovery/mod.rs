//! Cluster discovery for a member with an empty data directory and no `--initial-cluster`: through DNS SRV records, or
//! through a discovery cluster at which all members register.

mod dns;
mod registry;
mod url;

pub(crate) use dns::peer_urls;
pub use dns::{addresses, named};
pub use registry::registered;
pub(crate) use url::listed_at;
pub use url::registered_at;

use crate::config;

/// Why discovery failed. The messages are etcd's where etcd has one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("error querying DNS SRV records: {secure}; {plain}")]
    Records { secure: Box<quorate_dns::LookupError>, plain: Box<quorate_dns::LookupError> },
    #[error("an SRV record's target is not a valid host: {0}")]
    Target(config::url::Error),
    #[error(
        "cannot find local etcd member {0:?} in SRV records: no record resolves to one of this member's \
         --initial-advertise-peer-urls"
    )]
    NotNamed(String),
    #[error("discovery: size key not found; put the number of members under {0}")]
    SizeMissing(String),
    #[error("discovery: size key is bad: {0:?} is not a valid number of members")]
    Size(String),
    #[error("discovery: cluster is full; {0} members have registered before this one")]
    Full(usize),
    #[error("discovery: invalid peer URL: {0}")]
    Registered(config::Error),
    #[error("discovery: this member registered, but {0:?} is not among the members; give each member a unique --name")]
    NotRegistered(String),
    #[error(
        "discovery: the cluster at --discovery-endpoints rejects this member: {0}; set --discovery-user and \
         --discovery-password to a user with read and write permission on /_etcd/registry/"
    )]
    Refused(String),
    #[error(
        "discovery: {url} responds with the status {status}: it must be a directory of a v2 API (--enable-v2) without authentication"
    )]
    NoV2Directory { url: String, status: u16 },
    #[error(
        "discovery: this member has registered at this URL before, but its data directory is empty. Start it with its data, replace it with \
         `quoratectl member remove` and `quoratectl member add`, or use a new token for a new cluster"
    )]
    AlreadyRegistered,
    #[error("discovery: another member has registered with the name {0:?}; give each member a unique --name")]
    DuplicateName(String),
    #[error(transparent)]
    Tls(#[from] crate::net::tls::Error),
    /// A transient error that is retried.
    #[error("{0}")]
    Unavailable(String),
}
