//! Checks NOSPACE: a member raises the alarm once when a write exceeds its quota, and no client gets that error without
//! cause.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::counts::Counts;
use crate::model::Response;

/// Minimum interval between two proposals of an alarm, allowing for clock skew.
const AGAIN_MICROS_MIN: u64 = 4_500_000;

/// Checker for the NOSPACE alarm.
#[derive(Default)]
pub struct AlarmJudge {
    /// By (member, boot): when it last proposed the alarm.
    proposed: BTreeMap<(u64, u64), u64>,
    /// The violation, if an alarm was proposed again too soon.
    repeated: Option<String>,
}

/// The database size before a command, and the command's estimated cost.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    pub before_bytes: u64,
    pub cost_bytes: u64,
}

impl AlarmJudge {
    /// A member proposes the alarm.
    pub fn proposed(&mut self, now: u64, member: u64, boot: u64) {
        let before = self.proposed.insert((member, boot), now);
        if let Some(before) = before.filter(|before| now < before + AGAIN_MICROS_MIN) {
            let millis = (now - before) / 1_000;
            self.repeated.get_or_insert(format!("member {member} raises NOSPACE again after {millis} ms"));
        }
    }

    /// The alarm of a member takes effect.
    ///
    /// # Errors
    /// It was proposed too soon after another.
    pub fn raised(&mut self, counts: &mut Counts) -> Result<(), String> {
        counts.add("alarms: raised");
        self.repeated.take().map_or(Ok(()), Err)
    }

    /// The response that a member with this quota must give: the one in the history, or NoSpace if the write exceeds
    /// this member's quota. The write is applied in both cases.
    pub fn expected<'a>(
        expected: &'a Response,
        size: Size,
        quota_bytes: Option<u64>,
        counts: &mut Counts,
    ) -> Cow<'a, Response> {
        let Some(quota) = quota_bytes else { return Cow::Borrowed(expected) };
        let over = size.cost_bytes > 0 && size.before_bytes + size.cost_bytes >= quota;
        counts.add("alarms: answers under a quota checked");
        if over && expected.error.is_none() {
            counts.add("alarms: writes over the quota applied and answered with NoSpace");
            return Cow::Owned(Response::of_error(quorate_api::Error::NoSpace));
        }
        Cow::Borrowed(expected)
    }
}
