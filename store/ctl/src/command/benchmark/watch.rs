//! The benchmarks of the Watch service.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::mvccpb::KeyValue;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::kv::{put_of, revision};
use super::load::{KEY_SIZE, KEY_SPACE_SIZE, Load, SEQUENTIAL_KEYS, VAL_SIZE, key, random_bytes};
use super::report::Report;
use crate::Error;
use crate::client::{Client, prefix_end};
use crate::flags::{Flag, Kind, flag};

const STREAMS: Flag = flag("streams", Kind::Int(10), "number of watch streams, spread over the clients");
const ONE_STREAM: Flag = Flag { kind: Kind::Int(1), ..STREAMS };
const WATCH_PER_STREAM: Flag = flag("watch-per-stream", Kind::Int(100), "number of watchers on each stream");
const WATCHERS_PER_STREAM: Flag = Flag { name: "watchers-per-stream", kind: Kind::Int(10), ..WATCH_PER_STREAM };
const WATCHED_KEY_TOTAL: Flag = flag("watched-key-total", Kind::Int(1), "number of watched keys");
const PUT_RATE: Flag = flag("put-rate", Kind::Int(0), "most puts per second (0 = no limit)");
const LIMITED_PUT_RATE: Flag = Flag { kind: Kind::Int(100), ..PUT_RATE };
const PUT_TOTAL: Flag = flag("put-total", Kind::Int(1_000), "number of puts");
const LONG_KEY_SIZE: Flag = Flag { kind: Kind::Int(32), ..KEY_SIZE };
const LONG_VAL_SIZE: Flag = Flag { kind: Kind::Int(32), ..VAL_SIZE };
const AS_PREFIX: Flag = flag("prefix", Kind::Bool(false), "watch the keys as prefixes");
const PREV_KV: Flag = flag("prevkv", Kind::Bool(false), "request the previous value with each event");
const WATCHERS: Flag = flag("watchers", Kind::Int(10_000), "number of watchers");
const EVENTS: Flag = flag("events", Kind::Int(8), "number of past events that each watcher reads");

pub(super) const WATCH: &[Flag] = &[
    STREAMS,
    WATCH_PER_STREAM,
    WATCHED_KEY_TOTAL,
    PUT_RATE,
    PUT_TOTAL,
    LONG_KEY_SIZE,
    KEY_SPACE_SIZE,
    SEQUENTIAL_KEYS,
    AS_PREFIX,
];
pub(super) const WATCH_GET: &[Flag] = &[WATCHERS, ONE_STREAM, EVENTS];
pub(super) const WATCH_LATENCY: &[Flag] =
    &[STREAMS, WATCHERS_PER_STREAM, PREV_KV, PUT_TOTAL, LIMITED_PUT_RATE, LONG_KEY_SIZE, LONG_VAL_SIZE];

/// A stream that still expects events fails after this long without one, because a put has failed.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

struct Stream {
    _requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    /// The events that have arrived while the watchers were created.
    early_events: usize,
}

