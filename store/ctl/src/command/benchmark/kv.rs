//! The benchmarks of the KV and Lease services.

use bytes::Bytes;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{self as pb};
use tonic::Status;

use super::load::{KEY_SIZE, KEY_SPACE_SIZE, Load, RATE, SEQUENTIAL_KEYS, TOTAL, VAL_SIZE, key, random_bytes};
use crate::Error;
use crate::client::{Client, prefix_end};
use crate::command::write;
use crate::flags::{Flag, Kind, flag};

const KEY_PREFIX: Flag = flag("prefix", Kind::Text(""), "prefix of the keys");
const COMPACT_INTERVAL: Flag =
    flag("compact-interval", Kind::Duration(0), "how often the history is compacted (0 = never)");
const COMPACT_INDEX_DELTA: Flag =
    flag("compact-index-delta", Kind::Int(1_000), "number of revisions that a compaction keeps");
const CHECK_HASHKV: Flag = flag("check-hashkv", Kind::Bool(false), "finally measure HashKV");
const CONSISTENCY: Flag = flag("consistency", Kind::Text("l"), "linearizable (l) or serializable (s)");
const LIMIT: Flag = flag("limit", Kind::Int(0), "most keys in a response (0 = no limit)");
const MIXED_LIMIT: Flag = Flag { kind: Kind::Int(1_000), ..LIMIT };
const COUNT_ONLY: Flag = flag("count-only", Kind::Bool(false), "only count the keys");
const KEYS_ONLY: Flag = flag("keys-only", Kind::Bool(false), "omit the values");
const STREAM: Flag = flag("stream", Kind::Bool(false), "use RangeStream");
const PAGINATE: Flag = flag("paginate", Kind::Bool(false), "read the range in pages of 10,000 keys");
const PREFIX: Flag = flag("prefix", Kind::Bool(false), "read all keys with this prefix");
pub(super) const TXN_OPS: Flag = flag("txn-ops", Kind::Int(1), "number of puts in a transaction");
const END_KEY: Flag = flag("end-key", Kind::Text(""), "end of the range that is read (all keys if none given)");
const RW_RATIO: Flag = flag("rw-ratio", Kind::Text("1"), "reads for each write");

pub(super) const PUT: &[Flag] = &[
    KEY_SIZE,
    VAL_SIZE,
    RATE,
    TOTAL,
    KEY_SPACE_SIZE,
    SEQUENTIAL_KEYS,
    KEY_PREFIX,
    COMPACT_INTERVAL,
    COMPACT_INDEX_DELTA,
    CHECK_HASHKV,
];
pub(super) const RANGE: &[Flag] = &[RATE, TOTAL, CONSISTENCY, LIMIT, COUNT_ONLY, KEYS_ONLY, STREAM, PAGINATE, PREFIX];
pub(super) const TXN_PUT: &[Flag] = &[KEY_SIZE, VAL_SIZE, TXN_OPS, RATE, TOTAL, KEY_SPACE_SIZE];
pub(super) const TXN_MIXED: &[Flag] =
    &[KEY_SIZE, VAL_SIZE, RATE, TOTAL, END_KEY, MIXED_LIMIT, KEY_SPACE_SIZE, CONSISTENCY, RW_RATIO];

const PAGE_KEYS: i64 = 10_000;
const LEASE_TTL_SECONDS: i64 = 100;

pub(super) fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

pub(super) fn put_of(key: Bytes, value: &Bytes) -> pb::PutRequest {
    pb::PutRequest { key, value: value.clone(), ..Default::default() }
}

pub(super) async fn revision(client: &Client) -> Result<i64, Status> {
    let probe = pb::RangeRequest { key: "foo".into(), count_only: true, ..Default::default() };
    Ok(client.kv().range(probe).await?.into_inner().header.map_or(0, |header| header.revision))
}

