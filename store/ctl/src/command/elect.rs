//! `elect`: campaigns in an election and leads until interrupted, or observes the leader.

use bytes::Bytes;
use quorate_api::etcdserverpb::{RangeResponse, ResponseHeader};
use quorate_api::mvccpb::KeyValue;
use quorate_api::mvccpb::event::EventType;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::reader::while_read;
use super::signals::Signals;
use super::turn::Turn;
use super::{Context, connect};
use crate::Error;
use crate::client::events::Events;
use crate::client::{Client, prefix_end, queue};
use crate::flags::{Flag, Kind, flag};

const LISTEN: Flag =
    Flag { short: Some('l'), ..flag("listen", Kind::Bool(false), "print each leader instead of campaigning") };

pub const FLAGS: &[Flag] = &[LISTEN];

/// Seconds until another candidate leads after this client dies, as in etcdctl.
const TTL: i64 = 60;

pub async fn run(context: &Context) -> Result<(), Error> {
    match (context.args(), context.parsed.bool(&LISTEN)) {
        ([name], true) => observe(context, name).await,
        ([name, proposal], false) => {
            context.settings.format.ensure_not_table()?;
            let mut turn = Turn::begin(context, TTL).await?;
            let done = lead(context, &mut turn, name, proposal).await;
            turn.end(done).await
        }
        ([_], false) => Err(Error::Arguments("no proposal argument but -l not set")),
        ([_, _], true) => Err(Error::Arguments("proposal given but -l is set")),
        _ => Err(Error::Arguments("elect takes one election name argument and an optional proposal argument")),
    }
}

async fn lead(context: &Context, turn: &mut Turn<'_>, name: &Bytes, proposal: &Bytes) -> Result<(), Error> {
    const EXPIRED: &str = "elect: session expired";
    context.print(&turn.reach(name, proposal.clone(), EXPIRED).await?)?;
    turn.hold(EXPIRED).await
}

async fn observe(context: &Context, name: &Bytes) -> Result<(), Error> {
    context.settings.format.ensure_not_table()?;
    let mut signals = Signals::listen()?;
    let prefix = queue::prefix(name);
    tokio::select! {
        done = while_read(every_leader(context, &prefix)) => done,
        () = signals.received() => Ok(()),
    }
}

async fn every_leader(context: &Context, prefix: &Bytes) -> Result<(), Error> {
    let client = connect(&context.settings.client, Instant::now() + context.settings.command_timeout).await?;
    // One iteration for each leader, until interrupted.
    loop {
        let leader = leader(context, &client, prefix).await?;
        follow(context, &client, leader).await?;
    }
}

/// The current leader, or the next one if there is none.
async fn leader(context: &Context, client: &Client, prefix: &Bytes) -> Result<RangeResponse, Status> {
    // Repeats only if a compaction interrupted the wait for a candidate.
    loop {
        let response = queue::first(client, prefix).await?;
        if !response.kvs.is_empty() {
            return Ok(range_response_of(response.header, response.kvs.into_iter().next()));
        }
        let next = response.header.unwrap_or_default().revision + 1;
        let mut events = Events::new(client, &context.settings.client, prefix.clone(), prefix_end(prefix), next);
        while let Some(response) = unless_compacted(events.next().await)? {
            let put = response.events.into_iter().find(|event| event.r#type() == EventType::Put);
            if let Some(kv) = put.and_then(|event| event.kv) {
                // Later events of this key may be in the same response, so the next watch starts right after the put.
                let header = response.header.map(|header| ResponseHeader { revision: kv.mod_revision, ..header });
                return Ok(range_response_of(header, Some(kv)));
            }
        }
    }
}

/// Prints a leader and each of its proposals until its key is deleted.
async fn follow(context: &Context, client: &Client, leader: RangeResponse) -> Result<(), Error> {
    context.print(&leader)?;
    let next = leader.header.unwrap_or_default().revision + 1;
    let key = leader.kvs.into_iter().next().unwrap_or_default().key;
    let mut events = Events::new(client, &context.settings.client, key, Bytes::new(), next);
    while let Some(response) = unless_compacted(events.next().await)? {
        for event in response.events {
            if event.r#type() == EventType::Delete {
                return Ok(());
            }
            context.print(&range_response_of(response.header, event.kv))?;
        }
    }
    Ok(())
}

/// `None` if the watched revision was compacted, so that the caller must read the election again.
fn unless_compacted<T>(result: Result<T, Status>) -> Result<Option<T>, Status> {
    match result {
        Err(status) if status.code() == Code::OutOfRange => Ok(None),
        other => other.map(Some),
    }
}

fn range_response_of(header: Option<ResponseHeader>, kv: Option<KeyValue>) -> RangeResponse {
    RangeResponse { header, kvs: kv.into_iter().collect(), ..RangeResponse::default() }
}