impl Stream {
    /// Creates the watchers one at a time, like the Go client.
    async fn open(
        client: &Client,
        watchers: Vec<pb::WatchCreateRequest>,
        report: &RefCell<Report>,
    ) -> Result<Stream, Status> {
        let (requests, receiver) = mpsc::channel(1);
        let (mut receiver, mut responses, mut early_events) = (Some(receiver), None, 0);
        for create in watchers {
            let sent = Instant::now();
            // If the stream has ended, its responses have the reason.
            let _ = requests.send(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await;
            if let Some(receiver) = receiver.take() {
                responses = Some(client.watch().watch(ReceiverStream::new(receiver)).await?.into_inner());
            }
            while let Some(responses) = &mut responses
                && let response = next(responses).await?
                && !response.created
            {
                early_events += response.events.len();
            }
            report.borrow_mut().add(sent.elapsed(), Ok(()));
        }
        Ok(Stream {
            _requests: requests,
            responses: responses.ok_or_else(|| Status::invalid_argument("a stream has no watcher"))?,
            early_events,
        })
    }

    async fn receive(mut self, events: usize, mut visit: impl FnMut(&KeyValue)) -> Result<(), Status> {
        let mut received = self.early_events;
        while received < events {
            let response = next(&mut self.responses).await?;
            received += response.events.len();
            response.events.iter().filter_map(|event| event.kv.as_ref()).for_each(&mut visit);
        }
        Ok(())
    }
}

async fn next(responses: &mut Streaming<pb::WatchResponse>) -> Result<pb::WatchResponse, Status> {
    let response = tokio::time::timeout(EVENT_TIMEOUT, responses.message()).await;
    match response.map_err(|_| Status::deadline_exceeded("an expected event has not arrived"))?? {
        Some(response) if !response.canceled => Ok(response),
        ended => Err(Status::cancelled(format!("a watch was canceled: {}", ended.unwrap_or_default().cancel_reason))),
    }
}

async fn open_all(
    load: &Load<'_>,
    watchers: Vec<Vec<pb::WatchCreateRequest>>,
) -> Result<(Vec<Stream>, Report), Status> {
    let report = RefCell::new(Report::start());
    let streams = try_join_all(
        watchers.into_iter().zip(load.clients.iter().cycle()).map(|(own, client)| Stream::open(client, own, &report)),
    )
    .await?;
    Ok((streams, report.into_inner()))
}

/// Puts `keys[number % keys.len()]`, and measures the time from each put to each of its events. `expected` are those of each stream.
async fn put_and_receive(
    load: &Load<'_>,
    (pace, value_bytes): ((usize, usize), usize),
    keys: &[Bytes],
    streams: impl Iterator<Item = (Stream, usize)>,
) -> Result<(Report, Report), Status> {
    let (started, padding, events) =
        (Instant::now(), random_bytes(value_bytes.saturating_sub(8)), RefCell::new(Report::start()));
    // A value starts with the time of its put.
    let put = async |client: &Client, number: usize| {
        let value = [&(started.elapsed().as_micros() as u64).to_be_bytes()[..], &padding].concat().into();
        client.kv().put(put_of(keys[number % keys.len()].clone(), &value)).await.map(drop)
    };
    let visit = |kv: &KeyValue| {
        let sent = Duration::from_micros(kv.value.first_chunk().map_or(0, |micros| u64::from_be_bytes(*micros)));
        events.borrow_mut().add(started.elapsed().saturating_sub(sent), Ok(()));
    };
    let (puts, received) = tokio::join!(
        load.run(pace, put),
        try_join_all(streams.map(|(stream, expected)| stream.receive(expected, visit)))
    );
    received?;
    Ok((puts, events.into_inner()))
}

pub(super) async fn watch(load: &Load<'_>) -> Result<(), Error> {
    let (streams, per_stream, watched) =
        (load.count(&STREAMS, 1)?, load.count(&WATCH_PER_STREAM, 1)?, load.count(&WATCHED_KEY_TOTAL, 1)?);
    let (space, key_bytes, puts) =
        (load.count(&KEY_SPACE_SIZE, 1)?, load.count(&LONG_KEY_SIZE, 1)?, load.count(&PUT_TOTAL, 1)?);
    let number =
        |at: usize| if load.context.parsed.bool(&SEQUENTIAL_KEYS) { at % space } else { rand::random_range(0..space) };
    let keys: Vec<Bytes> = (0..watched).map(|at| key(number(at), key_bytes)).collect();
    let mut puts_of = std::collections::HashMap::<&Bytes, usize>::new();
    keys.iter().cycle().take(puts).for_each(|key| *puts_of.entry(key).or_default() += 1);
    let keys_of = |stream: usize| keys.iter().cycle().skip(stream * per_stream % watched).take(per_stream);
    let create = |key: &Bytes| pb::WatchCreateRequest {
        key: key.clone(),
        range_end: if load.context.parsed.bool(&AS_PREFIX) { prefix_end(key) } else { Bytes::new() },
        ..Default::default()
    };
    let watchers = |stream| keys_of(stream).map(create).collect();
    let (opened, created) = open_all(load, (0..streams).map(watchers).collect()).await?;
    load.print("Watch creation summary:\n", &created)?;
    let expected = (0..streams).map(|stream| keys_of(stream).filter_map(|key| puts_of.get(key)).sum());
    let (_, events) =
        put_and_receive(load, ((puts, load.count(&PUT_RATE, 0)?), 0), &keys, opened.into_iter().zip(expected)).await?;
    load.print("Watch events received summary:\n", &events)
}

pub(super) async fn watch_latency(load: &Load<'_>) -> Result<(), Error> {
    let (key, per_stream) = (random_bytes(load.count(&LONG_KEY_SIZE, 1)?), load.count(&WATCHERS_PER_STREAM, 1)?);
    let create =
        pb::WatchCreateRequest { key: key.clone(), prev_kv: load.context.parsed.bool(&PREV_KV), ..Default::default() };
    let (opened, _) = open_all(load, vec![vec![create; per_stream]; load.count(&STREAMS, 1)?]).await?;
    let pace = (load.count(&PUT_TOTAL, 1)?, load.count(&LIMITED_PUT_RATE, 0)?);
    let streams = opened.into_iter().map(|stream| (stream, pace.0 * per_stream));
    let (puts, events) = put_and_receive(load, (pace, load.count(&LONG_VAL_SIZE, 0)?), &[key], streams).await?;
    load.print("\nPut summary:\n", &puts)?;
    load.print("\nWatch events summary:\n", &events)
}

pub(super) async fn watch_get(load: &Load<'_>) -> Result<(), Error> {
    let (key, streams, events) = (Bytes::from("watchkey"), load.count(&ONE_STREAM, 1)?, load.count(&EVENTS, 1)?);
    let (client, per_stream) = (&load.clients[0], load.count(&WATCHERS, streams)? / streams);
    let create =
        pb::WatchCreateRequest { key: key.clone(), start_revision: revision(client).await? + 1, ..Default::default() };
    for _ in 0..events {
        client.kv().put(put_of(key.clone(), &"v".into())).await?;
    }
    let is_done = Cell::new(false);
    let catch_up = async {
        let (opened, _) = open_all(load, vec![vec![create; per_stream]; streams]).await?;
        try_join_all(opened.into_iter().map(|stream| stream.receive(per_stream * events, |_| {}))).await
    };
    let read = async {
        let mut report = Report::start();
        while !is_done.get() {
            let sent = Instant::now();
            let result = client
                .kv()
                .range(pb::RangeRequest { key: "abc".into(), serializable: true, ..Default::default() })
                .await;
            report.add(sent.elapsed(), result.map(drop));
        }
        report
    };
    let (caught_up, report) = tokio::join!(futures::FutureExt::inspect(catch_up, |_| is_done.set(true)), read);
    caught_up?;
    load.print("Get during watch summary:\n", &report)
}
