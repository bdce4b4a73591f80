//! Workload of one writer and many watchers: each put is sent when the previous event has reached all watches. An
//! operation is an event, and its latency counts from its put.

use std::cell::Cell as Slot;
use std::rc::Rc;
use std::time::Instant;

use quorate_api::etcdserverpb::WatchResponse;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::cell::Cell;
use crate::error::Result;
use crate::grpc::{Channel, Stream};
use crate::soak::cluster::Members;
use crate::soak::connection::{read, wrong};
use crate::window::Shared;
use crate::workload::{ALL, Source, WATCH, Workload, watch};

/// The put whose events are under way.
struct Turn {
    sent: Slot<Instant>,
    /// Watches that have not received the event yet.
    missing: Slot<u64>,
    /// Nothing is put after it.
    is_last: Slot<bool>,
    complete: Notify,
}

/// Creates the watches, then starts the writer.
pub async fn start(
    members: &Members,
    cell: &Cell,
    source: &Source,
    shared: &Rc<Shared>,
) -> Result<JoinSet<Result<()>>> {
    let watches = u64::from(cell.clients);
    let (streams, watches_each) = if cell.workload == Workload::Watch { (watches, 1) } else { (1, watches) };
    let turn = Rc::new(Turn {
        sent: Slot::new(Instant::now()),
        missing: Slot::default(),
        is_last: Slot::default(),
        complete: Notify::new(),
    });
    let channels = members.connect(cell.connections.min(cell.clients)).await?;
    let mut load = JoinSet::new();
    for (_, channel) in (0..streams).zip(channels.iter().cycle()) {
        let mut channel = channel.clone();
        let method = channel.method(WATCH);
        let mut stream = channel.stream(&method, watch(ALL, 0, &[])).await?;
        created(read(stream.next().await?)?)?;
        for _ in 1..watches_each {
            created(read(stream.ask(watch(ALL, 0, &[])).await?)?)?;
        }
        load.spawn_local(follow(stream, watches_each, turn.clone(), shared.clone()));
    }
    let writer = Channel::open(members.endpoints[0]).await?;
    load.spawn_local(write(writer, watches, source.fork(1), (turn, shared.clone())));
    Ok(load)
}

fn created(response: WatchResponse) -> Result<()> {
    if response.created && !response.canceled { Ok(()) } else { Err(wrong("a new watch", response.cancel_reason)) }
}

async fn write(
    mut channel: Channel,
    watches: u64,
    mut source: Source,
    (turn, shared): (Rc<Turn>, Rc<Shared>),
) -> Result<()> {
    let method = channel.method(Workload::Watch.path());
    while !turn.is_last.get() {
        turn.is_last.set(shared.is_over());
        turn.missing.set(watches);
        let request = Workload::Watch.request(&mut source, 0);
        turn.sent.set(Instant::now());
        Workload::Watch.check(channel.call(&method, request).await?, &source)?;
        turn.complete.notified().await;
    }
    Ok(())
}

/// Reads the events of `watches` watches, each of which gets one event per put.
async fn follow(mut stream: Stream, watches: u64, turn: Rc<Turn>, shared: Rc<Shared>) -> Result<()> {
    let mut seen = 0;
    loop {
        let response: WatchResponse = read(stream.next().await?)?;
        if response.canceled {
            return Err(wrong("a watch", format!("its end: {}", response.cancel_reason)));
        }
        let events = response.events.len() as u64;
        if shared.is_counted() {
            shared.record(turn.sent.get().elapsed(), events);
        }
        seen += events;
        let is_last = seen == watches && turn.is_last.get();
        seen %= watches;
        let missing = turn.missing.get().saturating_sub(events);
        turn.missing.set(missing);
        if missing == 0 && events > 0 {
            turn.complete.notify_one();
        }
        if is_last {
            return Ok(());
        }
    }
}
