//! Watching clients. Each has one stream to some member, on which it creates and cancels watchers. When the stream
//! breaks, the client resumes on another member after the last complete revision, like etcd's client, or after the last
//! header, like some others. One client watches keys that never change and rarely sends a request, so its stream sleeps
//! while the member compacts other writes.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use quorate_api::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_core::log::MemberId;

use crate::chance::Chance;
use crate::checkers::watches::Judge;
use crate::env::{CALM_MICROS, Env};
use crate::event::What;
use crate::host::{Host, Process};
use crate::hosts::Hosts;
use crate::options::Bug;
use crate::taint;

/// Clients that watch, each with at most `WATCHERS_MAX` watchers.
pub(crate) const OBSERVERS: usize = 4;
const WATCHERS_MAX: usize = 5;
/// The client whose keys never change, and how many times longer than the others it stays silent.
const QUIET: usize = 3;
const QUIET_TIMES: u64 = 8;
/// How long a client waits for its member to return before it switches to another.
const RETURN_MICROS_MAX: u64 = 4_000_000;
/// A stream that has been open this long at the end must have delivered everything.
const DELIVERY_MICROS_MAX: u64 = 3_000_000;

/// The server side of a stream: member, boot, and the stream's id there.
type StreamAddress = (MemberId, u64, usize);

/// A watching client.
#[derive(Default)]
struct Observer {
    is_quiet: bool,
    /// Its watchers resume after the last header.
    by_header: bool,
    stream: Option<StreamAddress>,
    /// The member that it waits for, and until when.
    returns: Option<(MemberId, u64)>,
    opened: u64,
    /// The newest revision that a header of this stream showed.
    header: i64,
    /// The watcher whose fragmented message is incomplete.
    joining: Option<i64>,
    /// Requests whose created response has not come, in order.
    asked: VecDeque<Asked>,
    /// Creations and cancellations asked for on this stream.
    sent: u64,
    /// Cancellations that the member may still respond to: watch id and request sequence number. A member handles
    /// requests in order, so the response arrives before that of any later creation. There is no response if the
    /// watcher had already ended.
    canceled: Vec<(i64, u64)>,
    /// By the member's watch id.
    watchers: BTreeMap<i64, Judge>,
    /// Canceled by the client, and not yet confirmed by the member.
    canceling: BTreeMap<i64, Judge>,
    /// Watchers to recreate on the next stream.
    resting: Vec<Judge>,
    chance: Chance,
}

struct Asked {
    request: pb::WatchCreateRequest,
    /// Set for a watcher that resumes.
    judge: Option<Judge>,
    /// The newest revision in this member's responses before the request. A watcher without a start revision starts
    /// above it.
    floor: i64,
    /// Its sequence number among the stream's requests.
    sequence: u64,
}

impl Observer {
    /// The stream is gone.
    fn disconnect(&mut self) {
        self.stream = None;
        self.canceling.clear();
        self.canceled.clear();
        self.resting.extend(std::mem::take(&mut self.watchers).into_values());
        self.resting.extend(std::mem::take(&mut self.asked).into_iter().filter_map(|asked| asked.judge));
        self.resting.iter_mut().for_each(Judge::interrupt);
    }

    /// A new watcher: from now on, in the past, at the watermark, or in the future.
    fn draw(&mut self, revision: i64, compacted: i64) -> pb::WatchCreateRequest {
        let mut roll = |n| self.chance.between(0, n) as i64;
        let start_revision = match roll(10) {
            0..4 => 0,
            4..7 => (revision - roll(60)).max(1),
            7 => compacted.max(1),
            8 => (compacted - roll(10)).max(1),
            _ => revision + 1 + roll(20),
        };
        let range_end = ["", "l", "k5", "\0"][roll(4) as usize];
        let filters = if roll(5) == 0 { vec![roll(2) as i32] } else { Vec::new() };
        let request = pb::WatchCreateRequest {
            key: format!("k{}", roll(4)).into(),
            range_end: range_end.into(),
            start_revision,
            filters,
            prev_kv: roll(2) == 0,
            fragment: roll(3) == 0,
            progress_notify: roll(3) == 0,
            // Sometimes an id of the client's choice.
            watch_id: if roll(5) == 0 { 100 + roll(1_000_000) } else { 0 },
        };
        match self.is_quiet {
            true => pb::WatchCreateRequest { key: "q".into(), range_end: "r".into(), ..request },
            false => request,
        }
    }
}