/// Also prints the choice, as etcd's tool does.
fn is_serializable(load: &Load<'_>) -> Result<bool, Error> {
    let name = match load.context.parsed.text(&CONSISTENCY) {
        "l" => "linearizable",
        "s" => "serializable",
        other => return Err(Error::Consistency(other.to_owned())),
    };
    write(format!("bench with {name} range\n").as_bytes())?;
    Ok(name == "serializable")
}

pub(super) async fn put(load: &Load<'_>) -> Result<(), Error> {
    let parsed = &load.context.parsed;
    let (key_bytes, keys, value) =
        (load.count(&KEY_SIZE, 1)?, load.count(&KEY_SPACE_SIZE, 1)?, random_bytes(load.count(&VAL_SIZE, 0)?));
    let (prefix, is_sequential) = (parsed.text(&KEY_PREFIX).as_bytes(), parsed.bool(&SEQUENTIAL_KEYS));
    let put = async |client: &Client, number: usize| {
        let number = if is_sequential { number % keys } else { rand::random_range(0..keys) };
        client.kv().put(put_of([prefix, &key(number, key_bytes)].concat().into(), &value)).await.map(drop)
    };
    let report = tokio::select! {
        report = load.run(load.pace()?, put) => report,
        Err(error) = compact_periodically(load) => return Err(error),
    };
    load.print("", &report)?;
    if parsed.bool(&CHECK_HASHKV) {
        let (mut maintenance, started) = (load.clients[0].maintenance(), std::time::Instant::now());
        let hash = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await?.into_inner().hash;
        let (took, endpoint) = (crate::go::duration::format(started.elapsed()), load.clients[0].endpoint().1);
        let size = crate::go::number::size(
            maintenance.status(pb::StatusRequest {}).await?.into_inner().db_size.cast_unsigned(),
        );
        write(format!("HashKV Summary:\n\tHashKV: {hash}\n\tEndpoint: {endpoint}\n\tTime taken to get hashkv: {took}\n\tDB size: {size}\n").as_bytes())?;
    }
    Ok(())
}

/// Returns immediately without `--compact-interval`.
async fn compact_periodically(load: &Load<'_>) -> Result<(), Error> {
    let (interval, kept) =
        (load.context.parsed.duration(&COMPACT_INTERVAL), load.count(&COMPACT_INDEX_DELTA, 0)? as i64);
    if interval.is_zero() {
        return Ok(());
    }
    loop {
        tokio::time::sleep(interval).await;
        let revision = revision(&load.clients[0]).await? - kept;
        match load.clients[0].kv().compact(pb::CompactionRequest { revision: revision.max(1), physical: false }).await {
            Err(status) if status.message() != quorate_api::Error::Compacted.message() => return Err(status.into()),
            _ => {}
        }
    }
}

pub(super) async fn range(load: &Load<'_>) -> Result<(), Error> {
    let parsed = &load.context.parsed;
    let (key, range_end) = match load.context.args() {
        [key] if parsed.bool(&PREFIX) => (if key.is_empty() { "\0".into() } else { key.clone() }, prefix_end(key)),
        [key] => (key.clone(), Bytes::new()),
        [key, end] if !parsed.bool(&PREFIX) => (key.clone(), end.clone()),
        _ => return Err(Error::Arguments("benchmark range expects a key, and either a range end or --prefix")),
    };
    let (serializable, limit) = (is_serializable(load)?, load.count(&LIMIT, 0)? as i64);
    let (count_only, keys_only, is_paged) = (parsed.bool(&COUNT_ONLY), parsed.bool(&KEYS_ONLY), parsed.bool(&PAGINATE));
    let request = pb::RangeRequest { key, range_end, serializable, limit, count_only, keys_only, ..Default::default() };
    let read = async |client: &Client, _| {
        if parsed.bool(&STREAM) {
            let mut parts = client.kv().range_stream(request.clone()).await?.into_inner();
            while parts.message().await?.is_some() {}
            return Ok(());
        }
        let mut page = pb::RangeRequest { limit: if is_paged { PAGE_KEYS } else { limit }, ..request.clone() };
        loop {
            let response = client.kv().range(page.clone()).await?.into_inner();
            let Some(last) = response.kvs.last().filter(|_| is_paged && response.more) else { return Ok(()) };
            page.key = [&last.key[..], b"\0"].concat().into();
            if page.revision == 0 {
                page.revision = response.header.map_or(0, |header| header.revision);
            }
        }
    };
    load.print("", &load.run(load.pace()?, read).await)
}

