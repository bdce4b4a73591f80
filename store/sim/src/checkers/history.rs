//! Linearizability checker: searches for an order of the clients' requests that explains their responses, with each
//! request taking effect at one instant between its call and its response. It sees only the clients' history, not the
//! log or the members.
//!
//! A search over all orders is infeasible, but responses carry revisions, so the writer of most revisions is known.
//! Only requests without a response and lease expiries are tried, and only for revisions with no known writer.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_api::mvccpb::KeyValue;
use quorate_core::command::Request;

use crate::model::{Model, Response};

/// Trials after which a history is abandoned as too ambiguous: a hundred times what a simple history needs.
const TRIALS_MAX: usize = 20_000;

/// What a client asked for.
#[derive(Debug, Clone)]
pub enum Asked {
    Write(Request),
    /// A linearizable range of the newest revision.
    Read(pb::RangeRequest),
}

/// A request and its response, unless the client timed out.
#[derive(Debug, Clone)]
pub struct Call {
    pub asked: Asked,
    pub began: u64,
    pub responded: Option<(u64, Response)>,
}

/// The result of the search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Explained,
    /// The bound on trials was reached first.
    TooAmbiguous,
    /// No order explains this revision, or what was read at it.
    Unexplained {
        revision: i64,
    },
}

/// A write that may have produced the next revision, with its number if it got no response.
type Candidate<'a> = (Cow<'a, Request>, Option<usize>);

/// The identity of a state: its revision, all live keys (two writes in a different order leave the same revisions but
/// different values), and the unanswered requests that were used.
type Tried = (i64, Vec<u8>, BTreeSet<usize>);

#[derive(Default)]
struct Search<'a> {
    /// The current state. Each trial is applied to it, and rolled back.
    model: Model,
    /// Requests without a response that have taken effect in it.
    used: BTreeSet<usize>,
    /// Successful calls, by the revision of the response.
    known: BTreeMap<i64, Vec<&'a Call>>,
    /// Writes that took effect at most once.
    unknown: Vec<&'a Call>,
    /// When a response first showed each revision, or a higher one.
    first_seen: BTreeMap<i64, u64>,
    /// States that were explored without success. Other orders of the same writes reach them too.
    tried: BTreeSet<Tried>,
    trials: usize,
    furthest: i64,
}

/// Checks whether a history is linearizable.
pub fn judge(calls: &[Call]) -> Verdict {
    let mut search = Search { model: Model::trusting_leases(), furthest: 1, ..Search::default() };
    let mut ends: Vec<(u64, i64)> = Vec::new();
    for call in calls {
        match &call.responded {
            Some((at, response)) if response.error.is_none() => {
                search.known.entry(response.revision).or_default().push(call);
                ends.push((*at, response.revision));
            }
            // A write over the quota is applied, but its response is NoSpace.
            Some((_, response)) if response.error != Some(ApiError::NoSpace) => {}
            _ if matches!(call.asked, Asked::Write(_)) => search.unknown.push(call),
            _ => {}
        }
    }
    if let Some(revision) = out_of_time(calls, &mut ends) {
        return Verdict::Unexplained { revision };
    }
    let mut seen = u64::MAX;
    for (revision, calls) in search.known.iter().rev() {
        let ended = calls.iter().filter_map(|call| call.responded.as_ref()).map(|(at, _)| *at).min();
        seen = seen.min(ended.unwrap_or(u64::MAX));
        search.first_seen.insert(*revision, seen);
    }
    if !search.agrees(None) {
        return Verdict::Unexplained { revision: 1 };
    }
    let last = search.known.keys().next_back().copied().unwrap_or(1);
    match search.explain(last) {
        true => Verdict::Explained,
        false if search.trials >= TRIALS_MAX => Verdict::TooAmbiguous,
        false => Verdict::Unexplained { revision: search.furthest + 1 },
    }
}

/// Finds a response whose revision is lower than one that some client had seen before the request was sent.
fn out_of_time(calls: &[Call], ends: &mut [(u64, i64)]) -> Option<i64> {
    ends.sort_unstable();
    let mut newest = 0;
    let shown: Vec<(u64, i64)> = ends
        .iter()
        .map(|(at, revision)| {
            newest = newest.max(*revision);
            (*at, newest)
        })
        .collect();
    calls.iter().find_map(|call| {
        let (_, response) = call.responded.as_ref().filter(|(_, response)| response.error.is_none())?;
        let before = shown.partition_point(|(at, _)| *at < call.began);
        let floor = before.checked_sub(1).map_or(0, |last| shown[last].1);
        (response.revision < floor).then_some(response.revision)
    })
}

