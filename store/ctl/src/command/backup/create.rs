//! `backup create`: stores the state that a member sends. `backup follow` takes its backups in the same way.

use std::io::{IsTerminal, Write, stderr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use jiff::Timestamp;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{ReadStateRequest, StateBegin, StateBlock};
use quorate_api::backup::MANAGED_VARIABLE;
use quorate_backup::changes::ship::ensure_not_rolled_back;
use quorate_backup::changes::takeover;
use quorate_backup::changes::timeline::TimelineId;
use quorate_backup::create::{Created, create_after_check};
use quorate_backup::history::archive_of;
use quorate_backup::owner::{check_not_in_use, check_ownership};
use quorate_backup::{Destination, Key, Retention};
use tonic::{Code, Status, Streaming};

use super::inventory::Inventory;
use super::legacy_history::ensure_continues_archive;
use super::prune::{KEEP, KEEP_FOR, prune_archive, retention};
use super::source::{Source, cut_off};
use super::{Context, changes, opened, report, snapshot};
use crate::Error;
use crate::client::{Client, Options};
use crate::flags::{Flag, Kind, flag};
use crate::go::number::size;
use crate::render::backup::{Made, with_deleted};

const ETCD_SNAPSHOT: Flag =
    flag("etcd-snapshot", Kind::Bool(false), "also store a snapshot in etcd's format, which etcdutl can restore");
const FAIL_IF_IN_USE: Flag = flag(
    "fail-if-in-use",
    Kind::Bool(false),
    "fail if the destination holds only other clusters' backups, even if this cluster was restored from them (alias: --unless-taken)",
);
const TAKE_OVER: Flag = flag(
    "take-over",
    Kind::Text(""),
    "take over the destination from the named cluster or timeline, which must no longer use it",
);
/// The operator sets this to the name of the cluster's archive, so that the cluster keeps its destination even after
/// all its disks were replaced.
const ARCHIVE_VARIABLE: &str = "QUORATE_ARCHIVE";

pub const FLAGS: &[Flag] = &[KEEP, KEEP_FOR, ETCD_SNAPSHOT, FAIL_IF_IN_USE, TAKE_OVER];

pub const DETAILS: &str = "\
Uploads only the data that changed since the last backup. With --keep or --keep-for, it then deletes the backups that match neither flag,
but never the newest intact one of a timeline. A snapshot in etcd's format is neither incremental nor encrypted, and is deleted with its backup.
A destination is owned by the timeline that took its newest backup. A restored or recovered cluster needs --take-over
once, with the name from the error message, unless a running `backup follow` has already moved to it.";

/// Creates a backup, and returns the JSON report.
pub async fn run(context: &Context) -> Result<String, Error> {
    let (destination, key) = opened(context)?;
    let retention = retention(context)?;
    let has_snapshot = context.parsed.bool(&ETCD_SNAPSHOT);
    if has_snapshot && key.is_some() {
        return Err(Error::Arguments(
            "etcd's tools cannot read an encrypted snapshot: omit --etcd-snapshot or the key",
        ));
    }
    let replaced = Some(context.parsed.text(&TAKE_OVER)).filter(|cluster| !cluster.is_empty());
    let before = &Predecessor { replaced: replaced.map(str::to_owned), ..Predecessor::from_environment(context) };
    let claim = Claim::Unchecked { before, fail_if_in_use: context.parsed.bool(&FAIL_IF_IN_USE) };
    let mut source = Source::connect(context).await?;
    let created = loop {
        match back_up((&source.client, &source.options), &destination, key.as_ref(), claim).await {
            Ok(created) => break created,
            Err(error) => {
                prune_if_full(&error, &source.client, &destination, key.as_ref(), retention).await;
                source.go_on(error).await?;
            }
        }
    };
    if created.manifest.anchor.is_none() {
        eprintln!(
            "Warning: below feature level 6, a copy of this cluster may be taken for it: give each copy another destination"
        );
    }
    let snapshot = has_snapshot.then(|| created.archive.snapshot_path(&created.name));
    if let Some(path) = &snapshot {
        let checksum = loop {
            match snapshot::store(&source.client, &destination, path).await {
                Ok(checksum) => break checksum,
                Err(error) => {
                    prune_if_full(&error, &source.client, &destination, key.as_ref(), retention).await;
                    source.go_on(error).await?;
                }
            }
        };
        created.archive.record_snapshot(&created.name, checksum).await?;
    }
    let (archive, made) = (created.archive.clone(), Made { created, snapshot });
    context.print(&made)?;
    let has_retention = retention != Retention::default();
    let deleted = if has_retention { prune_archive(&archive, retention, None).await? } else { Vec::new() };
    let inventory = if report::is_wanted(context) { Inventory::list(&destination).await } else { None };
    Ok(with_deleted(made.object(), &deleted).optional("inventory", inventory.as_ref().map(Inventory::json)).finish())
}

/// Prunes a full destination, so that the next attempt may have enough space. Otherwise a lower `--keep` would never
/// free any.
async fn prune_if_full(
    error: &Error,
    client: &Client,
    destination: &Arc<Destination>,
    key: Option<&Key>,
    retention: Retention,
) {
    if !matches!(error, Error::Backup(error) if error.is_full()) || retention == Retention::default() {
        return;
    }
    let pruned = async {
        let begin = first_block(client.clone()).await?;
        prune_archive(&archive_of(destination, key, &begin, Timestamp::now()).await?, retention, None).await?;
        Ok::<_, Error>(())
    };
    if let Err(error) = pruned.await {
        eprintln!("Cannot prune to free up space: {error}");
    }
}

/// The previous owner from which a cluster may take over the destination.
#[derive(Debug, Clone, Default)]
pub(super) struct Predecessor {
    /// Another cluster, named by the user.
    replaced: Option<String>,
    /// The cluster's own archive, named by the operator. The cluster id is checked, because a recreated cluster with
    /// the same name may already respond at the same addresses.
    own: Option<String>,
    is_managed: bool,
    /// The timeline that this process has followed last.
    pub followed: Option<TimelineId>,
}

impl Predecessor {
    pub(super) fn from_environment(context: &Context) -> Self {
        let own = context.environment.get(ARCHIVE_VARIABLE).cloned();
        Self { is_managed: own.is_some() || context.environment.contains_key(MANAGED_VARIABLE), own, ..Self::default() }
    }

    /// Fails unless the cluster and the timeline of `begin` own the destination, or may take it over. Returns the owner.
    pub(super) async fn ensure_owner(
        &self,
        (client, options): (&Client, &Options),
        destination: &Arc<Destination>,
        key: Option<&Key>,
        begin: &StateBegin,
    ) -> Result<Option<TimelineId>, Error> {
        check_ownership(destination, begin, self.of(begin.cluster_id)).await?;
        let claim = takeover::Claim {
            replaces: self.replaced.as_deref(),
            followed: self.followed,
            is_managed: self.is_managed,
        };
        takeover::ensure_owner(destination, key, begin, claim, async |position| {
            changes::descends_from(client, options, position).await
        })
        .await
    }

    /// The name of the cluster whose destination this one may take over.
    pub(super) fn of(&self, cluster_id: u64) -> Option<&str> {
        self.replaced.as_deref().or(self.own.as_deref().filter(|own| own.starts_with(&format!("{cluster_id:016x}-"))))
    }
}

/// A cluster's claim to the destination that it backs up to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Claim<'a> {
    Unchecked {
        before: &'a Predecessor,
        /// Back up only if the destination is empty or already has backups of this cluster.
        fail_if_in_use: bool,
    },
    /// The caller has checked it against this owner.
    Checked(Option<TimelineId>),
}

