//! `check perf|datascale`: puts load on the cluster for a while and evaluates the result.

mod load;
mod memory;
mod report;

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use quorate_api::etcdserverpb::{CompactionRequest, DefragmentRequest, DeleteRangeRequest, RangeRequest};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::{Context, connect, write};
use crate::Error;
use crate::client::{Client, Options, prefix_end, repeat_read};
use crate::flags::{Flag, Kind, flag};
use crate::go::quote::quote;
use load::{Load, Puts};

const LOAD: Flag = flag("load", Kind::Text("s"), "workload size: s(mall), m(edium), l(arge) or xl(arge)");
const PERF_PREFIX: Flag = flag("prefix", Kind::Text("/etcdctl-check-perf/"), "prefix of the temporary test keys");
const DATASCALE_PREFIX: Flag =
    flag("prefix", Kind::Text("/etcdctl-check-datascale/"), "prefix of the temporary test keys");
const AUTO_COMPACT: Flag =
    flag("auto-compact", Kind::Bool(false), "compact the revisions of the check when it is done");
const AUTO_DEFRAG: Flag = flag("auto-defrag", Kind::Bool(false), "defragment the endpoints when the check is done");

pub const PERF: &[Flag] = &[LOAD, PERF_PREFIX, AUTO_COMPACT, AUTO_DEFRAG];
pub const DATASCALE: &[Flag] = &[LOAD, DATASCALE_PREFIX, AUTO_COMPACT, AUTO_DEFRAG];

const PERF_DURATION: Duration = Duration::from_secs(60);
/// Timeout of each cleanup step, as in etcdctl.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of connections that are opened concurrently.
const CONNECTS_MAX: usize = 50;

/// Writes at a steady rate for a minute. SIGINT stops it early, and the measurements so far are evaluated.
pub async fn perf(context: &Context) -> Result<(), Error> {
    let load = Load::perf(context.parsed.text(&LOAD))?;
    let prefix = context.parsed.text(&PERF_PREFIX);
    let clients = clients(context, &load).await?;
    require_empty(&clients[0], prefix).await?;

    let end = Cell::new(Instant::now() + PERF_DURATION);
    let next = Cell::new(Instant::now());
    let interval = Duration::from_secs(1) / load.amount;
    let puts = Puts { clients: &clients, prefix, key_bytes: 256, value_bytes: 1024 };
    // Missed send slots are dropped, so that a pause is not followed by a burst.
    let measuring = puts.run(async || {
        let turn = next.get().max(Instant::now());
        next.set(turn + interval);
        sleep_until(turn.min(end.get())).await;
        Instant::now() < end.get()
    });
    tokio::pin!(measuring);
    let report = tokio::select! {
        report = &mut measuring => report,
        _ = tokio::signal::ctrl_c() => {
            end.set(Instant::now());
            measuring.await
        }
    };

    let deleted = timeout(CLEANUP_TIMEOUT, delete(&clients[0], prefix)).await;
    match deleted.map_err(|_| Error::DeadlineExceeded).and_then(|done| Ok(done?)) {
        Ok(revision) => tidy(context, &clients[0], revision).await?,
        Err(error) => {
            write(format!("FAIL: Cleanup failed during key deletion: ERROR({error})\n").as_bytes())?;
        }
    }
    let (text, passed) = report.verdict(load.amount);
    write(text.as_bytes())?;
    if passed { Ok(()) } else { Err(Error::Reported) }
}

/// Writes many keys and reports how much memory the first endpoint uses for them.
pub async fn datascale(context: &Context) -> Result<(), Error> {
    let load = Load::datascale(context.parsed.text(&LOAD))?;
    let prefix = context.parsed.text(&DATASCALE_PREFIX);
    let clients = clients(context, &load).await?;
    require_empty(&clients[0], prefix).await?;
    let puts = Puts { clients: &clients, prefix, key_bytes: 512, value_bytes: 512 };

    let before = memory::resident(&context.settings.client, "before").await?;
    let text = format!(
        "Start data scale check for work load [{} key-value pairs, {} bytes per key-value, {} concurrent clients].\n",
        load.amount,
        puts.key_bytes + puts.value_bytes,
        load.clients,
    );
    write(text.as_bytes())?;
    let left = Cell::new(load.amount);
    let report = puts.run(async || left.replace(left.get().saturating_sub(1)) > 0).await;
    let after = memory::resident(&context.settings.client, "after").await;

    let revision = delete(&clients[0], prefix).await?;
    tidy(context, &clients[0], revision).await?;
    let grown = after? - before;
    if let Some(text) = report.failures() {
        write(text.as_bytes())?;
        return Err(Error::Reported);
    }
    let megabytes = grown / (1024.0 * 1024.0);
    Ok(write(format!("PASS: Approximate system memory used : {megabytes:.2} MB.\n").as_bytes())?)
}

/// Opens the clients, each with a separate connection.
async fn clients(context: &Context, load: &Load) -> Result<Vec<Client>, Error> {
    let deadline = Instant::now() + context.settings.command_timeout;
    let opening = (0..load.clients).map(|_| connect(&context.settings.client, deadline));
    futures::stream::iter(opening).buffer_unordered(CONNECTS_MAX).try_collect().await
}

/// Everything under the prefix is deleted at the end, so the prefix must be empty at the start.
async fn require_empty(client: &Client, prefix: &str) -> Result<(), Error> {
    let (key, range_end) = range(prefix);
    let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
    let response = repeat_read(async || client.kv().range(request.clone()).await).await?;
    if response.get_ref().kvs.is_empty() { Ok(()) } else { Err(Error::PrefixInUse(prefix.to_owned())) }
}

fn range(prefix: &str) -> (Bytes, Bytes) {
    let key = if prefix.is_empty() { Bytes::from_static(&[0]) } else { Bytes::copy_from_slice(prefix.as_bytes()) };
    (key, prefix_end(prefix.as_bytes()))
}

/// Returns the revision of the deletion.
async fn delete(client: &Client, prefix: &str) -> Result<i64, Status> {
    let (key, range_end) = range(prefix);
    let request = DeleteRangeRequest { key, range_end, prev_kv: false };
    let response = client.kv().delete_range(request).await?.into_inner();
    Ok(response.header.unwrap_or_default().revision)
}

/// Compacts and defragments, if requested.
async fn tidy(context: &Context, client: &Client, revision: i64) -> Result<(), Error> {
    let late = |_| Error::DeadlineExceeded;
    if context.parsed.bool(&AUTO_COMPACT) {
        write(format!("Compacting with revision {revision}\n").as_bytes())?;
        let request = CompactionRequest { revision, physical: true };
        timeout(CLEANUP_TIMEOUT, client.kv().compact(request)).await.map_err(late)??;
        write(format!("Compacted with revision {revision}\n").as_bytes())?;
    }
    if context.parsed.bool(&AUTO_DEFRAG) {
        for endpoint in &context.settings.client.endpoints {
            let name = quote(endpoint.as_bytes());
            write(format!("Defragmenting {name}\n").as_bytes())?;
            let options = Options { endpoints: vec![endpoint.clone()], ..context.settings.client.clone() };
            let alone = connect(&options, Instant::now() + context.settings.command_timeout).await?;
            timeout(CLEANUP_TIMEOUT, alone.maintenance().defragment(DefragmentRequest {})).await.map_err(late)??;
            write(format!("Defragmented {name}\n").as_bytes())?;
        }
    }
    Ok(())
}