pub(crate) struct Observers(Vec<Observer>);

impl Observers {
    pub fn new(seed: u64) -> Observers {
        let one = |number: usize| Observer {
            is_quiet: number == QUIET,
            by_header: number % 2 == 1,
            chance: Chance::new(seed ^ (number as u64 + 1).rotate_left(40)),
            ..Observer::default()
        };
        Observers((0..OBSERVERS).map(one).collect())
    }

    /// A member ends the streams of its clients.
    pub(crate) fn disconnect_from(&mut self, id: MemberId) {
        let there = |observer: &&mut Observer| observer.stream.is_some_and(|(at, ..)| at == id);
        self.0.iter_mut().filter(there).for_each(Observer::disconnect);
    }

    /// The next act of an observer.
    pub(crate) fn observe(&mut self, env: &mut Env, hosts: &mut Hosts, number: usize) {
        let (observer, end) = (&mut self.0[number], env.settled_at() + CALM_MICROS);
        let alive =
            observer.stream.is_some_and(|(id, boot, _)| hosts.process(id).is_some_and(|process| process.boot == boot));
        if !alive {
            if let Some((id, ..)) = observer.stream
                && observer.chance.percent(50)
            {
                observer.returns = Some((id, env.now + RETURN_MICROS_MAX));
            }
            observer.disconnect();
            observer.connect(env, hosts);
        } else if env.now < end {
            observer.act(env, hosts);
        }
        let times = if observer.is_quiet { QUIET_TIMES } else { 1 };
        let at = env.now + times * observer.chance.between(20_000, 400_000);

        if env.now < end + DELIVERY_MICROS_MAX {
            env.at(at, What::Observe { number });
        }
    }

    /// Delivers a response to the client that owns the stream.
    pub(crate) fn receive(
        &mut self,
        env: &mut Env,
        stream: StreamAddress,
        response: &pb::WatchResponse,
        (outlived_install, lacked): (bool, i64),
    ) {
        let Some(observer) = self.0.iter_mut().find(|observer| observer.stream == Some(stream)) else { return };
        if let Err(why) = observer.judge(env, response, lacked) {
            env.violate(format!("watch at member {}: {why}", stream.0));
        }
        if outlived_install && !response.events.is_empty() {
            env.count("watch: streams over an installation");
        }
    }

    /// Final check: everything committed well before the end was delivered to all clients that are connected to one of
    /// the current `members`. Other members are skipped, because one that was removed while partitioned, and whose
    /// known peers were then removed too, never learns anything again.
    pub(crate) fn check_delivered(&self, env: &mut Env, members: &[MemberId], settled: i64) {
        for observer in &self.0 {
            let belongs = observer.stream.is_some_and(|(id, ..)| members.contains(&id));
            if !belongs || env.now < observer.opened + DELIVERY_MICROS_MAX {
                continue;
            }
            for (id, judge) in &observer.watchers {
                env.count("watch: everything delivered in the end");
                if let Some(missing) = judge.missing(&env.world.model, settled) {
                    let stream = observer.stream;
                    env.violate(format!("watcher {id} at {stream:?} never gets revision {missing}"));
                    return;
                }
            }
        }
    }
}