/// Creates a backup from the client's member, unless the destination belongs to another cluster.
pub(super) async fn back_up(
    (client, options): (&Client, &Options),
    destination: &Arc<Destination>,
    key: Option<&Key>,
    claim: Claim<'_>,
) -> Result<Created, Error> {
    let mut blocks = state(client, false).await?;
    let first = blocks.next().await;
    let time = Timestamp::now();
    let mut owner = None;
    if let Some(Ok(StateBlock { content: Some(Content::Begin(begin)) })) = &first {
        owner = match claim {
            Claim::Checked(owner) => owner,
            Claim::Unchecked { before, fail_if_in_use } => {
                if fail_if_in_use {
                    check_not_in_use(destination, begin).await?;
                }
                before.ensure_owner((client, options), destination, key, begin).await?
            }
        };
        ensure_not_rolled_back(destination, key, begin, async |position| {
            changes::lookup(client, options, position).await
        })
        .await?;
        if begin.position.is_none() {
            ensure_continues_archive(client, destination.url(), &archive_of(destination, key, begin, time).await?)
                .await?;
        }
    }
    let blocks = stream::iter(first).chain(blocks);
    let blocks = blocks.map(|block| block.map_err(|status| cut_off(client, status)));
    let mut progress = Progress::default();
    Ok(create_after_check(destination, key, owner, time, blocks, |bytes| progress.at(bytes)).await?)
}

/// The stream of a member's state.
pub async fn state(client: &Client, without_keys: bool) -> Result<Streaming<StateBlock>, Error> {
    match client.backup().read_state(ReadStateRequest { without_keys, with_changes: !without_keys }).await {
        Ok(blocks) => Ok(blocks.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => Err(Error::NoBackups),
        Err(status) => Err(status.into()),
    }
}

/// The first block of a member's state, which identifies its cluster, disks and position.
pub(super) async fn first_block(client: Client) -> Result<StateBegin, Status> {
    let request = ReadStateRequest { without_keys: true, with_changes: false };
    match client.backup().read_state(request).await?.into_inner().message().await? {
        Some(StateBlock { content: Some(Content::Begin(begin)) }) => Ok(begin),
        _ => Err(Status::internal("the member's state does not start with its first block")),
    }
}

/// Shows how much has been read, in one line that is updated.
#[derive(Default)]
struct Progress(Option<Instant>);

impl Progress {
    /// Minimum interval between updates of the line.
    const INTERVAL: Duration = Duration::from_millis(200);

    fn at(&mut self, bytes: u64) {
        if !stderr().is_terminal() || self.0.is_some_and(|shown| shown.elapsed() < Progress::INTERVAL) {
            return;
        }
        self.0 = Some(Instant::now());
        // Progress output is optional, so write errors are ignored.
        let _ = write!(stderr(), "\rbacked up: {}\x1b[K", size(bytes));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.0.is_some() {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recreated_cluster_does_not_take_over_its_predecessors_destination() {
        let own = Some("00000000000000c1-0123456789abcdef");
        let before = Predecessor { own: own.map(str::to_owned), ..Predecessor::default() };
        assert_eq!((before.of(0xc1), before.of(0xc2)), (own, None));
        assert_eq!(
            Predecessor { replaced: own.map(str::to_owned), ..Predecessor::default() }.of(0xc2),
            own,
            "the user asked for the takeover"
        );
    }
}
