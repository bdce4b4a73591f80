//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

pub use crate::api::gateway;
pub use crate::maintenance::compactor;
pub use crate::maintenance::etcd_snapshot as backup;
pub use crate::maintenance::scrub;
pub use crate::peer::inbox;
pub use crate::raft::driver;
pub use crate::raft::fatal;
pub use crate::state::auth as access;
pub use crate::state::count_index;
pub use crate::state::lease as lessor;
pub use crate::state::reconfig;
pub use crate::state::waiters;
pub use crate::state::wake_ups;
pub use crate::state::watch as watch_hub;
pub use crate::storage::datadir as directory;
pub use crate::storage::snapshot;
pub use crate::sys::clock;
pub use crate::sys::fd_limit as descriptors;
pub use crate::sys::malloc as native;
pub use crate::sys::malloc as resident;
pub use crate::sys::sched as priority;
pub use crate::sys::sched as slices;
pub use crate::sys::systemd as manager;
pub use crate::sys::volume;
pub use crate::telemetry::logging;
pub use crate::telemetry::metrics;
pub use crate::telemetry::traces;

pub mod backend {
    pub use crate::storage::rocksdb::BackgroundError as Trouble;
    pub use crate::storage::rocksdb::BackgroundErrors as Troubles;
    pub use crate::storage::rocksdb::WRITE_RETRY_INTERVAL as WRITE_AGAIN;
    pub use crate::storage::rocksdb::*;
}

pub mod http {
    pub use crate::api::http::reject_invalid_host as refuse_unnamed;
    pub use crate::api::http::*;
    pub use crate::config::Hosts;
    pub use crate::config::Origins;
}

pub mod integrity {
    pub use crate::maintenance::corruption_check::report_own_corruption as confess;
    pub use crate::maintenance::corruption_check::*;
}

pub mod listen {
    pub use crate::api::listen::HTTP1_IDLE_TIMEOUT as REST_TIMEOUT;
    pub use crate::api::listen::*;
    pub use crate::net::socket::SocketFile;
    pub use crate::net::socket::bind_port;
    pub use crate::net::socket::canonical;
    pub use crate::net::socket::in_order;
}

pub mod memory {
    pub use crate::sys::memory::ReadAllowance as Room;
    pub use crate::sys::memory::*;
}

pub mod paced {
    pub use crate::state::throttle::Throttled as Paced;
}

pub mod rpc {
    pub use crate::api::grpc::grpc_timeout as patience;
    pub use crate::api::grpc::*;
    pub use crate::member::admin::AdminService;
    pub use crate::member::admin::parse_limits;
}

pub mod store {
    pub use crate::config::Timers;
    pub use crate::state::store::ServingState as Standing;
    pub use crate::state::store::timeout_left as patience_left;
    pub use crate::state::store::*;
}

pub mod tls {
    pub use crate::net::tls::CertificateExpiry as Lives;
    pub use crate::net::tls::*;
}

pub mod wal {
    pub use crate::storage::wal::ObsoleteSegments as Gone;
    pub use crate::storage::wal::free_spare_segments as make_room;
    pub use crate::storage::wal::*;
}

pub mod witness {
    pub use crate::state::compaction_hashes::CompactionHashes as Witness;
}

/// Re-exported by `config`.
pub(crate) mod in_config {
    pub use crate::config::BootstrapMode as Founding;
    pub use crate::config::reject_duplicate_urls as refuse_duplicate_urls;
}

/// Re-exported by `member`.
pub(crate) mod in_member {
    pub use crate::state::downgrade::cancel_downgrade;
}

/// Re-exported by `peer`.
pub(crate) mod in_peer {
    pub use crate::peer::DiskSpaceReport as DiskRoom;
    pub use crate::peer::PeerListener as Door;

    use quorate_core::membership;

    /// Not a re-export of `membership::Removal`, because cargo-semver-checks does not follow one into another crate.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Removal {
        Doubtful,
        Claimed,
        Certain,
    }

    impl crate::peer::Local {
        #[deprecated = "use `reported_removal`"]
        #[doc(hidden)]
        pub fn removal(&self, now: std::time::Instant) -> Option<Removal> {
            self.reported_removal(now).map(|removal| match removal {
                membership::Removal::Doubtful => Removal::Doubtful,
                membership::Removal::Claimed => Removal::Claimed,
                membership::Removal::Certain => Removal::Certain,
            })
        }
    }
}

/// Re-exported by `storage`.
pub(crate) mod in_storage {
    pub use crate::raft::apply::Install;
    pub use crate::raft::apply::Storage;
    pub use crate::raft::apply::StorageThread;
    pub use crate::raft::apply::Work;
}
