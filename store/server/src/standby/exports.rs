//! Saves this member's data as an export, and copies the exports that only other members have, so that they outlive those members.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_bolt::HASH_BYTES;
use quorate_core::auth::Auth;
use quorate_core::changes::users_hash;
use quorate_core::log::MemberId;
use quorate_core::mvcc;
use quorate_core::standby::group;
use tokio::runtime::Handle;

use super::error::Error;
use crate::etcd::snapshot::buckets;
use crate::peer::{self, Reply};
use crate::state::call::Call;
use crate::state::standby::Role;
use crate::state::store::{ReadView, Store};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A failed copy is repeated after this time, plus ten times its duration.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A copy leaves its own size free, and at least this much.
const RESERVE_BYTES: u64 = 64 << 20;

/// Returns the export's name. That depends only on the data, so a repeated seeding adds no file.
pub(super) fn save(store: &Store, view: &ReadView) -> Result<String, Error> {
    let hash = mvcc::hash_kv(&**view, &view.state, 0)?.hash ^ users_hash(&Auth::load(&**view)?) as u32;
    let name = format!("revision-{}-{hash:08x}.db", view.state.revision);
    let version = store.status().cluster_version().to_owned();
    let written = store.exports().write(&name, |out| {
        let layout = buckets::plan(&**view, version.as_str().into(), || true);
        layout
            .and_then(|layout| buckets::write(&**view, version.as_str().into(), layout, out))
            .map(|()| None)
            .map_err(io::Error::other)
    });
    written.map(|()| name).map_err(|error| Error::Export(error.to_string()))
}

/// Never returns.
pub(super) async fn copy_missing(store: &Store) {
    let mut failures: BTreeMap<(MemberId, String), Instant> = BTreeMap::new();
    loop {
        // During a task, each member saves its own.
        store.standby().until(|role: &Role| role.may_have_exports() && group(&role.state).task.is_none()).await;
        failures.retain(|_, retry_at| Instant::now() < *retry_at);
        if let Err(error) = store.exports().verify().await {
            tracing::warn!(%error, "cannot verify the exports");
        }
        for (name, holders) in store.cluster(Call::internal()).exports().await {
            let is_missing = !holders.contains_key(&store.identity().member_id) && store.exports().accepts(&name);
            let holder =
                holders.into_iter().find(|(id, bytes)| *bytes > 0 && !failures.contains_key(&(*id, name.clone())));
            let Some((id, bytes)) = holder.filter(|_| is_missing) else { continue };
            let started = Instant::now();
            match copy(store.clone(), id, name.clone(), bytes).await {
                Ok(()) => tracing::info!(export = name, from = format!("{id:x}"), "copied an export"),
                Err(error) => {
                    tracing::warn!(export = name, from = format!("{id:x}"), %error, "cannot copy an export; will retry");
                    failures.insert((id, name), Instant::now() + RETRY_DELAY + 10 * started.elapsed());
                }
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn copy(store: Store, holder: MemberId, name: String, bytes: u64) -> io::Result<()> {
    let (needed, free) = (bytes.saturating_add(bytes.max(RESERVE_BYTES)), store.backend().free_bytes());
    if free < needed {
        return Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("it needs {needed} free bytes, but the volume has {free}"),
        ));
    }
    let (runtime, end) = (Handle::current(), bytes.saturating_sub(HASH_BYTES));
    tokio::task::spawn_blocking(move || {
        let read = |offset: u64| runtime.block_on(read_chunk(&store, holder, &name, offset));
        store.exports().write(&name, |out: &mut dyn Write| {
            let mut offset = 0;
            while offset < end {
                let chunk = read(offset)?;
                out.write_all(&chunk[..(chunk.len() as u64).min(end - offset) as usize])?;
                offset += chunk.len() as u64;
            }
            read(end).map(Some)
        })
    })
    .await?
}

/// The chunk is never empty.
async fn read_chunk(store: &Store, holder: MemberId, name: &str, offset: u64) -> io::Result<Bytes> {
    if store.is_stopping() {
        return Err(io::Error::other(quorate_api::Error::Stopped));
    }
    let call = peer::Call::ReadExport { name: name.to_owned(), offset };
    match store.peers().call(holder, call, store.request_timeout()).await.map_err(io::Error::other)? {
        Reply::ExportChunk(chunk) if !chunk.is_empty() => Ok(chunk),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
