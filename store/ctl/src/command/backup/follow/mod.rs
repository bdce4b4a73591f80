//! `backup follow`: continuous backup. Uploads every change soon after it is committed, which enables point-in-time
//! recovery.
//!
//! [`timeline`] reads the members' change log. Below feature level 6 there is none, and [`legacy`] watches all keys
//! instead. A slow or unreachable destination delays only the log, because the member keeps the missing changes until
//! they are compacted. [`lag`] tracks how far the destination is behind, and [`status`] reports that.

mod lag;
mod legacy;
mod status;
mod timeline;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use jiff::Timestamp;
use quorate_api::Error as Api;
use quorate_api::admin::StateBegin;
use quorate_api::admin::state_block::Content;
use quorate_api::backup::FailureReason;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_backup::changes::timeline::TimelineId;
use quorate_backup::create::Created;
use quorate_backup::log::SmallBuckets;
use quorate_backup::{Destination, Error as Backup, Key, destination};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::create::{Claim, Predecessor, back_up, state};
use super::{Context, connect, opened, report};
use crate::Error;
use crate::client::{self, Client, Options, is_transient, log_in_again, reconnect};
use crate::command::signals::Signals;
use crate::flags::{Flag, Kind, flag};
use status::SharedLag;

const INTERVAL: Flag = flag("interval", Kind::Duration(2), "how long to batch changes before uploading them");

const STATUS_ADDRESS: Flag = flag(
    "status-address",
    Kind::Text(""),
    "report the backup lag at /status, /metrics and /readyz on this HTTP address, such as 127.0.0.1:2381",
);
const SUPERVISED: Flag = flag(
    "supervised",
    Kind::Bool(false),
    "exit when the destination rejects the credentials, so that a supervisor can restart with new ones; retry all transient errors",
);

pub const FLAGS: &[Flag] = &[INTERVAL, STATUS_ADDRESS, SUPERVISED];

pub const DETAILS: &str = "\
Uploads every change, which enables point-in-time recovery with `backup restore`. Run it continuously, in addition to a scheduled `backup create`.
The RPO is normally a few seconds, and grows while the destination is slow or unavailable.
It takes a backup if there is none to resume from, or if changes were compacted before it read them. Running two instances is safe.
On SIGTERM or SIGINT, it uploads the pending changes and exits.";

/// Maximum size of the changes in one segment.
const SEGMENT_BYTES_MAX: usize = 4 << 20;
/// Delay before retrying a member that does not respond.
const PAUSE: Duration = Duration::from_millis(200);
/// Delay before restarting after an error.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// Interval between checks of leases and users while no key changes. They are also checked with every batch of key
/// changes.
const IDLE: Duration = Duration::from_secs(5);
/// How long an exiting process waits for the cluster's newest revision, which may take an election and a login.
const LAST_REVISION_TIMEOUT: Duration = Duration::from_secs(6);
/// Minimum interval between identical messages, so that a long outage does not fill a log.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Interval and timeout for polling the cluster's newest revision.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks that the destination still has the stored objects. Each check lists the log since the last
/// backup, and buckets charge for that.
const AUDIT_INTERVAL: Duration = Duration::from_secs(300);
/// Time allowed for uploading the last changes before exiting. The grace periods of Kubernetes and systemd are longer.
/// The next `follow` uploads any remaining changes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);
/// The check before the exit gets this part of that time.
const LAST_AUDIT_TIMEOUT: Duration = Duration::from_secs(10);

struct Follower {
    options: Options,
    client: Client,
    destination: Arc<Destination>,
    key: Option<Key>,
    before: Predecessor,
    interval: Duration,
    is_supervised: bool,
    shared: SharedLag,
    /// Whether the status endpoint is enabled.
    is_watched: bool,
    /// Whether shutdown has been requested.
    ends: watch::Receiver<bool>,
    /// Identifies the followed cluster to the task that lists the backups.
    cluster: watch::Sender<Option<StateBegin>>,
}

/// The state of a cluster apart from its keys.
struct State {
    begin: StateBegin,
    small: SmallBuckets,
}

pub async fn run(context: &Context) -> Result<(), Error> {
    let (destination, key) = opened(context)?;
    let (parsed, shared) = (&context.parsed, SharedLag::default());
    shared.lag().lost();
    let address = parsed.text(&STATUS_ADDRESS);
    let is_watched = !address.is_empty();
    let (cluster, before) = (watch::Sender::new(None), Predecessor::from_environment(context));
    if is_watched {
        tokio::spawn(status::serve(status::listen(address).await?, shared.clone()));
        tokio::spawn(status::list_backups(destination.clone(), shared.clone(), cluster.subscribe(), before.clone()));
    }
    let options = context.settings.client.clone();
    let mut signals = Signals::listen()?;
    let client = tokio::select! {
        client = connect(&options, Instant::now() + context.settings.command_timeout) => client?,
        () = signals.received() => return Err(Error::Interrupted),
    };
    let (interval, is_supervised) = (parsed.duration(&INTERVAL), parsed.bool(&SUPERVISED));
    let (end, ends) = watch::channel(false);
    let follower = Follower {
        options,
        client,
        destination,
        key,
        before,
        interval,
        is_supervised,
        shared,
        is_watched,
        ends,
        cluster,
    };
    let mut following = pin!(follower.run());
    tokio::select! {
        ended = &mut following => return ended,
        () = signals.received() => {}
    }
    // The follower itself is the receiver.
    let _ = end.send(true);
    tokio::select! {
        ended = timeout(SHUTDOWN_TIMEOUT, &mut following) => ended.unwrap_or(Err(Error::NotShipped)),
        () = signals.received() => Err(Error::NotShipped),
    }
}

