//! Background jobs: heavy work that a server does during a measurement, to show its effect on client latency.

use std::time::Duration;

use clap::ValueEnum;
use prost::Message;
use quorate_api::etcdserverpb::{
    CompactionRequest, DefragmentRequest, RangeRequest, RangeResponse, SnapshotRequest, WatchResponse,
};
use serde::{Deserialize, Serialize};

use crate::backup::Backup;
use crate::error::{Error, Result};
use crate::grpc::{Channel, Endpoint, frame};
use crate::server::{Kind, Server};
use crate::soak::connection::{read, wrong};
use crate::workload::{ALL, WATCH, Workload, watch};

/// Longer than any of it was ever seen to take.
const LIMIT: Duration = Duration::from_secs(1800);

/// The job that runs concurrently with the clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Job {
    /// Nothing else
    #[default]
    Nothing,
    /// A list of all keys with their values, in one answer
    List,
    /// A snapshot, as a backup takes it
    Snapshot,
    /// A backup that takes every change; etcd has none, and is measured without
    ContinuousBackup,
    /// A defragmentation
    Defragmentation,
    /// A watcher that first has to catch up with 100 000 revisions
    LateWatcher,
    /// A compaction of a million revisions
    Compaction,
    /// A follower comes back that was away while all keys were written
    Return,
    /// A snapshot after 300 000 puts to random keys, so that revision order differs from key order
    ScatteredSnapshot,
}

/// The inputs of a job.
pub struct Work<'a> {
    /// The first member.
    pub endpoint: Endpoint,
    /// The revision before the old ones were made that the job is about.
    pub since: i64,
    /// Bytes of all values.
    pub payload: u64,
    /// The member that is away.
    pub absent: Option<&'a mut Server>,
    /// The running continuous backup.
    pub backup: Option<&'a mut Backup>,
    /// The duration of a job that has no natural end.
    pub length: Duration,
}

impl Job {
    /// As in the name of a row.
    pub fn text(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::List => "a full list",
            Self::Snapshot => "a snapshot",
            Self::ScatteredSnapshot => "a snapshot after random updates",
            Self::ContinuousBackup => "a continuous backup",
            Self::Defragmentation => "a defragmentation",
            Self::LateWatcher => "a watch catch-up",
            Self::Compaction => "a compaction",
            Self::Return => "a follower catch-up",
        }
    }

    /// The job that this server runs instead, since etcd has no continuous backup.
    pub fn on(self, server: Kind) -> Self {
        if self == Self::ContinuousBackup && server == Kind::Etcd { Self::Nothing } else { self }
    }

    /// Revisions that must be made before it, each by one put.
    pub fn revisions(self) -> u64 {
        match self {
            // Under these writes, etcd had not caught up with 500 000 after ten minutes.
            Self::LateWatcher => 100_000,
            Self::ScatteredSnapshot => 300_000,
            Self::Compaction => 1_000_000,
            _ => 0,
        }
    }

    /// The number of rows that the job adds to each member's data, given the number of keys: old revisions, or a copy
    /// of all keys.
    pub fn added_rows(self, keys: u64) -> u64 {
        match self {
            Self::ContinuousBackup | Self::Defragmentation | Self::Return => keys,
            _ => self.revisions(),
        }
    }

    /// Whether the job leaves so many old revisions, or so much cleanup work, that it would distort the next
    /// measurement.
    pub fn spends_data(self) -> bool {
        matches!(self, Self::LateWatcher | Self::Compaction | Self::Return | Self::ScatteredSnapshot)
    }

    /// Does it, and returns when it is done.
    ///
    /// # Errors
    /// It failed, or took too long.
    pub async fn carry_out(self, work: Work<'_>) -> Result<()> {
        let limit = LIMIT + work.length;
        let done = tokio::time::timeout(limit, self.work(work)).await;
        done.map_err(|_| Error::NoAnswer { seconds: limit.as_secs() })?
    }

    async fn work(self, Work { endpoint, since, payload, absent, backup, length }: Work<'_>) -> Result<()> {
        let mut channel = Channel::open(endpoint).await?;
        match self {
            Self::Nothing => Ok(()),
            Self::List => {
                let all = RangeRequest { key: ALL.0.into(), range_end: ALL.1.into(), ..Default::default() };
                download(&mut channel, Workload::List.path(), &all, payload).await
            }
            Self::Snapshot | Self::ScatteredSnapshot => {
                download(&mut channel, "/etcdserverpb.Maintenance/Snapshot", &SnapshotRequest {}, payload).await
            }
            Self::ContinuousBackup => backup.expect("the caller began it").follow(length).await,
            Self::Defragmentation => {
                let method = channel.method("/etcdserverpb.Maintenance/Defragment");
                channel.call(&method, frame(&DefragmentRequest {})).await.map(drop)
            }
            Self::LateWatcher => {
                let newest = newest_revision(&mut channel).await?;
                catch_up(&mut channel, since + 1, newest).await
            }
            Self::Compaction => {
                let revision = newest_revision(&mut channel).await?;
                let method = channel.method("/etcdserverpb.KV/Compact");
                channel.call(&method, frame(&CompactionRequest { revision, physical: true })).await.map(drop)
            }
            Self::Return => {
                let absent = absent.expect("the caller stopped a member");
                absent.start_again()?;
                absent.wait_for(LIMIT).await
            }
        }
    }
}

/// Reads a response, or a stream of them, that must hold all values. It is not kept.
async fn download(channel: &mut Channel, path: &'static str, request: &impl Message, payload: u64) -> Result<()> {
    let method = channel.method(path);
    match channel.download(&method, frame(request)).await? {
        bytes if bytes >= payload => Ok(()),
        bytes => Err(wrong("a download", format!("{bytes} bytes, fewer than the {payload} of all values"))),
    }
}

/// Watches all keys from a revision on until the newest has come.
async fn catch_up(channel: &mut Channel, from: i64, newest: i64) -> Result<()> {
    let method = channel.method(WATCH);
    let mut stream = channel.stream(&method, watch(ALL, from, &[])).await?;
    loop {
        let response: WatchResponse = read(stream.next().await?)?;
        if response.canceled {
            return Err(wrong("a watch", format!("its end: {}", response.cancel_reason)));
        }
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        if last.is_some_and(|pair| pair.mod_revision >= newest) {
            return Ok(());
        }
    }
}

/// The revision of the store.
///
/// # Errors No response, or a wrong one.
pub async fn newest_revision(channel: &mut Channel) -> Result<i64> {
    let method = channel.method(Workload::Get.path());
    let response = channel.call(&method, frame(&RangeRequest { key: ALL.0.into(), ..Default::default() })).await?;
    let response: RangeResponse = read(response)?;
    Ok(response.header.unwrap_or_default().revision)
}
