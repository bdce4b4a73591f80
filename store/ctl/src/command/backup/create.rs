//! `backup create`: stores the state that a member sends. `backup follow` makes its backups in the same way.

use std::io::{IsTerminal, Write, stderr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use jiff::Timestamp;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{ReadStateRequest, StateBlock};
use quorate_backup::create::{Created, create};
use quorate_backup::history::archive_of;
use quorate_backup::owner::{refuse_other, refuse_taken};
use quorate_backup::{Key, Place, Retention};
use tonic::{Code, Streaming};

use super::inventory::Inventory;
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
const UNLESS_TAKEN: Flag = flag(
    "unless-taken",
    Kind::Bool(false),
    "fail if the destination holds only other clusters' backups, even if this cluster was restored from them",
);
const TAKE_OVER: Flag =
    flag("take-over", Kind::Text(""), "take over the destination from the named cluster, which must no longer use it");
/// The operator puts here what the cluster's own backups are called in the place. So the place stays its own, also when all its disks were replaced.
const ARCHIVE_VARIABLE: &str = "QUORATE_ARCHIVE";

pub const FLAGS: &[Flag] = &[KEEP, KEEP_FOR, ETCD_SNAPSHOT, UNLESS_TAKEN, TAKE_OVER];

pub const DETAILS: &str = "\
Uploads only the data that changed since the last backup. With --keep or --keep-for, it then deletes the backups that match neither flag,
but never the newest intact one. A snapshot in etcd's format is neither incremental nor encrypted, and is deleted with its backup.
A destination is owned by the cluster that took its newest backup. Another cluster is rejected, unless it was restored from that destination
and the owner has stopped.";

/// Makes a backup, and returns what is reported of it.
pub async fn run(context: &Context) -> Result<String, Error> {
    let (place, key) = opened(context)?;
    let retention = retention(context)?;
    let has_snapshot = context.parsed.bool(&ETCD_SNAPSHOT);
    if has_snapshot && key.is_some() {
        return Err(Error::Arguments("etcd's tools read no encrypted snapshot: leave out --etcd-snapshot or the key"));
    }
    let replaced = Some(context.parsed.text(&TAKE_OVER)).filter(|cluster| !cluster.is_empty());
    let before = Before { replaced, own: context.environment.get(ARCHIVE_VARIABLE).map(String::as_str) };
    let claim = Claim { before, unless_taken: context.parsed.bool(&UNLESS_TAKEN) };
    let mut source = Source::connect(context).await?;
    let created = loop {
        match back_up((&source.client, &source.options), &place, key.as_ref(), Some(claim)).await {
            Ok(created) => break created,
            Err(error) => {
                if matches!(&error, Error::Backup(error) if error.is_full()) && retention != Retention::default() {
                    make_room(&source.client, &place, key.as_ref(), retention).await;
                }
                source.go_on(error).await?;
            }
        }
    };
    let snapshot = has_snapshot.then(|| created.archive.snapshot_path(&created.name));
    if let Some(path) = &snapshot {
        while let Err(error) = snapshot::store(&source.client, &place, path).await {
            source.go_on(error).await?;
        }
    }
    let (archive, made) = (created.archive.clone(), Made { created, snapshot });
    context.print(&made)?;
    let is_thinned_out = retention != Retention::default();
    let deleted = if is_thinned_out { prune_archive(&archive, retention).await? } else { Vec::new() };
    let inventory = if report::is_wanted(context) { Inventory::list(&place).await } else { None };
    Ok(with_deleted(made.object(), &deleted).optional("inventory", inventory.as_ref().map(Inventory::json)).finish())
}

/// Deletes what is not kept any more from a place that is full. The next attempt may find room then; otherwise a lower `--keep` would never free any.
async fn make_room(client: &Client, place: &Arc<Place>, key: Option<&Key>, retention: Retention) {
    let pruned = async {
        let first = state(client, true).await?.next().await;
        if let Some(Ok(StateBlock { content: Some(Content::Begin(begin)) })) = first {
            prune_archive(&archive_of(place, key, &begin, Timestamp::now()).await?, retention).await?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = pruned.await {
        eprintln!("Nothing was deleted to make room: {error}");
    }
}

/// In whose place a cluster goes on.
#[derive(Debug, Clone, Copy)]
struct Before<'a> {
    /// In that of another cluster, as the user says.
    replaced: Option<&'a str>,
    /// In its own, as the operator says. A cluster that was created anew with the same name answers at the same addresses, while this still runs.
    own: Option<&'a str>,
}

impl<'a> Before<'a> {
    /// The name of the cluster whose place this one may take.
    fn of(self, cluster_id: u64) -> Option<&'a str> {
        self.replaced.or(self.own.filter(|own| own.starts_with(&format!("{cluster_id:016x}-"))))
    }
}

/// What a cluster says of itself that is to make a backup in a place.
#[derive(Debug, Clone, Copy)]
pub struct Claim<'a> {
    before: Before<'a>,
    /// It makes one only where it has others, or nobody has.
    unless_taken: bool,
}

/// Makes a backup from the client's member, unless the place belongs to another cluster. Without a claim it is known that it does not.
pub async fn back_up(
    (client, options): (&Client, &Options),
    place: &Arc<Place>,
    key: Option<&Key>,
    claim: Option<Claim<'_>>,
) -> Result<Created, Error> {
    let mut blocks = state(client, false).await?;
    let first = blocks.next().await;
    let time = Timestamp::now();
    if let Some(Ok(StateBlock { content: Some(Content::Begin(begin)) })) = &first
        && let Some(Claim { before, unless_taken }) = claim
    {
        if unless_taken {
            refuse_taken(place, begin).await?;
        }
        refuse_other(place, begin, before.of(begin.cluster_id)).await?;
    }
    if let Some(Ok(StateBlock { content: Some(Content::Begin(begin)) })) = &first {
        // This fails if the cluster was rolled back.
        changes::resume((client, options), place, key, begin).await?;
    }
    let blocks = stream::iter(first).chain(blocks);
    let blocks = blocks.map(|block| block.map_err(|status| cut_off(client, status)));
    let mut progress = Progress::default();
    Ok(create(place, key, time, blocks, |bytes| progress.at(bytes)).await?)
}

/// The stream of a member's state.
pub async fn state(client: &Client, without_keys: bool) -> Result<Streaming<StateBlock>, Error> {
    match client.backup().read_state(ReadStateRequest { without_keys, with_changes: !without_keys }).await {
        Ok(blocks) => Ok(blocks.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => Err(Error::NoBackups),
        Err(status) => Err(status.into()),
    }
}

/// Shows how much has been read, in one line that is updated.
#[derive(Default)]
struct Progress(Option<Instant>);

impl Progress {
    /// Time between two updates of the line.
    const INTERVAL: Duration = Duration::from_millis(200);

    fn at(&mut self, bytes: u64) {
        if !stderr().is_terminal() || self.0.is_some_and(|shown| shown.elapsed() < Progress::INTERVAL) {
            return;
        }
        self.0 = Some(Instant::now());
        // It does not matter if this cannot be written.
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
    fn a_cluster_that_was_created_anew_does_not_go_on_in_the_place_of_the_one_before() {
        let own = Some("00000000000000c1-0123456789abcdef");
        let before = Before { replaced: None, own };
        assert_eq!((before.of(0xc1), before.of(0xc2)), (own, None));
        assert_eq!(Before { replaced: own, own: None }.of(0xc2), own, "a person has said so");
    }
}
