//! Checks the responses of one watcher against the model: no event is skipped, repeated or reordered, no revision is
//! split over two messages, previous rows are correct, progress is never ahead, and a compaction cancels only a watcher
//! that lost events to it. A checker persists across reconnections.

use quorate_api::etcdserverpb::{self as pb, watch_create_request::FilterType};
use quorate_api::mvccpb::{self, KeyValue};

use crate::counts::Counts;
use crate::model::{Change, Model, within};

/// Checker for one watcher.
#[derive(Debug, Clone)]
pub struct Judge {
    /// The original request. The current start revision is `next`.
    pub request: pb::WatchCreateRequest,
    /// The first revision that was not received completely.
    pub next: i64,
    /// Number of matching changes at or above `next` that arrived in fragments.
    consumed: usize,
    /// It started in the future, and has received nothing yet.
    future: bool,
    /// The client resumes after the last header instead of the last event, as some libraries do.
    pub by_header: bool,
    /// The revision up to which the member has reported that everything was delivered.
    through: i64,
    /// The start revision of the current stream; 0 = the current revision.
    start: i64,
    /// If the start was in the past, the newest revision at that time. The member must read its log up to there.
    lags_to: i64,
}

impl Judge {
    /// A watcher whose first revision is `first`, created when the member had published `published`.
    pub fn new(request: pb::WatchCreateRequest, first: i64, published: i64, by_header: bool) -> Judge {
        let future = first > published + 1;
        Judge { request, next: first, consumed: 0, future, by_header, through: first - 1, start: 0, lags_to: 0 }
    }

    /// The watcher is registered on a stream from revision `start`, when the member had published `published`.
    pub fn begin(&mut self, start: i64, published: i64) {
        let is_past = start > 0 && start <= published;
        (self.through, self.start) = (self.next - 1, start);
        self.lags_to = if is_past { published } else { 0 };
    }

    /// The stream broke: the fragments of an incomplete message will be sent again.
    pub fn interrupt(&mut self) {
        self.consumed = 0;
    }

    fn wants(&self, change: &Change) -> bool {
        let filter = if change.after.is_some() { FilterType::Noput } else { FilterType::Nodelete };
        within(&change.key, &self.request.key, &self.request.range_end)
            && !self.request.filters.contains(&i32::from(filter))
    }

    fn wanted<'a>(&'a self, model: &'a Model) -> impl Iterator<Item = (i64, &'a Change)> {
        model.changes(self.next).filter(|(_, change)| self.wants(change))
    }

    /// The first revision up to `to` with an event that was not received.
    pub fn missing(&self, model: &Model, to: i64) -> Option<i64> {
        let due = |(revision, change): &(i64, &Change)| !may_be_gone(model, *revision, change);
        let mut wanted = self.wanted(model).skip(self.consumed).take_while(|(revision, _)| *revision <= to);
        wanted.find(due).map(|(revision, _)| revision)
    }

    /// Checks a message with events.
    ///
    /// # Errors
    /// Describes the violation.
    pub fn events(&mut self, model: &Model, response: &pb::WatchResponse, counts: &mut Counts) -> Result<(), String> {
        let (mut taken, mut last) = (self.consumed, self.next);
        let mut expected = self.wanted(model).skip(self.consumed).peekable();
        for event in &response.events {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            let found = loop {
                let Some((at, change)) = expected.next() else {
                    return Err(format!("an event of revision {revision} is repeated, or nobody made it: {event:?}"));
                };
                taken += 1;
                if is_event(change, at, event) {
                    break (at, change);
                }
                if !may_be_gone(model, at, change) {
                    let how = if revision > at { "skipped" } else { "followed by something else" };
                    return Err(format!("the event of revision {at} is {how}: {change:?}, {event:?} came"));
                }
            };
            check_previous(&self.request, model, found, event.prev_kv.as_ref())?;
            if self.request.prev_kv {
                counts.add("watch: previous rows compared");
            }
            last = found.0;
        }
        counts.add("watch: messages with events compared");
        let rest = expected.find(|(at, change)| *at > last || !may_be_gone(model, *at, change));
        if let Some((at, change)) = rest.filter(|(at, _)| *at == last && !response.fragment) {
            return Err(format!("revision {at} is split: {change:?} is not in the message"));
        }
        drop(expected);
        let header = response.header.as_ref().map_or(0, |header| header.revision);
        if last > header {
            return Err(format!("an event of revision {last} comes under a header of revision {header}"));
        }
        if std::mem::take(&mut self.future) {
            counts.add("watch: starts in the future kept");
        }
        if response.fragment {
            counts.add("watch: fragments joined");
            self.consumed = taken;
        } else {
            (self.next, self.consumed) = (last + 1, 0);
            // Some clients resume after the header's revision.
            if let Some(missing) = self.missing(model, header) {
                return Err(format!("the header {header} is ahead, revision {missing} was not received"));
            }
            self.through = self.through.max(header);
            if self.by_header {
                self.next = self.next.max(header + 1);
            }
        }
        Ok(())
    }

    /// Checks a progress notification: the member claims that everything up to `revision` was delivered.
    ///
    /// # Errors
    /// An earlier event was not delivered.
    pub fn progress(&mut self, model: &Model, revision: i64, counts: &mut Counts) -> Result<(), String> {
        counts.add("watch: progress compared");
        if revision < self.start {
            return Err(format!("progress {revision} is told to a watcher that starts at {}", self.start));
        }
        if let Some(missing) = self.missing(model, revision) {
            return Err(format!("progress {revision} is ahead, revision {missing} was not received"));
        }
        self.through = self.through.max(revision);
        if self.consumed == 0 {
            // A reconnection starts there.
            self.next = self.next.max(revision + 1);
        }
        Ok(())
    }

    /// Checks a cancellation at compact revision `compacted`. `lacked` was the newest revision when the watcher's
    /// stream last had to read the log.
    ///
    /// # Errors
    /// The watcher needed none of the compacted revisions, or they were not compacted.
    pub fn compacted(
        &mut self,
        model: &Model,
        (compacted, lacked): (i64, i64),
        counts: &mut Counts,
    ) -> Result<(), String> {
        counts.add("watch: cancellations by compaction checked");
        if self.next >= compacted {
            return Err(format!("canceled at compact revision {compacted}, but {} is all it needs", self.next));
        }
        if compacted > model.compacted {
            return Err(format!("canceled at compact revision {compacted}, compacted is {}", model.compacted));
        }
        // A watcher that has to read the log cannot know whether the compacted range had events for it.
        let reads_log = self.through < self.lags_to.max(lacked);
        let lost_events = self.wanted(model).nth(self.consumed).is_some_and(|(revision, _)| revision < compacted);
        if !reads_log && !lost_events {
            let through = self.through;
            return Err(format!(
                "canceled at compact revision {compacted}, but nothing that it wants is gone: it has everything up to {through}"
            ));
        }
        (self.next, self.consumed) = (compacted, 0);
        Ok(())
    }
}

