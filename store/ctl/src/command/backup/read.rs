//! Reads backups for other commands: a state for `undo`, and the list for the console.

use futures::TryFutureExt;
use futures::stream::BoxStream;
use quorate_api::admin::{AncestryRequest, AncestryResponse, Position, StateBegin, StateBlock};
use quorate_backup::archive::require_key;
use quorate_backup::changes::catalog::Catalog;
use quorate_backup::changes::plan::Request;
use quorate_backup::changes::timeline::TimelineId;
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

/// The revision and the rows of the state that a restore to this target would have. With `owner`, that cluster's history must contain the state.
pub(crate) async fn read_state(
    context: &Context,
    url: &str,
    target: Target,
    owner: Option<&Identity<'_>>,
) -> Result<(i64, BoxStream<'static, Result<StateBlock, quorate_backup::Error>>), Error> {
    let (destination, key) = opened_at(context, url)?;
    let mut request = Request { target, timeline: timeline(context)?, allow_incomplete: false };
    require_key(&destination, key.as_ref(), &request.target).await?;
    let mut catalog = Catalog::load(&destination, key.as_ref()).await?;
    if let Some(owner) = owner {
        let own = TimelineId(owner.timeline.timeline);
        // Another timeline may own the destination, but the target refers to this cluster and its ancestors.
        if catalog.timelines.iter().position(|stored| stored.timeline.id == own).is_some_and(|rank| rank > 0) {
            catalog.timelines.sort_by_key(|stored| stored.timeline.id != own);
            request.timeline = request.timeline.or(owner.is_on_own_timeline(&request.target).then_some(own));
        }
    }
    let source = match catalog.plan(&request).map_err(quorate_backup::Error::from)? {
        Some(plan) => {
            warn_of_caveat(&catalog, plan, &request);
            Source::of_timeline(catalog.archive(plan.stored), plan, &request, "Reading").await?
        }
        None => Source::of_legacy_log(&destination, key.as_ref(), &request, "Reading").await?,
    };
    if let Some(owner) = owner {
        owner.ensure_own(&source, &request.target).await?;
    }
    Ok((source.revision, source.blocks))
}

/// What identifies a running cluster and its history.
pub(crate) struct Identity<'a> {
    cluster: &'a Failover,
    /// Only the root role may read more than the cluster id.
    begin: StateBegin,
    timeline: AncestryResponse,
}

pub(crate) async fn identify(cluster: &Failover) -> Result<Identity<'_>, Error> {
    let begin = match cluster.call(&(), |client, ()| first_block(client).map_ok(Response::new)).await {
        Ok(begin) => begin,
        Err(_) => StateBegin {
            cluster_id: history::member_status(cluster).await?.header.unwrap_or_default().cluster_id,
            ..StateBegin::default()
        },
    };
    let timeline = match history::ancestry(cluster, &AncestryRequest::default()).await {
        Err(Error::History(history::Error::Unsupported)) => AncestryResponse::default(),
        timeline => timeline?,
    };
    Ok(Identity { cluster, begin, timeline })
}

impl Identity<'_> {
    /// Whether the cluster's current timeline had started before this target.
    fn is_on_own_timeline(&self, target: &Target) -> bool {
        self.timeline.timeline != 0
            && match *target {
                Target::Revision(revision) => revision > self.timeline.start_revision,
                Target::Time(time) => time.as_millisecond() >= self.timeline.start_time_ms,
                Target::Newest | Target::Name(_) => false,
            }
    }

    async fn ensure_own(&self, source: &Source, target: &Target) -> Result<(), Error> {
        let (backup, own) = (source.archive.cluster().to_owned(), format!("{:016x}", self.begin.cluster_id));
        if let Some(position) = source.position
            && self.has_had(position, target).await?
        {
            return Ok(());
        }
        if !backup.starts_with(&own) {
            return Err(history::Error::OtherCluster { backup, own }.into());
        }
        if !self.begin.disks.is_empty() && !belongs_to(&source.archive, &self.begin).await? {
            return Err(history::Error::OtherDisks { backup }.into());
        }
        if let Some(position) = source.position {
            return Err(history::Error::OtherTimeline {
                timeline: TimelineId(position.timeline),
                revision: source.revision,
            }
            .into());
        }
        eprintln!("Warning: this backup has no timeline, so it cannot be proved to be from this cluster's history");
        Ok(())
    }

    /// Whether the cluster was at this position at the target.
    async fn has_had(&self, position: Position, target: &Target) -> Result<bool, Error> {
        match history::ancestry(self.cluster, &AncestryRequest { position: Some(position) }).await {
            // An earlier version reports only its timeline, and only to the root role.
            Err(Error::History(history::Error::Unsupported)) => {
                Ok(self.begin.position.is_some_and(|own| own.timeline == position.timeline))
            }
            found => {
                Ok(found?.is_ancestor
                    && (position.timeline == self.timeline.timeline || !self.is_on_own_timeline(target)))
            }
        }
    }
}

/// Opens a destination, and returns a function that lists its backups.
pub(crate) fn lister(context: &Context, url: &str) -> Result<Backups, Error> {
    let (destination, key) = opened_at(context, url)?;
    Ok(Box::new(move || {
        let (destination, key) = (destination.clone(), key.clone());
        let list = async move {
            let mut rows = Vec::new();
            for archive in Archive::all(&destination, key.as_ref()).await? {
                rows.extend(archive.inspected().await?.backups().await?.iter().map(row));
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