impl Observer {
    fn connect(&mut self, env: &mut Env, hosts: &mut Hosts) {
        // Clients whose responses are checked avoid members with undetected corruption.
        let is_right = |process: &Process| match process.is_quarantined() {
            true => env.has(Bug::ServeWrong),
            false => !taint::is_diverged(&process.live),
        };
        let open = |host: &Host| host.process.as_deref().is_some_and(is_right);
        self.returns = self.returns.filter(|(_, until)| env.now < *until);
        let returns = self.returns.map(|(id, _)| id);
        let wanted = |host: &Host| returns.is_none_or(|id| id == host.id);
        let up = |host: &&mut Host| wanted(host) && host.serves() && host.paused_until <= env.now && open(host);
        let mut candidates: Vec<&mut Host> = hosts.values_mut().filter(up).collect();
        if candidates.is_empty() {
            return;
        }
        let host = candidates.swap_remove(self.chance.between(0, candidates.len() as u64) as usize);
        let (id, boot) = (host.id, host.dir.boot);
        let Some(process) = &mut host.process else { return };
        if !process.readiness.is_open() {
            return;
        }
        if process.node.status().leader == 0 && self.chance.percent(50) {
            // The stream ends immediately, and etcd's client may end the watch with it.
            if let Err(why) = process.readiness.judge_leaderless() {
                env.violate(format!("member {id} {why}"));
            }
            self.returns = None;
            return;
        }
        self.stream = Some((id, boot, process.hub.open()));
        (self.opened, self.header, self.joining) = (env.now, 0, None);
        let returned = self.returns.take().is_some();
        for judge in std::mem::take(&mut self.resting) {
            let request = pb::WatchCreateRequest { start_revision: judge.next, ..judge.request.clone() };
            env.count(match returned {
                true => "watch: watchers that went on where they were",
                false => "watch: watchers that went on elsewhere",
            });
            if judge.by_header {
                env.count("watch: watchers that went on behind a header");
            }
            self.ask_watch(env, hosts, request, Some(judge));
        }
    }

    fn ask_watch(&mut self, env: &mut Env, hosts: &mut Hosts, request: pb::WatchCreateRequest, judge: Option<Judge>) {
        let floor = self.stream.and_then(|(id, ..)| hosts.process(id)).map_or(0, |process| process.responded);
        self.sent += 1;
        self.asked.push_back(Asked { request: request.clone(), judge, floor, sequence: self.sent });
        self.send_request(env, hosts, RequestUnion::CreateRequest(request));
    }

    fn send_request(&self, env: &mut Env, hosts: &mut Hosts, request: RequestUnion) {
        let Some((id, _, stream)) = self.stream else { return };
        let Some(process) = hosts.process_mut(id) else { return };
        if let Some(served) = process.hub.streams.get_mut(&stream) {
            served.requests.push_back(pb::WatchRequest { request_union: Some(request) });
        }
        process.wake_streams(env);
    }

