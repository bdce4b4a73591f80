//! The console's API for keys: the tree, values, changes and differences. A Secret's data leaves this process only if `reveal` is set.

use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use quorate_api::admin::{BrowseRequest, ChangeId, DiffRequest, KeyChange, KeyDiff, LogRequest, TreeEntry};
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::mvccpb::KeyValue;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Reply, State};
use crate::Error;
use crate::client::failover::Failover;
use crate::history::{self, Keys, Point, show};
use crate::value::{Document, escape, escape_line, unescape};

const TREE_PAGE: u32 = 200;
const LOG_PAGE: usize = 100;
const DIFF_PAGE: u32 = 25;
/// A search for rare changes returns what it has found after this time, and the frontend offers to continue.
const SEARCH_TIME: Duration = Duration::from_millis(500);

/// The parameters of all calls. Each uses those that it needs.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Parameters {
    key: String,
    /// Whether `key` is a prefix.
    prefix: bool,
    author: String,
    cause: String,
    undo_id: String,
    /// The points before and after the changes.
    pub from: String,
    pub to: String,
    /// The `next` of the previous page.
    start: String,
    revision: i64,
    index: u32,
    reveal: bool,
}

impl Parameters {
    pub fn keys(&self) -> Keys {
        if self.prefix { Keys::with_prefix(unescape(&self.key)) } else { Keys::one(unescape(&self.key)) }
    }

    pub fn filter(&self) -> Result<quorate_api::admin::CommitFilter, history::Error> {
        history::filter(&self.author, &self.cause, &self.undo_id)
    }

    /// The revisions of both points; 0 where there is none.
    pub async fn period(&self, cluster: &Failover) -> Result<(i64, i64), Error> {
        let (from, to) = (Point::parse(&self.from)?, Point::parse(&self.to)?);
        let from = match from {
            Some(point) => point.revision(cluster).await?,
            None => 0,
        };
        Ok((from, Point::revision_or_newest(to, cluster).await?))
    }

    /// The last revision of the first page, and the position of this one.
    fn resumed(&self) -> Option<(i64, ChangeId)> {
        let (until, position) = self.start.split_once('.')?;
        let (revision, index) = position.split_once('.')?;
        Some((until.parse().ok()?, ChangeId { revision: revision.parse().ok()?, index: index.parse().ok()? }))
    }
}

fn next_page(until: i64, next: Option<ChangeId>) -> Option<String> {
    next.map(|next| format!("{until}.{}.{}", next.revision, next.index))
}

fn lease(id: i64) -> Option<String> {
    (id != 0).then(|| format!("{id:x}"))
}

fn commit_json(commit: Option<&quorate_api::admin::Commit>) -> Value {
    let escaped = |(name, text): (String, Value)| (name, Value::from(escape_line(text.as_str().unwrap_or_default())));
    show::commit_json(commit).into_iter().map(escaped).collect()
}

fn change_json(change: &KeyChange) -> Value {
    let (id, commit) = (change.id.unwrap_or_default(), commit_json(change.commit.as_ref()));
    json!({ "revision": id.revision, "index": id.index, "key": escape(&change.key), "type": change.kind().name(), "commit": commit })
}

pub(super) async fn tree(console: State, Query(query): Query<Parameters>) -> Reply {
    let (cluster, query) = (&console.cluster, &query);
    let browse = |serializable| async move {
        history::browse(
            cluster,
            &BrowseRequest {
                prefix: unescape(&query.key),
                start: unescape(&query.start),
                limit: TREE_PAGE,
                serializable,
            },
        )
        .await
    };
    let (page, stale) = console.read(browse).await?;
    let entry = |entry: &TreeEntry| json!({ "key": escape(&entry.key), "keys": entry.keys, "bytes": entry.bytes, "lease": lease(entry.lease) });
    let (entries, next): (Vec<_>, _) =
        (page.entries.iter().map(entry).collect(), (!page.next.is_empty()).then(|| escape(&page.next)));
    Ok(Json(json!({ "entries": entries, "next": next, "keys": page.keys, "stale": stale })))
}

/// A key at a revision, or now for 0.
pub(super) async fn version(
    cluster: &Failover,
    key: &[u8],
    revision: i64,
    serializable: bool,
) -> Result<Option<KeyValue>, Error> {
    let request = RangeRequest { key: key.to_vec().into(), revision, serializable, ..Default::default() };
    Ok(history::range(cluster, &request).await?.kvs.into_iter().next())
}

pub(super) async fn key(console: State, Query(query): Query<Parameters>) -> Reply {
    let key = unescape(&query.key);
    let (found, stale) =
        console.read(|serializable| version(&console.cluster, &key, query.revision, serializable)).await?;
    let Some(kv) = found else {
        return Ok(Json(json!({ "version": null, "stale": stale })));
    };
    let document = Document::new(&key, &kv.value, query.reveal);
    Ok(Json(json!({ "stale": stale, "version": {
        "editable": document.editable().map(|(text, escaped)| json!({ "text": text, "escaped": escaped })),
        "modRevision": kv.mod_revision,
        "createRevision": kv.create_revision,
        "version": kv.version,
        "lease": lease(kv.lease),
        "bytes": kv.value.len(),
        "encoding": document.encoding,
        "masked": document.is_masked(),
        "views": { "yaml": document.yaml(), "json": document.json(), "text": document.text(), "hex": document.hex() },
    } })))
}