/// Whether another attempt may succeed, perhaps with another member.
fn is_retryable(error: &Error, has_user: bool) -> bool {
    match error {
        // Authentication was disabled when the process started.
        Error::Rpc(status) if status.message() == Api::UserEmpty.message() => has_user,
        Error::Rpc(status) if status.message() == quorate_api::SEEDING => true,
        // The connection has failed over to an etcd member of a mixed cluster.
        Error::Rpc(status) if status.code() == Code::Unimplemented => true,
        // A restarted member no longer knows our token, and cancels the watch. If one member's data is corrupt, another
        // member may work.
        Error::Rpc(status) => {
            is_transient(status) || matches!(status.code(), Code::Unauthenticated | Code::Cancelled | Code::DataLoss)
        }
        Error::Backup(error) => {
            matches!(
                error,
                Backup::Place(_)
                    | Backup::Source(_)
                    | Backup::Unfinished
                    | Backup::Vanished { .. }
                    | Backup::Gap { .. }
                    | Backup::StreamHash { .. }
            )
        }
        // The other cluster gets its own archive.
        Error::OtherCluster | Error::TimelineEnded => true,
        _ => false,
    }
}

/// Whether other credentials would help.
fn is_access_denied(error: &Backup) -> bool {
    matches!(error, Backup::Place(destination::Error::Refused { .. }))
}

impl Follower {
    /// Runs until shutdown is requested: the log must continue after any outage.
    async fn run(mut self) -> Result<(), Error> {
        let (mut resumes, mut has_begun) = (true, self.is_supervised);
        loop {
            match self.follow(resumes, &mut has_begun).await {
                Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => {
                    eprintln!("Changes were compacted before they could be read: restarting with another backup");
                    resumes = false;
                }
                Err(Error::Backup(error @ Backup::EntryTooLarge { .. })) => {
                    eprintln!("Restarting with another backup: {error}");
                    resumes = false;
                }
                Err(Error::Backup(error)) if self.is_supervised && is_access_denied(&error) => return Err(error.into()),
                // Without a supervisor, a failure at startup is fatal, so that the user can correct it.
                Err(error) if has_begun && is_retryable(&error, self.options.credentials.is_some()) => {
                    eprintln!("Restarting: {error}");
                    if matches!(error, Error::Backup(Backup::Gap { .. })) {
                        self.shared.lag().lost();
                    }
                    self.shared.lag().failed(report::reason(&error), &error.to_string());
                    sleep(RESTART_DELAY).await;
                    self.log_in().await?;
                    resumes = true;
                }
                ended => return ended,
            }
        }
    }

    /// Resumes where the archive ends, or starts with a backup.
    async fn follow(&mut self, resumes: bool, has_begun: &mut bool) -> Result<(), Error> {
        let state = self.state().await?;
        self.shared.lag().found(state.begin.revision);
        self.cluster.send_replace(Some(state.begin.clone()));
        match state.begin.position {
            Some(_) => self.follow_timeline(&state.begin, resumes, has_begun).await,
            None => self.follow_legacy(state, resumes, has_begun).await,
        }
    }

    /// Reads the state without the keys, retrying indefinitely unless all endpoints run etcd.
    async fn state(&mut self) -> Result<State, Error> {
        let (mut has_logged_in, mut etcd_endpoints) = (false, BTreeSet::new());
        loop {
            let (reason, message) = match state_of(&self.client).await {
                // An expired token must not interrupt a running backup.
                Err(Error::Rpc(status)) if status.code() == Code::Unauthenticated && !has_logged_in => {
                    has_logged_in = true;
                    self.log_in().await?;
                    continue;
                }
                // The member may be busy sending its state to others.
                Err(Error::Rpc(status)) if is_transient(&status) || status.code() == Code::ResourceExhausted => {
                    (FailureReason::NoAnswer, status.message().to_owned())
                }
                Err(error @ Error::NoBackups) => {
                    etcd_endpoints.insert(self.client.endpoint().1.to_owned());
                    if self.client.endpoint_names().all(|name| etcd_endpoints.contains(name)) {
                        return Err(error);
                    }
                    (report::reason(&error), error.to_string())
                }
                done => return done,
            };
            self.shared.lag().failed(reason, &message);
            sleep(PAUSE).await;
            reconnect(&mut self.client, &mut self.options).await;
        }
    }

