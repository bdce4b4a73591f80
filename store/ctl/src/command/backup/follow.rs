//! `backup follow`: sends every change to a place soon after it was made, so that a restore can go to any moment.
//!
//! [`timeline`] reads the members' change log. Below feature level 6 there is none, and this file assembles the legacy log from a watch of
//! all keys. A slow or unreachable destination delays only the log, because the member keeps the missing changes until they are compacted.
//! [`lag`] is how far the destination is behind, and [`status`] reports that.

mod lag;
mod status;
mod timeline;

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use jiff::Timestamp;
use quorate_api::Error as Api;
use quorate_api::admin::StateBegin;
use quorate_api::admin::state_block::Content;
use quorate_api::etcdserverpb::{RangeRequest, WatchResponse};
use quorate_backup::follow::{Change, Shipper, reached, refuse_gap};
use quorate_backup::history::{archive_of, enter, note_disk};
use quorate_backup::log::Small;
use quorate_backup::owner::{Sign, refuse_other};
use quorate_backup::{Archive, Error as Backup, Key, Place, place};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use super::create::{back_up, state};
use super::{Context, connect, opened, report};
use crate::Error;
use crate::client::events::Events;
use crate::client::{self, Client, Options, may_pass, reconnect};
use crate::command::signals::Signals;
use crate::flags::{Flag, Kind, flag};
use status::Told;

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

/// Largest size of the changes that are written together.
const SEGMENT_BYTES_MAX: usize = 4 << 20;
/// Changes are collected for this long, however long they have waited already: a slow place would get many small objects otherwise.
const COLLECTED_MIN: Duration = Duration::from_secs(1);
/// If the watch was not read for so long, because the place is slow, what was written meanwhile counts as late.
const UNREAD_MAX: Duration = Duration::from_secs(5);
/// Messages of the watch that may wait; after that, the member waits.
const WAITING_MAX: usize = 4;
/// Pause before a member that does not answer is asked again.
const PAUSE: Duration = Duration::from_millis(200);
/// Pause before everything starts again.
const PAUSE_ANEW: Duration = Duration::from_secs(2);
/// Time between two checks of leases and users while no key changes. With changes of keys they are checked each time.
const IDLE: Duration = Duration::from_secs(5);
/// How long changes wait for the leases and users that belong to them. A cluster that has just failed does not send them any more.
const SMALL_PATIENCE: Duration = Duration::from_secs(10);
/// How long a process that has to end asks the cluster for its newest revision. The cluster may be ending, too.
const LAST_PATIENCE: Duration = Duration::from_secs(3);
/// Time between two messages that say the same, so that a long outage does not fill a log.
const SAID_APART: Duration = Duration::from_secs(600);
/// Time between two questions for the cluster's newest revision, and how long an answer is awaited.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const LOOK_PATIENCE: Duration = Duration::from_secs(5);
/// Time between two looks whether the place still has what was stored there. Each one lists the log since the last backup, and buckets charge
/// for that.
const KEPT_INTERVAL: Duration = Duration::from_secs(300);
/// Time to send the last changes before the process ends. Kubernetes and systemd give a process longer than this. What is missing is sent
/// by the next `follow`.
const END_PATIENCE: Duration = Duration::from_secs(25);

struct Follower {
    options: Options,
    client: Client,
    place: Arc<Place>,
    key: Option<Key>,
    interval: Duration,
    is_supervised: bool,
    told: Told,
    /// Whether anybody can ask how far it is.
    is_watched: bool,
    /// Whether somebody has asked for the end.
    ends: watch::Receiver<bool>,
    /// Identifies the followed cluster to the task that lists the backups.
    cluster: watch::Sender<Option<StateBegin>>,
}

/// The state of a cluster apart from its keys.
struct State {
    begin: StateBegin,
    small: Small,
}