/// The time and author of a key's change at a revision; `null` if the history starts later.
pub(super) async fn commit(console: State, Query(query): Query<Parameters>) -> Reply {
    let (after_revision, until_revision) = (query.revision.saturating_sub(1), query.revision);
    let request =
        LogRequest { key: unescape(&query.key), after_revision, until_revision, limit: 1, ..Default::default() };
    // Most keys are older than the history, so no other member is asked.
    let change = match console
        .cluster
        .call(&request, |client, request| async move { client.history().log(request).await })
        .await
    {
        Err(error) if history::is_out_of_range(&error) => None,
        page => page?.changes.pop(),
    };
    Ok(Json(json!({ "commit": change.map(|change| commit_json(change.commit.as_ref())) })))
}

/// The changes, newest first.
pub(super) async fn log(console: State, Query(query): Query<Parameters>) -> Reply {
    let (Keys { key, range_end }, (after_revision, until)) = (query.keys(), query.period(&console.cluster).await?);
    let (until_revision, start) = query.resumed().map_or((until, None), |(until, start)| (until, Some(start)));
    let filter = Some(query.filter()?);
    let mut request = LogRequest {
        key,
        range_end,
        after_revision,
        until_revision,
        filter,
        start,
        newest_first: true,
        ..Default::default()
    };
    let (mut changes, started) = (Vec::new(), Instant::now());
    loop {
        request.limit = u32::try_from(LOG_PAGE - changes.len()).unwrap_or(1);
        let page = history::log(&console.cluster, &request).await?;
        changes.extend(page.changes.iter().map(change_json));
        (request.start, request.until_revision) = (page.next, page.until_revision);
        if page.next.is_none() || changes.len() >= LOG_PAGE || started.elapsed() >= SEARCH_TIME {
            let next = next_page(page.until_revision, page.next);
            return Ok(Json(
                json!({ "changes": changes, "next": next, "after": page.after_revision, "until": page.until_revision }),
            ));
        }
    }
}

/// The difference that one change made.
pub(super) async fn change(console: State, Query(query): Query<Parameters>) -> Reply {
    let start = Some(ChangeId { revision: query.revision, index: query.index });
    let request = LogRequest {
        key: unescape(&query.key),
        until_revision: query.revision,
        start,
        limit: 1,
        with_values: true,
        ..Default::default()
    };
    let change = history::log(&console.cluster, &request).await?.changes.into_iter().next();
    let change = change.ok_or(Error::Arguments("this revision did not change this key"))?;
    Ok(Json(lines_json(&change.key, change.prev_kv.as_ref(), change.kv.as_ref(), query.reveal)))
}

/// The difference between two versions, and whether revealing would show more of it.
pub(super) fn lines_json(key: &[u8], before: Option<&KeyValue>, after: Option<&KeyValue>, reveal: bool) -> Value {
    let masked = [before, after].into_iter().flatten().any(|kv| Document::new(key, &kv.value, reveal).is_masked());
    json!({ "lines": show::diff(key, before, after, reveal), "masked": masked })
}

pub(super) async fn diff(console: State, Query(query): Query<Parameters>) -> Reply {
    let (Keys { key, range_end }, (from_revision, to)) = (query.keys(), query.period(&console.cluster).await?);
    let (to_revision, start) = query.resumed().map_or((to, None), |(to, start)| (to, Some(start)));
    let mut request = DiffRequest {
        key,
        range_end,
        from_revision,
        to_revision,
        filter: Some(query.filter()?),
        start,
        limit: DIFF_PAGE,
    };
    let key_json = |diff: &KeyDiff| {
        let (before, after) = (diff.before.as_ref(), diff.after.as_ref());
        let (kind, commit) = (show::kind(before, after).name(), commit_json(diff.commit.as_ref()));
        let difference = lines_json(&diff.key, before, after, query.reveal);
        json!({ "key": escape(&diff.key), "type": kind, "revision": diff.revision, "commit": commit, "diff": difference })
    };
    let started = Instant::now();
    loop {
        let page = history::diff(&console.cluster, &request).await?;
        (request.start, request.to_revision) = (page.next, page.to_revision);
        if page.next.is_none() || !page.keys.is_empty() || started.elapsed() >= SEARCH_TIME {
            let (keys, next): (Vec<_>, _) =
                (page.keys.iter().map(key_json).collect(), next_page(page.to_revision, page.next));
            return Ok(Json(json!({ "keys": keys, "next": next, "from": from_revision, "to": page.to_revision })));
        }
    }
}
