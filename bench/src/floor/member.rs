//! Orders the requests of all members, and responds to them. One batch is in flight at a time, and everything that
//! arrives during it forms the next. A read-only batch makes the same round, but is not written. The only bound on
//! queues is the number of requests that the load generator has in flight.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use h2::SendStream;
use h2::server::SendResponse;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::command::{Command, Kind, commands};
use super::link::{Frame, Incoming, Outgoing};
use super::log::Log;
use super::response::send_response;
use super::rows::Rows;
use crate::error::Result;
use crate::tasks::first_failure;

/// One member of the baseline server.
pub struct Member {
    number: u8,
    /// A single member confirms reads without a round.
    pub is_alone: bool,
    /// The database that commands are applied to.
    pub rows: RefCell<Rows>,
    /// Streams that get every put.
    pub watchers: RefCell<Vec<SendStream<Bytes>>>,
    /// Commands that are in no batch yet.
    next: RefCell<BytesMut>,
    /// The calls of this member's commands, in their order.
    waiting: RefCell<VecDeque<SendResponse<Bytes>>>,
    /// Frames that were not looked at yet.
    heard: RefCell<Vec<Frame>>,
    work: Notify,
}

impl Member {
    /// Creates an idle member.
    pub fn new(number: u8, is_alone: bool, rows: Rows) -> Self {
        let (watchers, next, waiting, heard) = Default::default();
        Self { number, is_alone, rows: RefCell::new(rows), watchers, next, waiting, heard, work: Notify::new() }
    }

    /// The call gets its response once its request has been applied.
    pub fn propose(&self, kind: Kind, request: Bytes, call: SendResponse<Bytes>) {
        Command { origin: self.number, kind, request }.put(&mut self.next.borrow_mut());
        self.waiting.borrow_mut().push_back(call);
        self.work.notify_one();
    }

    /// Leads or follows, until something fails.
    pub async fn run(self: &Rc<Self>, log: Log, links: Vec<(Incoming, Outgoing)>) -> Result<()> {
        let (incoming, mut outgoing): (Vec<_>, Vec<_>) = links.into_iter().unzip();
        let mut tasks = JoinSet::new();
        for link in incoming {
            let member = self.clone();
            tasks.spawn_local(link.each(move |frame| member.hear(frame)));
        }
        let member = self.clone();
        tasks.spawn_local(async move {
            match member.number {
                0 => member.lead(log, &mut outgoing).await,
                _ => member.follow(log, &mut outgoing[0]).await,
            }
        });
        Err(first_failure(&mut tasks).await)
    }

    fn hear(&self, frame: Frame) {
        match frame {
            Frame::Forward(batch) => self.next.borrow_mut().extend_from_slice(&batch),
            frame => self.heard.borrow_mut().push(frame),
        }
        self.work.notify_one();
    }

    fn take_next(&self) -> Option<Bytes> {
        Some(self.next.borrow_mut().split().freeze()).filter(|batch| !batch.is_empty())
    }

    async fn lead(&self, mut log: Log, followers: &mut [Outgoing]) -> Result<()> {
        let mut number = 0;
        loop {
            let batch = self.take_next();
            if let Some(batch) = &batch {
                number += 1;
                followers.iter_mut().for_each(|link| link.push(&Frame::Append(number, batch.clone())));
            }
            // The commit of the batch before leaves with it.
            for link in &mut *followers {
                link.flush().await?;
            }
            let Some(batch) = batch else {
                self.work.notified().await;
                continue;
            };
            let has_writes = has_writes(&batch);
            log.append(has_writes.then_some(&batch[..]))?;
            self.until_durable(number, followers.len() / 2).await;
            for link in followers.iter_mut().filter(|link| has_writes || is_for(&batch, link.to)) {
                link.push(&Frame::Commit(number));
            }
            self.apply(&batch)?;
        }
    }

    /// Waits until enough followers have this batch.
    async fn until_durable(&self, number: u64, mut missing: usize) {
        loop {
            let have = self.heard.borrow_mut().drain(..).filter(|frame| *frame == Frame::Durable(number)).count();
            missing = missing.saturating_sub(have);
            if missing == 0 {
                return;
            }
            self.work.notified().await;
        }
    }

    async fn follow(&self, mut log: Log, leader: &mut Outgoing) -> Result<()> {
        let mut held: VecDeque<(u64, Bytes)> = VecDeque::new();
        loop {
            self.work.notified().await;
            let (known, mut appended, mut committed) = (held.len(), None, 0);
            for frame in self.heard.take() {
                match frame {
                    Frame::Append(number, batch) => {
                        appended = Some(number);
                        held.extend((has_writes(&batch) || is_for(&batch, self.number)).then_some((number, batch)));
                    }
                    Frame::Commit(number) => committed = number,
                    Frame::Forward(_) | Frame::Durable(_) => {}
                }
            }
            log.append(held.range(known..).filter(|(_, batch)| has_writes(batch)).map(|(_, batch)| &batch[..]))?;
            let frames = self.take_next().map(Frame::Forward).into_iter().chain(appended.map(Frame::Durable));
            frames.for_each(|frame| leader.push(&frame));
            leader.flush().await?;
            let ready = held.partition_point(|(number, _)| *number <= committed);
            held.drain(..ready).try_for_each(|(_, batch)| self.apply(&batch))?;
        }
    }

    fn apply(&self, batch: &Bytes) -> Result<()> {
        let (mut rows, mut watchers) = (self.rows.borrow_mut(), self.watchers.borrow_mut());
        for command in commands(batch) {
            let is_asked = command.origin == self.number;
            if let Some(framed) = rows.carry_out(&command, is_asked)? {
                // It leaves when this task waits again, so after the rows are written.
                send_response(self.waiting.borrow_mut().pop_front().expect("each of its commands has a call"), framed);
            }
            if command.kind == Kind::Put && !watchers.is_empty() {
                let event = rows.last_event();
                watchers.retain_mut(|watcher| watcher.send_data(event.clone(), false).is_ok());
            }
        }
        rows.write()
    }
}

fn has_writes(batch: &Bytes) -> bool {
    commands(batch).any(|command| command.writes())
}

/// Whether this member responds to one of its commands.
fn is_for(batch: &Bytes, member: u8) -> bool {
    commands(batch).any(|command| command.origin == member)
}