pub async fn run(context: &Context) -> Result<(), Error> {
    let (place, key) = opened(context)?;
    let (parsed, told) = (&context.parsed, Told::default());
    let address = parsed.text(&STATUS_ADDRESS);
    let is_watched = !address.is_empty();
    let cluster = watch::Sender::new(None);
    if is_watched {
        tokio::spawn(status::serve(status::listen(address).await?, told.clone()));
        tokio::spawn(status::list_backups(place.clone(), told.clone(), cluster.subscribe()));
    }
    let options = context.settings.client.clone();
    let mut signals = Signals::listen()?;
    let client = tokio::select! {
        client = connect(&options, Instant::now() + context.settings.command_timeout) => client?,
        () = signals.received() => return Err(Error::Interrupted),
    };
    let (interval, is_supervised) = (parsed.duration(&INTERVAL), parsed.bool(&SUPERVISED));
    let (end, ends) = watch::channel(false);
    let follower = Follower { options, client, place, key, interval, is_supervised, told, is_watched, ends, cluster };
    let mut following = pin!(follower.run());
    tokio::select! {
        ended = &mut following => return ended,
        () = signals.received() => {}
    }
    // The follower itself is the receiver.
    let _ = end.send(true);
    tokio::select! {
        ended = timeout(END_PATIENCE, &mut following) => ended.unwrap_or(Err(Error::NotShipped)),
        () = signals.received() => Err(Error::NotShipped),
    }
}