    /// Connects to the next member, and authenticates again.
    ///
    /// # Errors
    /// The credentials are no longer accepted.
    async fn log_in(&mut self) -> Result<(), Error> {
        Ok(log_in_again(&mut self.client, &mut self.options).await.map_err(client::Error::Authenticate)?)
    }
}

/// Creates the backup from which the log of `timeline` starts, or the legacy log if that is `None`. Returns its revision.
async fn base_backup(
    cluster: (&Client, &Options),
    destination: &Arc<Destination>,
    key: Option<&Key>,
    timeline: Option<TimelineId>,
    claim: Claim<'_>,
) -> Result<i64, Error> {
    let Created { name, manifest, .. } = back_up(cluster, destination, key, claim).await?;
    eprintln!("Created backup {name}");
    // The cluster may have changed its timeline or feature level since the log was chosen.
    let is_base = manifest.anchor.map(|anchor| anchor.timeline.id) == timeline;
    if is_base { Ok(manifest.revision) } else { Err(Error::TimelineEnded) }
}

/// Reports the last uploaded revision at the exit, unless `audit` finds that the destination has lost it.
async fn confirm_upload<T>(revision: i64, audit: impl Future<Output = Result<T, Backup>>) -> Result<(), Error> {
    match timeout(LAST_AUDIT_TIMEOUT, audit).await {
        Ok(Ok(_)) => {}
        Ok(Err(error @ Backup::TimelineTaken { .. })) => return Err(error.into()),
        Ok(Err(error)) => return Err(Error::LostAtExit(error)),
        Err(_) => eprintln!("Warning: there was no time to check that the stored objects still exist"),
    }
    eprintln!("Everything up to revision {revision} is uploaded");
    Ok(())
}

/// Returns when shutdown is requested.
async fn shutdown_requested(ends: &mut watch::Receiver<bool>) {
    // An error means that the command has finished.
    let _ = ends.wait_for(|ends| *ends).await;
}

/// Reports the failed attempts to store one segment.
struct Outage<'a> {
    shared: &'a SharedLag,
    is_supervised: bool,
    /// The last error that was logged, and when.
    logged: Option<(String, Instant)>,
}

impl Outage<'_> {
    fn new(shared: &SharedLag, is_supervised: bool) -> Outage<'_> {
        Outage { shared, is_supervised, logged: None }
    }

    /// Whether another attempt follows this error.
    fn retries(&mut self, error: &Backup) -> bool {
        let text = error.to_string();
        self.shared.lag().failed(report::reason_of_backup(error), &text);
        if self.logged.as_ref().is_none_or(|(before, at)| *before != text || at.elapsed() >= LOG_INTERVAL) {
            eprintln!("Changes are waiting for the destination: {text}");
            self.logged = Some((text, Instant::now()));
        }
        !(self.is_supervised && is_access_denied(error))
    }

    /// Records that the segment was stored, up to this revision.
    fn end(self, revision: i64) {
        if self.logged.is_some() {
            eprintln!("The destination accepts changes again");
        }
        self.shared.lag().shipped(revision);
    }
}

/// Polls the cluster's newest revision, which the watch may not have delivered yet.
async fn poll_revision(mut client: Client, mut options: Options, shared: SharedLag, is_watched: bool) {
    if !is_watched {
        std::future::pending::<()>().await;
    }
    // No key has this name. Only the response header matters.
    let request = || RangeRequest { key: Bytes::from_static(&[0]), count_only: true, ..RangeRequest::default() };
    loop {
        // Every write acknowledged by now has at most the response's revision.
        let at = Timestamp::now();
        let reply = timeout(POLL_TIMEOUT, async { client.kv().range(request()).await }).await;
        match reply.ok().and_then(Result::ok).and_then(|reply| reply.into_inner().header) {
            Some(header) => shared.lag().saw(at, header.revision),
            None => {
                // The shipper's open stream outlives a change of the password.
                if let Err(status) = log_in_again(&mut client, &mut options).await {
                    shared.lag().failed(FailureReason::ClusterRefuses, status.message());
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn state_of(client: &Client) -> Result<State, Error> {
    let mut blocks = state(client, true).await?;
    let mut found = State { begin: StateBegin::default(), small: SmallBuckets::default() };
    while let Some(block) = blocks.try_next().await? {
        match block.content {
            Some(Content::Begin(begin)) => found.begin = begin,
            Some(Content::Rows(rows)) => found.small.take(rows),
            Some(Content::End(_)) => return Ok(found),
            None => {}
        }
    }
    Err(Status::unavailable("the member stopped before it had sent its whole state").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_continuous_backup_outlasts_the_seeding_of_a_standby() {
        assert!(is_retryable(&tonic::Status::failed_precondition(quorate_api::SEEDING).into(), false));
    }
}