impl<'a> Search<'a> {
    /// Searches from the current state until revision `last` is explained.
    fn explain(&mut self, last: i64) -> bool {
        while self.model.revision < last {
            let revision = self.model.revision;
            self.furthest = self.furthest.max(revision);
            match &self.candidates()[..] {
                _ if self.trials >= TRIALS_MAX => return false,
                [only] => self.advance(only),
                candidates => {
                    let used = self.used.clone();
                    return candidates.iter().any(|candidate| {
                        self.model.roll_back(revision);
                        self.used.clone_from(&used);
                        self.advance(candidate);
                        let live = self.live().iter().flat_map(KeyValue::encode_length_delimited_to_vec).collect();
                        self.tried.insert((revision + 1, live, self.used.clone())) && self.explain(last)
                    });
                }
            }
        }
        true
    }

    fn advance(&mut self, (request, number): &Candidate<'_>) {
        self.model.apply(0, 0, request);
        self.used.extend(number);
    }

    fn live(&self) -> Vec<KeyValue> {
        self.model.live(b"\0", b"\0", self.model.revision)
    }

    /// The writes that fit as the next revision.
    fn candidates(&mut self) -> Vec<Candidate<'a>> {
        let (revision, mut next) = (self.model.revision + 1, Vec::new());
        for writer in self.known.get(&revision).cloned().unwrap_or_default() {
            if let Asked::Write(request) = &writer.asked
                && self.fits(request, Some(writer))
            {
                if reports_its_changes(request) {
                    return vec![(Cow::Borrowed(request), None)];
                }
                next.push((Cow::Borrowed(request), None));
            }
        }
        let seen = self.first_seen.range(revision..).next().map_or(u64::MAX, |(_, at)| *at);
        for (number, call) in self.unknown.clone().into_iter().enumerate() {
            if let Asked::Write(request) = &call.asked
                && call.began <= seen
                && !self.used.contains(&number)
                && self.fits(request, None)
            {
                next.push((Cow::Borrowed(request), Some(number)));
            }
        }
        let leases: BTreeSet<i64> = self.live().iter().map(|kv| kv.lease).filter(|lease| *lease != 0).collect();
        let expiries = leases.into_iter().map(|id| Request::LeaseRevoke { id, expiry: None });
        next.extend(expiries.filter(|expiry| self.fits(expiry, None)).map(|expiry| (Cow::Owned(expiry), None)));
        next
    }

    /// Whether this write can be the next revision. `writer` is its call, if that has a response to compare.
    fn fits(&mut self, request: &Request, writer: Option<&Call>) -> bool {
        let (revision, response) = (self.model.revision, self.carry_out(request));
        let observed = writer.and_then(|writer| writer.responded.as_ref());
        let fits = self.model.revision > revision
            && observed.is_none_or(|(_, observed)| *observed == response || reads_the_past(request))
            && self.agrees(writer);
        self.model.roll_back(revision);
        fits
    }

    /// Whether the current state is consistent with every response at its revision. `writer` is the call that produced it.
    fn agrees(&mut self, writer: Option<&Call>) -> bool {
        let revision = self.model.revision;
        let known = self.known.get(&revision).cloned().unwrap_or_default();
        known.into_iter().filter(|call| writer.is_none_or(|writer| !std::ptr::eq(*call, writer))).all(|call| {
            let Some((_, observed)) = &call.responded else { return true };
            match &call.asked {
                Asked::Read(range) => {
                    self.trials += 1;
                    self.model.range(range, revision, -1).is_ok_and(|found| Response { revision, ..found } == *observed)
                }
                Asked::Write(request) => {
                    let response = self.carry_out(request);
                    let is_unchanged = self.model.revision == revision;
                    self.model.roll_back(revision);
                    is_unchanged && (response == *observed || reads_the_past(request))
                }
            }
        })
    }

    fn carry_out(&mut self, request: &Request) -> Response {
        self.trials += 1;
        let revision = self.model.revision;
        match request {
            // Whether a lease existed is not looked at here.
            Request::LeaseGrant(grant) => {
                Response { revision, numbers: vec![grant.id, grant.ttl], ..Response::default() }
            }
            Request::Compact(_) => Response { revision, ..Response::default() },
            Request::Alarm(_) => Response::default(),
            request => self.model.apply(0, 0, request),
        }
    }
}

/// Whether the write's response shows that it changed something, in which case no other write produced its revision. A
/// lease revocation does not show this, and neither does a transaction whose response is not compared.
fn reports_its_changes(request: &Request) -> bool {
    !matches!(request, Request::LeaseRevoke { .. }) && !reads_the_past(request)
}

