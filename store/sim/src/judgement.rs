//! Feeds the command history to the lease and alarm checkers, and determines each member's expected response to a
//! command.

use std::borrow::Cow;

use quorate_api::etcdserverpb::{self as pb, alarm_request::AlarmAction};
use quorate_core::apply::Machine;
use quorate_core::command::{CommandId, Request};
use quorate_core::log::{Entry, Index, MemberId};
use quorate_core::memory::Memory;

use crate::checkers::alarms::AlarmJudge;
use crate::model::{Response, grows, writes};
use crate::world::{Executed, World, quota_cut_bytes};

impl World {
    /// The response that this member must give to a command, and the command's index. `None` if it is not in the history.
    pub(crate) fn expected(&mut self, member: MemberId, id: CommandId) -> Option<(Cow<'_, Response>, Index)> {
        let Executed { index, response, size } = self.executed.get(&id)?;
        let quota = self.quota_bytes.map(|quota| quota - quota_cut_bytes(member));
        Some((AlarmJudge::expected(response, *size, quota, &mut self.counts), *index))
    }

    pub(crate) fn judge_before(&mut self, entry: &Entry, request: &Request) {
        if self.model.is_corrupt() && writes(request) {
            return self.counts.add("alarms: writes refused under CORRUPT");
        }
        if let Request::Alarm(alarm) = request
            && alarm.alarm() == pb::AlarmType::Corrupt
        {
            self.corrupt_at = self.now;
            if self.model.restarts_leases(alarm) {
                self.model.leases.keys().for_each(|id| self.leases.granted(self.now, *id, entry.index));
            }
            return;
        }
        let judged = match request {
            Request::LeaseRevoke { id, expiry: Some(expiry) } => {
                if self.model.expires(*id, *expiry, entry.term) {
                    self.leases.expired(self.now, *id, expiry.grant_index, &mut self.counts)
                } else {
                    self.counts.add("leases: expiries of another grant or term without effect");
                    Ok(())
                }
            }
            Request::LeaseRevoke { id, expiry: None } => {
                if let Some(lease) = self.model.leases.get(id) {
                    self.leases.revoked(self.now, *id, lease.grant_index);
                }
                Ok(())
            }
            Request::Alarm(alarm) if alarm.action() == AlarmAction::Activate => self.alarms.raised(&mut self.counts),
            Request::Alarm(alarm) if alarm.action() == AlarmAction::Deactivate => {
                self.counts.add("alarms: disarmed");
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(why) = judged {
            self.violate(why);
        }
    }

    pub(crate) fn judge_after(&mut self, index: Index, request: &Request, response: &Response) {
        if let (Request::LeaseGrant(grant), None) = (request, &response.error) {
            self.leases.granted(self.now, grant.id, index);
        }
        if self.model.is_corrupt() {
            self.corrupt_at = self.now;
        } else if self.model.is_raised(pb::AlarmType::Nospace) && !matches!(request, Request::Alarm(_)) {
            self.counts.add(match (grows(request), &response.error) {
                (true, _) => "alarms: writes refused under NOSPACE",
                (false, _) => "alarms: what needs no space admitted under NOSPACE",
            });
        }
    }

    /// Checks a member's result for an applied command, even if the client is connected to another member.
    pub fn outcome(&mut self, member: MemberId, id: CommandId, response: &Response) {
        if self.is_unmodeled {
            return;
        }
        self.counts.add("answers of all members compared");
        let why = match self.expected(member, id) {
            Some((expected, _)) if *expected == *response => return,
            Some((expected, index)) => {
                format!("member {member} at {index} answers {id:?} with {response:?}, the history says {expected:?}")
            }
            None => format!("member {member} answers {id:?}, which is not in the history"),
        };
        self.violate(why);
    }

    /// The leader of `term` responds to a lease request that was sent at `asked`.
    pub(crate) fn lease_responded(&mut self, asked: u64, term: u64) {
        if let Err(why) = self.leases.responded(asked, term, &mut self.counts) {
            self.violate(why);
        }
    }

    /// The leader of `term` renews a lease for a request sent at `asked`, before it has applied everything that was
    /// committed then.
    pub(crate) fn lease_renewed_early(&mut self, (asked, term): (u64, u64), id: i64, grant_index: u64) {
        if let Err(why) = self.leases.renewed_early((asked, term), id, grant_index, &mut self.counts) {
            self.violate(why);
        }
    }

    /// Checks the response to a lease request sent at `asked`. Its numbers are the milliseconds left or -1, the TTL,
    /// the index of the grant, and a fourth one for an early renewal.
    pub fn lease_response_received(&mut self, asked: u64, id: i64, response: &Response) {
        let [left_ms, ttl_s, granted, ref early @ ..] = response.numbers[..] else { return };
        let lease = self.model.leases.get(&id).copied();
        // For an early renewal, the lease's existence was checked when the response was sent.
        if early.is_empty()
            && let Err(why) = self.leases.existence(asked, id, lease.as_ref(), left_ms >= 0, &mut self.counts)
        {
            return self.violate(why);
        }
        let Ok(left_ms) = u64::try_from(left_ms) else { return };
        let whole_ms = u64::try_from(ttl_s).unwrap_or(0) * 1_000;
        let same = lease.filter(|lease| lease.grant_index == granted.cast_unsigned());
        self.counts.add("leases: times compared");
        if same.is_some_and(|lease| lease.ttl_seconds != ttl_s) || left_ms > whole_ms + 1_000 {
            let shown = format!("{left_ms} ms of {ttl_s} s");
            return self.violate(format!("lease {id} was said to have {shown} left, it was granted as {lease:?}"));
        }
        self.leases.promise(asked, id, granted.cast_unsigned(), left_ms * 1_000);
    }

    /// Checks that all overdue leases have expired. There have been no faults since `calm`.
    pub fn check_late(&mut self, calm: u64) {
        if let Err(why) = self.leases.check_late(self.now, calm, &self.model.leases, &mut self.counts) {
            self.violate(why);
        }
    }

    /// Compares a member's leases, their keys, its alarms and its size with the history, if the member has applied all
    /// of it.
    pub fn compare_state(&mut self, member: MemberId, machine: &Machine, rows: &Memory) {
        if machine.applied().index != self.last() || self.is_unmodeled {
            return;
        }
        self.counts.add("leases, alarms and sizes compared");
        let leases = machine.leases().iter().map(|(id, lease)| (*id, lease.ttl_seconds, lease.grant_index));
        let expected = self.model.leases.iter().map(|(id, lease)| (*id, lease.ttl_seconds, lease.grant_index));
        if !leases.eq(expected) {
            let (found, expected) = (machine.leases(), &self.model.leases);
            let text = format!("member {member} has leases {found:?}, the history says {expected:?}");
            return self.violate(text);
        }
        for id in machine.leases().keys() {
            let found = quorate_core::apply::attached_keys(rows, *id);
            let expected = self.model.attached(*id);
            if !found.as_ref().is_ok_and(|found| *found == expected) {
                return self.violate(format!("member {member}: lease {id} holds {found:?}, not {expected:?}"));
            }
        }
        let alarms = machine.alarms().iter().map(|alarm| (alarm.alarm, alarm.member_id));
        if !alarms.eq(self.model.alarms.iter().copied()) {
            return self.violate(format!("member {member} has alarms {:?}", machine.alarms()));
        }
        let (found, expected) = (machine.size_in_use_bytes(), self.model.size_in_use_bytes());
        if found != expected {
            self.violate(format!("member {member} has {found} bytes in use, the history says {expected}"));
        }
    }
}