/// Whether another attempt may succeed, perhaps with another member.
fn may_go_better(error: &Error, has_user: bool) -> bool {
    match error {
        // There were no users when the process started.
        Error::Rpc(status) if status.message() == Api::UserEmpty.message() => has_user,
        // A restarted member does not know our token any more, and ends the watch. If the data of a member is damaged, another one may
        // help.
        Error::Rpc(status) => {
            may_pass(status) || matches!(status.code(), Code::Unauthenticated | Code::Cancelled | Code::DataLoss)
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
fn is_refusal(error: &Backup) -> bool {
    matches!(error, Backup::Place(place::Error::Refused { .. }))
}

impl Follower {
    /// Runs until it is asked to end: the log has to continue after any outage.
    async fn run(mut self) -> Result<(), Error> {
        let (mut resumes, mut has_begun) = (true, self.is_supervised);
        loop {
            match self.follow(resumes, &mut has_begun).await {
                Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => {
                    eprintln!("Changes were compacted before they could be read: beginning anew, with another backup");
                    resumes = false;
                }
                Err(Error::Backup(error @ Backup::EntryTooLarge { .. })) => {
                    eprintln!("Restarting with another backup: {error}");
                    resumes = false;
                }
                Err(Error::Backup(error)) if self.is_supervised && is_refusal(&error) => return Err(error.into()),
                // What fails from the beginning has to be corrected by the user, if one looks on.
                Err(error) if has_begun && may_go_better(&error, self.options.credentials.is_some()) => {
                    eprintln!("Beginning anew: {error}");
                    if matches!(error, Error::Backup(Backup::Gap { .. })) {
                        self.told.lag().lost();
                    }
                    self.told.lag().failed(report::reason(&error), &error.to_string());
                    sleep(PAUSE_ANEW).await;
                    self.log_in().await?;
                    resumes = true;
                }
                ended => return ended,
            }
        }
    }

    /// Continues where the archive ends, or begins with a backup.
    async fn follow(&mut self, resumes: bool, has_begun: &mut bool) -> Result<(), Error> {
        let state = self.state().await?;
        let (now, time) = (state.begin.revision, Timestamp::now());
        self.told.lag().found(now);
        self.cluster.send_replace(Some(state.begin.clone()));
        if state.begin.position.is_some() {
            return self.follow_timeline(&state.begin, resumes, has_begun).await;
        }
        let archive = archive_of(&self.place, self.key.as_ref(), &state.begin, time).await?;
        let reached = if resumes { reached(&archive).await? } else { None };
        if reached.is_none() {
            // Asked before anything is shipped: nobody would ever delete the log of a cluster that has no backup there.
            refuse_other(&self.place, &state.begin, None).await?;
        }
        enter(&archive, &state.begin).await?;
        // Another `follow` may be ahead by now.
        let after = reached.map_or(now, |reached| reached.min(now));
        self.told.lag().begin(after, reached.is_some());
        // After an outage it is ahead of the log.
        self.told.lag().found(now);
        if let Some(reached) = reached
            && let Some(last) = Change::last(&archive, reached).await?
        {
            refuse_other_history(&self.client, self.place.url(), &last).await?;
        }
        eprintln!("Following cluster {} from revision {after} on", archive.cluster());
        *has_begun = true;
        let mut shipper = Shipper::new(archive.clone(), after);
        let merger = shipper.merger();
        let (client, place, key, told) = (self.client.clone(), self.place.clone(), self.key.clone(), self.told.clone());
        let options = self.options.clone();
        let looking = look(client.clone(), options.clone(), told.clone(), self.is_watched);
        // The next `follow` merges what is left when this one ends.
        let sign = Sign::new(&archive)?;
        let beside = async { tokio::join!(looking, merger.run(), sign.renew()) };
        // The backup is made at the same time, because the log needs a backup to begin with.
        let is_backed_up = Cell::new(false);
        let begin = async {
            let mut revision = reached.unwrap_or(0);
            while revision < after {
                let created = back_up((&client, &options), &place, key.as_ref(), None).await?;
                eprintln!("Made backup {}", created.name);
                revision = created.manifest.revision;
            }
            is_backed_up.set(true);
            told.lag().backed_up();
            Err::<(), Error>(loss(&archive, &told).await.into())
        };
        let shipped = tokio::select! {
            shipped = self.ship(&archive, shipper, state) => shipped,
            failed = begin => failed,
            // It looks for ever.
            _ = beside => Ok(()),
        };
        sign.remove().await;
        // Without an earlier backup the log is of no use.
        if is_backed_up.get() { shipped } else { shipped.and(Err(Error::NotShipped)) }
    }

    /// Sends the changes after the shipper's revision, until the member does not have the next ones any more.
    async fn ship(&mut self, archive: &Archive, mut shipper: Shipper, mut known: State) -> Result<(), Error> {
        let all = || Bytes::from_static(&[0]);
        let mut watch = Events::new(&self.client, &self.options, all(), all(), shipper.last() + 1);
        let (sender, mut waiting) = mpsc::channel(WAITING_MAX);
        let (client, url) = (self.client.clone(), self.place.url().to_owned());
        let read = async move {
            // The last change, and the number of the stream that has brought it.
            let mut last: Option<(u64, Change)> = None;
            loop {
                let mut next = watch.next().await.map_err(Error::from);
                if let Some((_, change)) = last.as_ref().filter(|(stream, _)| next.is_ok() && *stream != watch.stream())
                    && let Err(error) = refuse_other_history(&client, &url, change).await
                {
                    next = Err(error);
                }
                let (heard, is_over) = (Instant::now(), next.is_err());
                let next = next.map(|response| {
                    last = response.events.last().and_then(Change::of).map(|change| (watch.stream(), change));
                    Heard { at: Timestamp::now(), is_late: watch.is_late(&response), response }
                });
                if sender.send((heard, next)).await.is_err() || is_over {
                    break;
                }
                if heard.elapsed() >= UNREAD_MAX {
                    watch.reopen();
                }
            }
            // Waiting changes are still written; then this loop ends.
            drop(sender);
            std::future::pending::<()>().await;
        };
        let mut ends = self.ends.clone();
        let (told, is_supervised) = (self.told.clone(), self.is_supervised);
        let write = async {
            // The last revision to wait for.
            let mut last: Option<i64> = None;
            loop {
                let first = tokio::select! {
                    () = is_asked(&mut ends), if last.is_none() => {
                        last = Some(0);
                        if let Ok(Ok(state)) = timeout(LAST_PATIENCE, self.state()).await
                            && is_same(&known.begin, &state.begin, shipper.last())
                        {
                            last = Some(state.begin.revision);
                            known = state;
                        }
                        continue;
                    }
                    first = timeout(IDLE, waiting.recv()), if last.is_none_or(|last| shipper.last() < last) => first,
                    else => {
                        if has_quiet_news(&shipper, &known) {
                            ship(&mut shipper, &known, &told, is_supervised).await?;
                        }
                        eprintln!("Everything up to revision {} is shipped", shipper.last());
                        return Ok(());
                    }
                };
                let (heard, mut ended) = match first {
                    Ok(Some((heard, first))) => (heard, take(&mut shipper, known.begin.cluster_id, first)),
                    Ok(None) => return Ok(()),
                    Err(_) => (Instant::now(), Ok(())),
                };
                // What came while others were written has waited since then.
                let due = (heard + self.interval).max(Instant::now() + self.interval.min(COLLECTED_MIN));
                while ended.is_ok()
                    && !shipper.is_empty()
                    && shipper.bytes() < SEGMENT_BYTES_MAX
                    && last.is_none_or(|last| shipper.last() < last)
                {
                    let next = tokio::select! {
                        next = timeout_at(due, waiting.recv()) => next,
                        () = is_asked(&mut ends), if last.is_none() => break,
                    };
                    match next {
                        Ok(Some((_, next))) => ended = take(&mut shipper, known.begin.cluster_id, next),
                        Ok(None) | Err(_) => break,
                    }
                }
                let read = match timeout(SMALL_PATIENCE, self.state()).await {
                    Ok(Ok(state)) if !is_same(&known.begin, &state.begin, shipper.last()) => {
                        return Err(Error::OtherCluster);
                    }
                    // The cluster has reached feature level 6.
                    Ok(Ok(state)) if state.begin.position.is_some() => Err(Error::TimelineEnded),
                    Ok(Ok(state)) => {
                        // Members are replaced one by one. Where this fails, the next backup notes them.
                        for disk in state.begin.disks.iter().filter(|disk| !known.begin.disks.contains(disk)) {
                            let _ = note_disk(archive, disk).await;
                        }
                        known = state;
                        Ok(())
                    }
                    Ok(Err(error)) => Err(error),
                    Err(_) => Ok(()),
                };
                if !shipper.is_empty() || has_quiet_news(&shipper, &known) {
                    ship(&mut shipper, &known, &told, is_supervised).await?;
                }
                ended.and(read)?;
            }
        };
        tokio::select! {
            written = write => written,
            () = read => Ok(()),
        }
    }

    /// Reads the state apart from the keys, however long that takes.
    async fn state(&mut self) -> Result<State, Error> {
        let mut has_logged_in = false;
        loop {
            match state_of(&self.client).await {
                // An expired token must not interrupt a running backup.
                Err(Error::Rpc(status)) if status.code() == Code::Unauthenticated && !has_logged_in => {
                    has_logged_in = true;
                    self.log_in().await?;
                }
                // The member may be busy sending its state to others.
                Err(Error::Rpc(status)) if may_pass(&status) || status.code() == Code::ResourceExhausted => {
                    self.told.lag().failed("NoAnswer", status.message());
                    sleep(PAUSE).await;
                    reconnect(&mut self.client, &mut self.options).await;
                }
                done => return done,
            }
        }
    }

    /// Connects to the next member, and authenticates again.
    ///
    /// # Errors
    /// The credentials are not accepted any more.
    async fn log_in(&mut self) -> Result<(), Error> {
        self.options.endpoints.rotate_left(1);
        match Client::connect(&self.options).await {
            Ok(client) => self.client = client,
            Err(client::Error::Authenticate(status)) if !may_pass(&status) => {
                return Err(client::Error::Authenticate(status).into());
            }
            // The old connection will show what is wrong.
            Err(_) => {}
        }
        Ok(())
    }
}

/// Returns when the process is asked to end.
async fn is_asked(ends: &mut watch::Receiver<bool>) {
    // An error means that the command has finished.
    let _ = ends.wait_for(|ends| *ends).await;
}

/// Returns when the place does not have any more what was stored there.
async fn loss(archive: &Archive, told: &Told) -> Backup {
    loop {
        let stored = told.lag().stored();
        sleep(KEPT_INTERVAL).await;
        // Whoever ships the next changes meets any other error, tells it, and keeps them until the place is back.
        if let Err(error @ Backup::Gap { .. }) = refuse_gap(archive, stored).await {
            return error;
        }
    }
}

/// Whether leases or users have changed, and no key. Stored alone, they also say that no key has changed by now, so the watch must have told all changes.
fn has_quiet_news(shipper: &Shipper, known: &State) -> bool {
    shipper.last() >= known.begin.revision && shipper.is_news(&known.small)
}

async fn ship(shipper: &mut Shipper, known: &State, told: &Told, is_supervised: bool) -> Result<(), Error> {
    let mut outage = Outage::new(told, is_supervised);
    let stretch = shipper.ship(known.small.clone(), |error| outage.retries(error)).await?;
    outage.end(stretch.last);
    Ok(())
}

/// Reports the failed attempts to store one segment.
struct Outage<'a> {
    told: &'a Told,
    is_supervised: bool,
    /// The last error that was logged, and when.
    logged: Option<(String, Instant)>,
}

impl Outage<'_> {
    fn new(told: &Told, is_supervised: bool) -> Outage<'_> {
        Outage { told, is_supervised, logged: None }
    }

    /// Whether another attempt follows this error.
    fn retries(&mut self, error: &Backup) -> bool {
        let text = error.to_string();
        self.told.lag().failed(report::reason_of_backup(error), &text);
        if self.logged.as_ref().is_none_or(|(before, at)| *before != text || at.elapsed() >= SAID_APART) {
            eprintln!("Changes wait for the place: {text}");
            self.logged = Some((text, Instant::now()));
        }
        !(self.is_supervised && is_refusal(error))
    }

    /// The segment is stored, up to this revision.
    fn end(self, revision: i64) {
        if self.logged.is_some() {
            eprintln!("The place takes changes again");
        }
        self.told.lag().shipped(revision);
    }
}