/// Whether the response contains data that this checker does not compare: rows of old revisions, or alarms.
fn reads_the_past(request: &Request) -> bool {
    fn txn(request: &pb::TxnRequest) -> bool {
        request.success.iter().chain(&request.failure).any(|op| match &op.request {
            Some(Op::RequestRange(range)) => range.revision != 0,
            Some(Op::RequestTxn(nested)) => txn(nested),
            _ => false,
        })
    }
    match request {
        Request::Txn(request) => txn(request),
        Request::Alarm(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value: &str) -> Asked {
        let (key, value) = ("k".into(), value.to_owned().into());
        Asked::Write(Request::Put(pb::PutRequest { key, value, ..Default::default() }))
    }

    /// The response time, its revision, and the value and version that were read.
    type Observed<'a> = (u64, i64, Option<(&'a str, i64)>);

    fn call(asked: Asked, began: u64, responded: Option<Observed<'_>>) -> Call {
        let responded = responded.map(|(at, revision, read)| {
            let kv = read.map(|(value, version)| KeyValue {
                key: "k".into(),
                value: value.to_owned().into(),
                create_revision: 2,
                mod_revision: version + 1,
                version,
                lease: 0,
            });
            let numbers = match asked {
                Asked::Write(_) => vec![0],
                Asked::Read(_) => vec![i64::from(kv.is_some()), 0],
            };
            (at, Response { revision, numbers, kvs: kv.into_iter().collect(), error: None })
        });
        Call { asked, began, responded }
    }

    fn get() -> Asked {
        Asked::Read(pb::RangeRequest { key: "k".into(), ..Default::default() })
    }

    fn wrote(value: &str, began: u64, at: u64, revision: i64) -> Call {
        call(put(value), began, Some((at, revision, None)))
    }

    fn read(began: u64, at: u64, revision: i64, seen: Option<(&str, i64)>) -> Call {
        call(get(), began, Some((at, revision, seen)))
    }

    #[test]
    fn a_linearizable_history_is_explained() {
        let plain = [read(0, 1, 1, None), wrote("a", 0, 5, 2), read(3, 6, 1, None), read(4, 7, 2, Some(("a", 1)))];
        assert_eq!(judge(&plain), Verdict::Explained);
        let without_response = [call(put("a"), 0, None), call(put("b"), 0, None), read(5, 6, 2, Some(("b", 1)))];
        assert_eq!(judge(&without_response), Verdict::Explained);
    }

    /// Revoking a lease deletes nothing if another write has detached its key, and the response would be the same.
    #[test]
    fn a_revocation_is_not_mistaken_for_the_write_that_detached_its_key() {
        let attached =
            Request::Put(pb::PutRequest { key: "k".into(), value: "a".into(), lease: 7, ..Default::default() });
        let attached = Call {
            asked: Asked::Write(attached),
            began: 0,
            responded: Some((1, Response { revision: 2, numbers: vec![0], ..Response::default() })),
        };
        let revoked = Call {
            asked: Asked::Write(Request::LeaseRevoke { id: 7, expiry: None }),
            began: 4,
            responded: Some((5, Response { revision: 3, ..Response::default() })),
        };
        let history = [attached, call(put("b"), 2, None), revoked, read(6, 7, 3, Some(("b", 2)))];
        assert_eq!(judge(&history), Verdict::Explained);
    }

    /// Both orders of the puts leave a key at revision 3 and use the same requests.
    #[test]
    fn two_writes_without_a_response_are_tried_in_both_orders() {
        for value in ["a", "b"] {
            let writes = [call(put("a"), 0, None), call(put("b"), 0, None)];
            let prev = Asked::Write(Request::Put(pb::PutRequest {
                key: "k".into(),
                value: "c".into(),
                prev_kv: true,
                ..Default::default()
            }));
            let mut observed = call(prev, 8, Some((9, 4, Some((value, 2)))));
            if let Some((_, response)) = &mut observed.responded {
                response.numbers = vec![1];
            }
            let history = [&writes[..], &[observed, read(10, 11, 4, Some(("c", 3)))]].concat();
            assert_eq!(judge(&history), Verdict::Explained, "{value} was there before");
        }
    }

    #[test]
    fn a_stale_a_lost_a_torn_and_a_repeated_value_are_not_explained() {
        let stale = [wrote("a", 0, 5, 2), read(6, 7, 1, None)];
        assert_eq!(judge(&stale), Verdict::Unexplained { revision: 1 });
        let lost = [wrote("a", 0, 5, 2), read(6, 7, 2, None)];
        assert_eq!(judge(&lost), Verdict::Unexplained { revision: 2 });
        let invented = [call(put("a"), 0, None), read(5, 6, 2, Some(("c", 1)))];
        assert_eq!(judge(&invented), Verdict::Unexplained { revision: 2 });
        let twice = [call(put("a"), 0, None), read(5, 6, 3, Some(("a", 2)))];
        assert_eq!(judge(&twice), Verdict::Unexplained { revision: 3 });
        let too_late = [read(1, 2, 2, Some(("a", 1))), call(put("a"), 3, None)];
        assert_eq!(judge(&too_late), Verdict::Unexplained { revision: 2 });
    }

    #[test]
    fn two_writes_cannot_make_one_revision() {
        let both = [wrote("a", 0, 5, 2), wrote("b", 0, 5, 2)];
        assert_eq!(judge(&both), Verdict::Unexplained { revision: 2 });
    }
}