/// A compaction at or above a change's revision removes it if the same transaction changed the key again.
fn may_be_gone(model: &Model, revision: i64, change: &Change) -> bool {
    change.changed_again && revision <= model.compacted
}

fn is_event(change: &Change, revision: i64, event: &mvccpb::Event) -> bool {
    let Some(kv) = &event.kv else { return false };
    match &change.after {
        Some(after) => event.r#type == 0 && kv == after,
        None => event.r#type == 1 && kv.key == change.key && kv.mod_revision == revision,
    }
}

/// The row at the revision before: never an earlier change of the same revision, and none for a put that creates its key.
fn check_previous(
    request: &pb::WatchCreateRequest,
    model: &Model,
    (revision, change): (i64, &Change),
    found: Option<&KeyValue>,
) -> Result<(), String> {
    let creates = change.after.as_ref().is_some_and(|after| after.create_revision == after.mod_revision);
    let expected = change.before.as_ref().filter(|_| request.prev_kv && !creates);
    // The previous revision may have been compacted when the message was built. If so, it is compacted now.
    let unknown = found.is_none() && revision - 1 < model.compacted;
    if found == expected || unknown {
        return Ok(());
    }
    Err(format!("the previous row of revision {revision} is {found:?}, not {expected:?}"))
}

#[cfg(test)]
mod tests {
    use quorate_core::command::Request;

    use super::*;

    /// Revisions 2 to 9 are puts of `k`, and those below 6 are compacted.
    fn model() -> Model {
        let mut model = Model::new();
        for index in 1..=8 {
            model.apply(index, 1, &Request::Put(pb::PutRequest { key: "k".into(), ..Default::default() }));
        }
        model.apply(9, 1, &Request::Compact(pb::CompactionRequest { revision: 6, physical: false }));
        assert_eq!((model.revision, model.compacted), (9, 6));
        model
    }

    fn watcher(key: &'static str, start: i64, published: i64) -> Judge {
        let request = pb::WatchCreateRequest { key: key.into(), start_revision: start, ..Default::default() };
        let first = if start == 0 { published + 1 } else { start };
        let mut judge = Judge::new(request, first, published, false);
        judge.begin(start, published);
        judge
    }

    #[test]
    fn a_compaction_cancels_only_watchers_that_lost_events_or_have_to_read_the_log() {
        let may_end = |mut judge: Judge, lacked| judge.compacted(&model(), (6, lacked), &mut Counts::default()).is_ok();
        assert!(may_end(watcher("k", 0, 3), 0), "revision 4 is gone");
        assert!(!may_end(watcher("k", 0, 7), 0), "it needs what is left");
        assert!(!may_end(watcher("quiet", 0, 3), 0), "nobody changes its key");
        assert!(may_end(watcher("quiet", 2, 3), 0), "it starts in the past");
        assert!(may_end(watcher("quiet", 0, 3), 5), "its stream was too slow");
        let mut reported = watcher("quiet", 0, 3);
        reported.progress(&model(), 4, &mut Counts::default()).unwrap();
        assert!(!may_end(reported, 4), "it has caught up since");
    }

    #[test]
    fn a_watcher_of_a_future_revision_gets_no_progress_before_its_start() {
        let mut judge = watcher("quiet", 12, 9);
        let reported = [9, 11, 12].map(|revision| judge.progress(&model(), revision, &mut Counts::default()).is_ok());
        assert_eq!(reported, [false, false, true]);
    }
}