pub(super) async fn txn_put(load: &Load<'_>) -> Result<(), Error> {
    let (key_bytes, value, ops) =
        (load.count(&KEY_SIZE, 1)?, random_bytes(load.count(&VAL_SIZE, 0)?), load.count(&TXN_OPS, 1)?);
    // A transaction cannot put a key twice.
    let keys = load.count(&KEY_SPACE_SIZE, ops)?;
    let txn = async |client: &Client, number: usize| {
        let success = (0..ops)
            .map(|at| op(Request::RequestPut(put_of(key((number * ops + at) % keys, key_bytes), &value))))
            .collect();
        client.kv().txn(pb::TxnRequest { success, ..Default::default() }).await.map(drop)
    };
    load.print("", &load.run(load.pace()?, txn).await)
}

pub(super) async fn txn_mixed(load: &Load<'_>) -> Result<(), Error> {
    let (parsed, args) = (&load.context.parsed, load.context.args());
    let (key_bytes, keys, value) =
        (load.count(&KEY_SIZE, 1)?, load.count(&KEY_SPACE_SIZE, 1)?, random_bytes(load.count(&VAL_SIZE, 0)?));
    let ratio = parsed.text(&RW_RATIO).parse::<f64>().ok().filter(|ratio| ratio.is_finite() && *ratio >= 0.0);
    let ratio = ratio.ok_or(Error::Arguments("--rw-ratio must be a number that is not negative"))?;
    let or_all = |key: Option<&Bytes>| key.filter(|key| !key.is_empty()).cloned().unwrap_or(Bytes::from_static(&[0]));
    let (first, range_end) =
        (or_all(args.first()), or_all(args.get(1).or(Some(&parsed.text(&END_KEY).to_owned().into()))));
    let (serializable, limit) = (is_serializable(load)?, load.count(&MIXED_LIMIT, 0)? as i64);
    let read =
        Request::RequestRange(pb::RangeRequest { key: first, range_end, serializable, limit, ..Default::default() });
    let txn = async |client: usize, number: usize| {
        let writes = !rand::random_bool(ratio / (1.0 + ratio));
        let request =
            if writes { Request::RequestPut(put_of(key(number % keys, key_bytes), &value)) } else { read.clone() };
        (
            usize::from(writes),
            load.clients[client]
                .kv()
                .txn(pb::TxnRequest { success: vec![op(request)], ..Default::default() })
                .await
                .map(drop),
        )
    };
    let [reads, writes] = load.run_into(load.pace()?, txn).await;
    load.print(&format!("Total Read Ops: {}\nDetails:", reads.count()), &reads)?;
    load.print(&format!("Total Write Ops: {}\nDetails:", writes.count()), &writes)
}

pub(super) async fn lease_keep_alive(load: &Load<'_>) -> Result<(), Error> {
    let mut leases = Vec::new();
    for client in &load.clients {
        let granted = client.lease().lease_grant(pb::LeaseGrantRequest { ttl: LEASE_TTL_SECONDS, id: 0 }).await?;
        leases.push(granted.into_inner().id);
    }
    let renew = async |client: usize| {
        let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id: leases[client] });
        let mut responses = load.clients[client].lease().lease_keep_alive(request).await?.into_inner();
        let renewed = responses.message().await?.filter(|response| response.ttl > 0);
        responses.message().await?;
        renewed.map(drop).ok_or_else(|| Status::from(quorate_api::Error::LeaseNotFound))
    };
    let [report] = load.run_into((load.count(&TOTAL, 1)?, 0), async |client, _| (0, renew(client).await)).await;
    load.print("", &report)
}
