//! The closed loop of a benchmark: each client sends its next request when it has the previous response.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use quorate_bolt::Progress;
use tokio::time::Instant;
use tonic::Status;

use super::report::Report;
use crate::Error;
use crate::client::{Client, Options};
use crate::command::{Context, connect, write};
use crate::flags::{Flag, Kind, flag};

const CONNS: Flag = flag("conns", Kind::Int(1), "number of connections, spread over the endpoints");
const CLIENTS: Flag = flag("clients", Kind::Int(1), "number of concurrent clients, spread over the connections");
const PRECISE: Flag = flag("precise", Kind::Bool(false), "print times with full precision");
const SAMPLE: Flag = flag("sample", Kind::Bool(false), "also print the latency and throughput of each second");
const TARGET_LEADER: Flag = flag("target-leader", Kind::Bool(false), "connect only to the leader among the endpoints");

pub(super) const FLAGS: &[Flag] = &[CONNS, CLIENTS, PRECISE, SAMPLE, TARGET_LEADER];

pub(super) const TOTAL: Flag = flag("total", Kind::Int(10_000), "number of requests");
pub(super) const RATE: Flag = flag("rate", Kind::Int(0), "most requests per second (0 = no limit)");
pub(super) const KEY_SIZE: Flag = flag("key-size", Kind::Int(8), "size of a key in bytes");
pub(super) const VAL_SIZE: Flag = flag("val-size", Kind::Int(8), "size of a value in bytes");
pub(super) const KEY_SPACE_SIZE: Flag = flag("key-space-size", Kind::Int(1), "number of different keys");
pub(super) const SEQUENTIAL_KEYS: Flag =
    flag("sequential-keys", Kind::Bool(false), "use the keys in order instead of at random");

/// Far above any useful value, and low enough that a typo does not exhaust the memory.
const COUNT_MAX: usize = 1 << 28;

pub(super) struct Load<'a> {
    pub context: &'a Context,
    /// One for each concurrent client.
    pub clients: Vec<Client>,
}

/// A flag that must be at least `min`.
pub(super) fn count(context: &Context, flag: &Flag, min: usize) -> Result<usize, Error> {
    let value = context.parsed.int(flag);
    let count = usize::try_from(value).ok().filter(|count| (min..=COUNT_MAX).contains(count));
    count.ok_or_else(|| {
        Error::Benchmark(format!("--{} is {value}, but must be between {min} and {COUNT_MAX}", flag.name))
    })
}

pub(super) fn print(context: &Context, heading: &str, report: &Report) -> Result<(), Error> {
    let samples = if context.parsed.bool(&SAMPLE) { report.samples() } else { String::new() };
    Ok(write(format!("{heading}{}{samples}\n", report.text(context.parsed.bool(&PRECISE))).as_bytes())?)
}

/// The key with this number. As in etcd's tool, it is a varint that is padded with zeros.
pub(super) fn key(number: usize, bytes: usize) -> Bytes {
    let mut key = Vec::new();
    prost::encoding::encode_varint(number as u64 * 2, &mut key);
    key.resize(bytes.max(key.len()), 0);
    key.into()
}

pub(super) fn random_bytes(count: usize) -> Bytes {
    std::iter::repeat_with(rand::random::<u8>).take(count).collect()
}

impl<'a> Load<'a> {
    pub async fn connect(context: &'a Context) -> Result<Load<'a>, Error> {
        let (connections, clients) = (count(context, &CONNS, 1)?, count(context, &CLIENTS, 1)?);
        let at = async |endpoint: &String| {
            let options = Options { endpoints: vec![endpoint.clone()], ..context.settings.client.clone() };
            connect(&options, Instant::now() + context.settings.command_timeout).await
        };
        let mut endpoints = Vec::new();
        for endpoint in &context.settings.client.endpoints {
            if context.parsed.bool(&TARGET_LEADER) {
                let status = at(endpoint)
                    .await?
                    .maintenance()
                    .status(quorate_api::etcdserverpb::StatusRequest {})
                    .await?
                    .into_inner();
                if status.header.is_none_or(|header| header.member_id != status.leader) {
                    continue;
                }
            }
            endpoints.push(endpoint);
        }
        if endpoints.is_empty() {
            return Err(Error::NoLeaderAmong(context.settings.client.endpoints.join(" ")));
        }
        let mut opened = Vec::new();
        for endpoint in endpoints.into_iter().cycle().take(connections) {
            opened.push(at(endpoint).await?);
        }
        Ok(Load { context, clients: opened.into_iter().cycle().take(clients).collect() })
    }

    pub fn count(&self, flag: &Flag, min: usize) -> Result<usize, Error> {
        count(self.context, flag, min)
    }

    /// Makes `total` requests, at most `rate` in a second unless that is 0. `request` gets the numbers of its client and of the request,
    /// and returns which of the `N` reports counts it.
    pub async fn run_into<const N: usize>(
        &self,
        (total, rate): (usize, usize),
        request: impl AsyncFn(usize, usize) -> (usize, Result<(), Status>),
    ) -> [Report; N] {
        let (next, started) = (Cell::new(0), Instant::now());
        let state = RefCell::new(([(); N].map(|()| Report::start()), Progress::counting("requests", total as u64)));
        let client = async |client: usize| {
            while let Some(number) = Some(next.replace(next.get() + 1)).filter(|number| *number < total) {
                if rate > 0 {
                    tokio::time::sleep_until(started + Duration::from_secs_f64(number as f64 / rate as f64)).await;
                }
                let sent = Instant::now();
                let (report, result) = request(client, number).await;
                let (reports, progress) = &mut *state.borrow_mut();
                reports[report].add(sent.elapsed(), result);
                progress.at(number as u64);
            }
        };
        futures::future::join_all((0..self.clients.len()).map(client)).await;
        state.into_inner().0
    }

    /// Like `run_into`, with one report.
    pub async fn run(
        &self,
        pace: (usize, usize),
        request: impl AsyncFn(&Client, usize) -> Result<(), Status>,
    ) -> Report {
        let [report] =
            self.run_into(pace, async |client, number| (0, request(&self.clients[client], number).await)).await;
        report
    }

    /// `--total` and `--rate`.
    pub fn pace(&self) -> Result<(usize, usize), Error> {
        Ok((self.count(&TOTAL, 1)?, self.count(&RATE, 0)?))
    }

    pub fn print(&self, heading: &str, report: &Report) -> Result<(), Error> {
        print(self.context, heading, report)
    }
}