    fn act(&mut self, env: &mut Env, hosts: &mut Hosts) {
        let known: Vec<i64> = self.watchers.keys().copied().collect();
        match self.chance.between(0, 20) {
            0..8 if self.watchers.len() + self.asked.len() < WATCHERS_MAX => {
                let request = self.draw(env.world.model.revision, env.world.model.compacted);
                self.ask_watch(env, hosts, request, None);
            }
            8 | 9 if !known.is_empty() => {
                let watch_id = self.chance.pick(&known);
                if let Some(judge) = self.watchers.remove(&watch_id) {
                    self.canceling.insert(watch_id, judge);
                    self.sent += 1;
                    self.canceled.push((watch_id, self.sent));
                    self.send_request(env, hosts, RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
                }
            }
            10..14 => self.send_request(env, hosts, RequestUnion::ProgressRequest(pb::WatchProgressRequest {})),
            14 => {
                // A duplicate id is rejected, and the stream stays open.
                if let Some(watch_id) = known.into_iter().find(|id| *id != 0) {
                    let request = pb::WatchCreateRequest { watch_id, key: "k1".into(), ..Default::default() };
                    self.ask_watch(env, hosts, request, None);
                }
            }
            15 => {
                let Some((id, _, stream)) = self.stream else { return };
                if let Some(process) = hosts.process_mut(id) {
                    process.hub.close(stream, &process.live, process.machine.state());
                }
                self.disconnect();
            }
            _ => {}
        }
    }

    /// `lacked` was the newest revision when this stream last had to read the log.
    fn judge(&mut self, env: &mut Env, response: &pb::WatchResponse, lacked: i64) -> Result<(), String> {
        let header = response.header.as_ref().map_or(0, |header| header.revision);
        let (model, counts) = (&env.world.model, &mut env.world.counts);
        // etcd's Go client joins the fragments of a message, and drops anything that arrives between them.
        if let Some(joining) = self.joining.filter(|joining| *joining != response.watch_id) {
            return Err(format!("a message for {} comes between the parts of one for {joining}", response.watch_id));
        }
        self.joining = response.fragment.then_some(response.watch_id);
        if response.compact_revision > 0 {
            let judge = self.watchers.remove(&response.watch_id);
            if let Some(mut judge) = judge.or_else(|| self.canceling.remove(&response.watch_id)) {
                let watch_id = response.watch_id;
                let judged = judge.compacted(model, (response.compact_revision, lacked), counts);
                judged.map_err(|why| format!("watcher {watch_id}: {why}"))?;
                self.resting.push(judge);
            }
            return Ok(());
        }
        counts.add("watch: headers compared");
        // The header of an event message is the revision up to which its watcher is complete. Other watchers may be
        // further.
        let before = if response.events.is_empty() { self.header } else { 0 };
        if header < before || header > model.revision {
            return Err(format!("a header shows revision {header} after {before}, {} is the newest", model.revision));
        }
        self.header = self.header.max(header);
        if response.created {
            return self.judge_created(env, response, header);
        }
        if response.canceled {
            counts.add("watch: cancellations by clients checked");
            let id = response.watch_id;
            let asked = self.canceled.iter().position(|(canceled, _)| *canceled == id);
            let known = self.canceling.remove(&id).or_else(|| self.watchers.remove(&id));
            return match (asked, known) {
                (Some(at), Some(_)) => {
                    self.canceled.remove(at);
                    Ok(())
                }
                _ => Err(format!("watcher {id} ends unasked")),
            };
        }
        if response.events.is_empty() {
            let speaks_for = |id: i64| response.watch_id == -1 || response.watch_id == id;
            let watchers = self.watchers.iter_mut().filter(|(id, _)| speaks_for(**id));
            for (id, judge) in watchers {
                judge.progress(model, header, counts).map_err(|why| format!("watcher {id}: {why}"))?;
                if self.is_quiet {
                    counts.add("watch: progress of keys that nobody changes");
                }
            }
            return Ok(());
        }
        let named = self.watchers.get_mut(&response.watch_id);
        let Some(judge) = named.or_else(|| self.canceling.get_mut(&response.watch_id)) else {
            return Err(format!("events for watcher {}, which is no more", response.watch_id));
        };
        judge.events(model, response, counts).map_err(|why| format!("watcher {}: {why}", response.watch_id))
    }

    fn judge_created(&mut self, env: &mut Env, response: &pb::WatchResponse, header: i64) -> Result<(), String> {
        let asked = self.asked.pop_front().ok_or("a watcher is created unasked")?;
        let Asked { request, judge, floor, sequence } = asked;
        self.canceled.retain(|(_, canceled)| *canceled > sequence);
        let id = response.watch_id;
        // All earlier responses on this stream are known by now, including one in which the member assigned this very
        // id.
        let named = &request.watch_id;
        if *named != 0 && (self.watchers.contains_key(named) || self.canceling.contains_key(named)) {
            env.count("watch: rejections checked");
            let rejected = response.canceled && id == -1;
            return if rejected { Ok(()) } else { Err(format!("watcher {id} is created under an id that is taken")) };
        }
        let other = request.watch_id != 0 && request.watch_id != id;
        if response.canceled || other || self.watchers.contains_key(&id) {
            return Err(format!("watcher {id} is created for {request:?}"));
        }
        env.count("watch: starts checked");
        if header < floor {
            return Err(format!("watcher {id} begins at revision {header}, but this member answered {floor} before"));
        }
        let start = request.start_revision;
        let first = if start == 0 { header + 1 } else { start };
        let mut judge = judge.unwrap_or_else(|| Judge::new(request, first, header, self.by_header));
        judge.begin(start, header);
        self.watchers.insert(id, judge);
        Ok(())
    }
}
