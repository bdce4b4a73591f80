//! Reads backups for other commands: a state for `undo`, and the list for the console.

use futures::TryFutureExt;
use futures::stream::BoxStream;
use quorate_api::admin::{StateBegin, StateBlock};
use quorate_backup::archive::require_key;
use quorate_backup::changes::catalog::Catalog;
use quorate_backup::changes::plan::Request;
use quorate_backup::history::belongs_to;
use quorate_backup::{Archive, Backup, Target};
use tonic::Response;

use super::create::first_block;
use super::restore::{Source, timeline, warn_of_caveat};
use super::{Context, opened_at};
use crate::client::failover::Failover;
use crate::console::{BackupRow, Backups};
use crate::render::backup::state;
use crate::{Error, history};

/// The revision and the rows of the state that a restore to this target would have. With `owner`, the backup must be of that cluster.
pub(crate) async fn read_state(
    context: &Context,
    url: &str,
    target: Target,
    owner: Option<&StateBegin>,
) -> Result<(i64, BoxStream<'static, Result<StateBlock, quorate_backup::Error>>), Error> {
    let (destination, key) = opened_at(context, url)?;
    let request = Request { target, timeline: timeline(context)?, allow_incomplete: false };
    require_key(&destination, key.as_ref(), &request.target).await?;
    let catalog = Catalog::load(&destination, key.as_ref()).await?;
    let source = match catalog.plan(&request).map_err(quorate_backup::Error::from)? {
        Some(plan) => {
            warn_of_caveat(&catalog, plan, &request);
            Source::of_timeline(catalog.archive(plan.stored), plan, &request, "Reading").await?
        }
        None => Source::of_legacy_log(&destination, key.as_ref(), &request, "Reading").await?,
    };
    if let Some(owner) = owner {
        let (backup, own) = (source.archive.cluster().to_owned(), format!("{:016x}", owner.cluster_id));
        if !backup.starts_with(&own) {
            return Err(history::Error::OtherCluster { backup, own }.into());
        }
        if !owner.disks.is_empty() && !belongs_to(&source.archive, owner).await? {
            return Err(history::Error::OtherDisks { backup }.into());
        }
    }
    Ok((source.revision, source.blocks))
}

/// The id of a cluster and the ids of its disks. Only the root role may read the latter, so they may be missing.
pub(crate) async fn identify(cluster: &Failover) -> Result<StateBegin, Error> {
    match cluster.call(&(), |client, ()| first_block(client).map_ok(Response::new)).await {
        Ok(begin) => return Ok(begin),
        Err(error) => eprintln!("Warning: the backup's owner is checked only by cluster ID, not by disk IDs: {error}"),
    }
    let cluster_id = history::member_status(cluster).await?.header.unwrap_or_default().cluster_id;
    Ok(StateBegin { cluster_id, ..StateBegin::default() })
}

/// Opens a destination, and returns a function that lists its backups.
pub(crate) fn lister(context: &Context, url: &str) -> Result<Backups, Error> {
    let (destination, key) = opened_at(context, url)?;
    Ok(Box::new(move || {
        let (destination, key) = (destination.clone(), key.clone());
        let list = async move {
            let mut rows = Vec::new();
            for archive in Archive::all(&destination, key.as_ref()).await? {
                rows.extend(archive.backups().await?.iter().map(row));
            }
            Ok(rows)
        };
        Box::pin(async move { list.await.map_err(|error: quorate_backup::Error| error.to_string()) })
    }))
}

fn row(backup: &Backup) -> BackupRow {
    let manifest = backup.manifest.as_ref().ok();
    BackupRow {
        name: backup.name.clone(),
        time: manifest.map(|manifest| format!("{:.0}", manifest.time)),
        revision: manifest.map(|manifest| manifest.revision),
        bytes: manifest.map(quorate_backup::Manifest::bytes),
        state: state(backup),
    }
}
