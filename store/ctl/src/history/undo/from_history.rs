//! Plans an undo from the cluster's own history.

use quorate_api::admin::commit::Cause;
use quorate_api::admin::{DiffRequest, KeyDiff, LogRequest};
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::mvccpb::KeyValue;

use super::planner::{Content, Planner, Version, Wanted};
use super::{Conflict, Options, Plan, Selection, no_match};
use crate::client::failover::Failover;
use crate::history::Keys;
use crate::value::{Traits, is_being_deleted};
use crate::{Error, history};

/// An object usually has two or three versions with a `deletionTimestamp`.
const VERSIONS_PER_PAGE: u32 = 8;

pub(crate) async fn plan(cluster: &Failover, selection: &Selection, options: Options) -> Result<Plan, Error> {
    let Selection { keys, from, until, filter, .. } = selection.clone();
    // An undo of an undo returns the exact bytes.
    let (key, range_end, is_exact) = (keys.key, keys.range_end, filter.undo_id != 0);
    let mut request = DiffRequest {
        key,
        range_end,
        from_revision: from,
        to_revision: until,
        filter: Some(filter),
        ..Default::default()
    };
    let mut planner = Planner::new(cluster, options).await?;
    loop {
        let page = history::diff(cluster, &request).await?;
        for KeyDiff { key, before, after, later, interleaved, .. } in page.keys {
            let current = later.as_ref().map_or(&after, |later| &later.kv).as_ref().map(Version::of);
            // An undo that has led back to the same content holds nothing that could be lost. Any other write may be deliberate.
            let is_same = current.as_ref().map(|current| current.content) == after.as_ref().map(Content::of);
            let later = later
                .filter(|later| !is_same || later.commit.as_ref().is_none_or(|commit| commit.cause() != Cause::Undo));
            let was_deleted =
                |kv: &KeyValue| after.as_ref().is_none_or(|after| after.create_revision != kv.create_revision);
            let later = later.map(|later| Conflict::Later(later.revision, later.commit.map(Box::new)));
            let wanted = match before {
                None => Wanted::Absent,
                Some(kv) if !is_exact && was_deleted(&kv) && is_being_deleted(&kv.value) => {
                    before_deletion(cluster, &kv).await?.map_or(Wanted::BeingDeleted(kv), Wanted::Earlier)
                }
                Some(kv) => Wanted::Version(kv),
            };
            planner.add(&key, wanted, current.as_ref(), later.or(interleaved.then_some(Conflict::Interleaved))).await?;
        }
        request.start = page.next;
        if page.next.is_none() {
            let plan = planner.finish().await?;
            if plan.steps.is_empty() {
                ensure_match(cluster, selection, &plan.options).await?;
            }
            return Ok(plan);
        }
    }
}

/// An empty plan is a success if the selected keys already are as they were, but not if the selection is mistyped.
async fn ensure_match(cluster: &Failover, selection: &Selection, options: &Options) -> Result<(), Error> {
    let Selection { keys: Keys { key, range_end }, from, until, filter, .. } = selection.clone();
    let count = RangeRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        revision: until,
        count_only: true,
        ..Default::default()
    };
    let mut request = LogRequest {
        key,
        range_end,
        after_revision: from,
        until_revision: until,
        filter: Some(filter),
        ..Default::default()
    };
    loop {
        let page = history::log(cluster, &request).await?;
        if page.changes.iter().any(|change| options.selects(&change.key, &Traits::default())) {
            return Ok(());
        }
        request.start = page.next;
        if page.next.is_none() {
            break;
        }
    }
    if options.namespace.is_some() || history::range(cluster, &count).await?.count == 0 {
        Err(no_match(&selection.keys, options).into())
    } else if !selection.filter.is_empty() {
        Err(history::Error::NoMatch(
            "no change of that period has this author, cause or undo ID; `quoratectl log` lists them",
        )
        .into())
    } else if selection.has_end {
        Err(history::Error::NoMatch(super::NO_CHANGE).into())
    } else {
        Ok(())
    }
}

/// The last version of a Kubernetes object without a `deletionTimestamp`, if it is still in the history.
async fn before_deletion(cluster: &Failover, deleting: &KeyValue) -> Result<Option<KeyValue>, Error> {
    let mut request = LogRequest {
        key: deleting.key.clone(),
        until_revision: deleting.mod_revision,
        newest_first: true,
        with_values: true,
        limit: VERSIONS_PER_PAGE,
        ..Default::default()
    };
    loop {
        let page = match history::log(cluster, &request).await {
            Err(error) if history::is_out_of_range(&error) => return Ok(None),
            page => page?,
        };
        let mut earlier = page.changes.into_iter().map(|change| change.prev_kv);
        if let Some(found) = earlier.find(|kv| kv.as_ref().is_none_or(|kv| !is_being_deleted(&kv.value))) {
            return Ok(found);
        }
        request.start = page.next;
        if page.next.is_none() {
            return Ok(None);
        }
    }
}
