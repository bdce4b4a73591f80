//! `spec.raft`: a named profile of timers, or the two timers themselves.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// Raft settings. Timer changes apply without a restart.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self.profile == 'Custom' ? has(self.heartbeatIntervalMilliseconds) && has(self.electionTimeoutMilliseconds) && self.electionTimeoutMilliseconds >= 5 * self.heartbeatIntervalMilliseconds : !has(self.heartbeatIntervalMilliseconds) && !has(self.electionTimeoutMilliseconds)", "profile Custom needs heartbeatIntervalMilliseconds and electionTimeoutMilliseconds, with an election timeout of at least 5 times the heartbeat; the other profiles (Auto, LowLatency, CrossZone, WAN) allow neither")])))]
#[serde(rename_all = "camelCase", default)]
pub struct RaftSpec {
    /// Preset for the heartbeat interval and election timeout, applied without a restart. LowLatency (100 ms, 1 s) suits one data center,
    /// CrossZone (250 ms, 2.5 s) one region, and WAN (500 ms, 5 s) several regions. Auto selects one of these from ten minutes of
    /// round-trip times, at most once an hour. Custom uses heartbeatIntervalMilliseconds and electionTimeoutMilliseconds. Defaults to Auto.
    pub profile: RaftProfile,
    /// Interval between the leader's heartbeats. From 10 to 5000. Required with the profile Custom, and forbidden otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 5000))]
    pub heartbeat_interval_milliseconds: Option<i64>,
    /// Time without a leader after which a member starts an election. From 50 to 50000, and at least five heartbeat intervals. Required
    /// with the profile Custom, and forbidden otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 50, max = 50000))]
    pub election_timeout_milliseconds: Option<i64>,
    /// Enables Raft pre-vote, which keeps a rejoining member from disrupting the leader. Defaults to true.
    pub pre_vote: bool,
    /// Number of applied log entries retained for lagging members. A member that needs entries no longer retained receives a snapshot. From
    /// 100 to 1000000. Defaults to 10000.
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 100 && self <= 1000000", "raft.snapshotEntries must be from 100 to 1000000")])))]
    pub snapshot_entries: i64,
    /// Zones (the node label topology.kubernetes.io/zone) whose members should lead, such as the one with the clients. Health outranks
    /// this preference. Applied without a restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 63), pattern(r"^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$")))]
    pub preferred_leader_zones: Vec<String>,
    /// Zones whose members lead only if no other healthy member can, such as a small third site. A zone that is also in
    /// preferredLeaderZones is preferred.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 63), pattern(r"^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$")))]
    pub last_resort_leader_zones: Vec<String>,
}

impl Default for RaftSpec {
    fn default() -> Self {
        Self {
            profile: RaftProfile::Auto,
            heartbeat_interval_milliseconds: None,
            election_timeout_milliseconds: None,
            pre_vote: true,
            snapshot_entries: 10_000,
            preferred_leader_zones: Vec::new(),
            last_resort_leader_zones: Vec::new(),
        }
    }
}

/// Named pairs of heartbeat interval and election timeout.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftProfile {
    Auto,
    LowLatency,
    CrossZone,
    #[serde(rename = "WAN")]
    Wan,
    Custom,
}

impl RaftProfile {
    /// The name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "Auto",
            Self::LowLatency => "LowLatency",
            Self::CrossZone => "CrossZone",
            Self::Wan => "WAN",
            Self::Custom => "Custom",
        }
    }

    /// The profile's timers; `None` for `Auto` and `Custom`.
    pub fn timers(self) -> Option<Timers> {
        let (heartbeat_milliseconds, election_milliseconds) = match self {
            Self::LowLatency => (100, 1_000),
            Self::CrossZone => (250, 2_500),
            Self::Wan => (500, 5_000),
            Self::Auto | Self::Custom => return None,
        };
        Some(Timers { heartbeat_milliseconds, election_milliseconds })
    }
}

/// Raft timers in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timers {
    pub heartbeat_milliseconds: u64,
    pub election_milliseconds: u64,
}