/// Asks the cluster again and again for its newest revision. The watch may not have brought it yet.
async fn look(mut client: Client, mut options: Options, told: Told, is_watched: bool) {
    if !is_watched {
        std::future::pending::<()>().await;
    }
    // No key has this name. What counts is the header of the answer.
    let request = || RangeRequest { key: Bytes::from_static(&[0]), count_only: true, ..RangeRequest::default() };
    loop {
        // Whatever is acknowledged by now has at most the revision of the answer.
        let at = Timestamp::now();
        let answer = timeout(LOOK_PATIENCE, async { client.kv().range(request()).await }).await;
        match answer.ok().and_then(Result::ok).and_then(|answer| answer.into_inner().header) {
            Some(header) => told.lag().saw(at, header.revision),
            // Whoever ships the log meets the same, and tells it.
            None => reconnect(&mut client, &mut options).await,
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// Whether this is still the same cluster. Another cluster with the same flags has the same id, but other disks, and not the revisions that
/// were received.
fn is_same(before: &StateBegin, now: &StateBegin, heard: i64) -> bool {
    let is_disk_left = now.disks.iter().any(|disk| before.disks.contains(disk));
    before.cluster_id == now.cluster_id && is_disk_left && now.revision >= heard
}

/// Fails if the cluster does not have this change any more: its disks were set back, and it may have written others since with the same revisions.
async fn refuse_other_history(client: &Client, url: &str, change: &Change) -> Result<(), Error> {
    let Change { key, revision, kv } = change;
    let request = RangeRequest { key: key.clone(), revision: *revision, ..RangeRequest::default() };
    let is_there = match client.kv().range(request).await {
        Ok(answer) => answer.into_inner().kvs.first() == kv.as_ref(),
        Err(status) if status.message() == Api::FutureRev.message() => false,
        // Nobody can tell any more.
        Err(status) if status.message() == Api::Compacted.message() => true,
        Err(status) => return Err(status.into()),
    };
    if is_there { Ok(()) } else { Err(Backup::OtherHistory { url: url.to_owned(), revision: *revision }.into()) }
}

async fn state_of(client: &Client) -> Result<State, Error> {
    let mut blocks = state(client, true).await?;
    let mut found = State { begin: StateBegin::default(), small: Small::default() };
    while let Some(block) = blocks.try_next().await? {
        match block.content {
            Some(Content::Begin(begin)) => found.begin = begin,
            Some(Content::Rows(rows)) => found.small.take(rows),
            Some(Content::End(_)) => return Ok(found),
            None => {}
        }
    }
    Err(Status::unavailable("the member ended before it had sent all of its state").into())
}

/// A message of the watch.
struct Heard {
    response: WatchResponse,
    at: Timestamp,
    is_late: bool,
}

fn take(shipper: &mut Shipper, cluster_id: u64, next: Result<Heard, Error>) -> Result<(), Error> {
    let Heard { response, at, is_late } = next?;
    if response.header.is_some_and(|header| header.cluster_id != cluster_id) {
        return Err(Error::OtherCluster);
    }
    shipper.add(response.events, at, is_late);
    Ok(())
}
