//! `benchmark stm`: software transactional memory, as in Go's `concurrency` package. A transaction reads keys one at a time, writes some
//! of them, and is repeated if its isolation level detects a conflict.

use bytes::Bytes;
use quorate_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::v3lockpb::{LockRequest, UnlockRequest};
use tonic::Status;

use super::kv::{op, put_of};
use super::load::{Load, RATE, TOTAL, VAL_SIZE, key, random_bytes};
use crate::Error;
use crate::client::Client;
use crate::client::queue::{QueueEntry, prefix};
use crate::client::session::Session;
use crate::flags::{Flag, Kind, flag};

const ISOLATION: Flag = flag(
    "isolation",
    Kind::Text("r"),
    "read committed (c), repeatable reads (r), serializable (s) or serializable snapshot (ss)",
);
const KEYS: Flag = flag("keys", Kind::Int(1), "number of different keys");
const KEYS_PER_TXN: Flag = flag("keys-per-txn", Kind::Int(1), "number of keys that a transaction reads");
const WRITE_PERCENT: Flag = flag("txn-wr-percent", Kind::Int(50), "percentage of those keys that it overwrites");
const LOCKER: Flag = flag(
    "stm-locker",
    Kind::Text("stm"),
    "no lock (stm), a lock in the client (lock-client), or the Lock service (lock-rpc)",
);

pub(super) const FLAGS: &[Flag] = &[ISOLATION, KEYS, TOTAL, KEYS_PER_TXN, WRITE_PERCENT, LOCKER, VAL_SIZE, RATE];

const KEY_BYTES: usize = 16;
const LOCK: &[u8] = b"stmlock";
const SESSION_TTL_SECONDS: i64 = 60;
/// A transaction that conflicts this often counts as an error.
const ATTEMPTS_MAX: usize = 10_000;

async fn transact(
    client: &Client,
    isolation: &str,
    keys: &[Bytes],
    written: usize,
    value: &Bytes,
) -> Result<(), Status> {
    for _ in 0..ATTEMPTS_MAX {
        let (mut compare, mut revision) = (Vec::new(), 0);
        for key in keys {
            let read =
                pb::RangeRequest { key: key.clone(), revision, serializable: revision > 0, ..Default::default() };
            let read = client.kv().range(read).await?.into_inner();
            // Only keys that were read are written, so both serializable levels have the same conditions.
            if isolation.starts_with('s') && revision == 0 {
                revision = read.header.map_or(0, |header| header.revision);
            }
            let target_union = Some(TargetUnion::ModRevision(read.kvs.first().map_or(0, |kv| kv.mod_revision)));
            let unchanged =
                pb::Compare { key: key.clone(), target: CompareTarget::Mod.into(), target_union, ..Default::default() };
            compare.extend((isolation != "c").then_some(unchanged));
        }
        let success = keys[..written].iter().map(|key| op(Request::RequestPut(put_of(key.clone(), value)))).collect();
        if client.kv().txn(pb::TxnRequest { compare, success, failure: Vec::new() }).await?.into_inner().succeeded {
            return Ok(());
        }
    }
    Err(Status::aborted("too many conflicts"))
}

pub(super) async fn run(load: &Load<'_>) -> Result<(), Error> {
    let (isolation, locker) = (load.context.parsed.text(&ISOLATION), load.context.parsed.text(&LOCKER));
    let (per_txn, percent, options) =
        (load.count(&KEYS_PER_TXN, 1)?, load.count(&WRITE_PERCENT, 0)?, &load.context.settings.client);
    if !["c", "r", "s", "ss"].contains(&isolation)
        || !["stm", "lock-client", "lock-rpc"].contains(&locker)
        || percent > 100
    {
        return Err(Error::Arguments("--isolation, --stm-locker or --txn-wr-percent is invalid; see --help"));
    }
    let (keys, value, mut sessions) =
        (load.count(&KEYS, per_txn)?, random_bytes(load.count(&VAL_SIZE, 0)?), Vec::new());
    for client in load.clients.iter().filter(|_| locker != "stm") {
        sessions.push(Session::open(client, options, SESSION_TTL_SECONDS).await?);
    }
    let locked = async |number: usize| {
        let (client, lease) = (&load.clients[number], sessions.get(number).map_or(0, Session::lease));
        let chosen: Vec<Bytes> =
            rand::seq::index::sample(&mut rand::rng(), keys, per_txn).iter().map(|at| key(at, KEY_BYTES)).collect();
        let held: Bytes = [&prefix(LOCK)[..], format!("{lease:x}").as_bytes()].concat().into();
        match locker {
            "lock-rpc" => drop(client.lock().lock(LockRequest { name: LOCK.into(), lease }).await?),
            "lock-client" => {
                drop(QueueEntry::take(client, lease, LOCK, Bytes::new()).await?.reached(client, options).await?)
            }
            _ => {}
        }
        let done = transact(client, isolation, &chosen, (per_txn * percent).div_ceil(100), &value).await;
        match locker {
            "lock-rpc" => drop(client.lock().unlock(UnlockRequest { key: held }).await?),
            "lock-client" => {
                drop(client.kv().delete_range(pb::DeleteRangeRequest { key: held, ..Default::default() }).await?)
            }
            _ => {}
        }
        done
    };
    let [report] = load.run_into(load.pace()?, async |client, _| (0, locked(client).await)).await;
    load.print("", &report)
}
