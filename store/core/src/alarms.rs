//! The active alarms. They are replicated, so that all members reject the same writes (`apply`).
//!
//! Rows of `meta`: `alarm` ∥ type ∥ member → nothing.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_api::etcdserverpb::{self as pb, alarm_request::AlarmAction};

use crate::backend::{Family, View};
use crate::log::MemberId;
use crate::mvcc::Error;
use crate::mvcc::rows::body;

const PREFIX: &[u8] = b"alarm";
const AFTER_PREFIX: &[u8] = b"alarn";

/// The raised alarms, by type and member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Alarms {
    /// (type, member)
    pub(crate) raised: BTreeSet<(i32, MemberId)>,
}

impl FromIterator<pb::AlarmMember> for Alarms {
    fn from_iter<I: IntoIterator<Item = pb::AlarmMember>>(raised: I) -> Alarms {
        Alarms { raised: raised.into_iter().map(|raised| (raised.alarm, raised.member_id)).collect() }
    }
}

impl Alarms {
    /// Reads the alarms from a view.
    ///
    /// # Errors
    /// A backend error or a malformed row.
    pub fn load(view: &dyn View) -> Result<Alarms, Error> {
        let mut raised = BTreeSet::new();
        let mut cursor = view.cursor(Family::Meta, PREFIX, Some(AFTER_PREFIX))?;
        while let Some(row) = cursor.next()? {
            body(Family::Meta, row.key, row.value, 0)?;
            let alarm =
                read_key(row.key).ok_or_else(|| Error::malformed(Family::Meta, row.key, "it is not an alarm"))?;
            raised.insert(alarm);
        }
        Ok(Alarms { raised })
    }

    pub fn is_empty(&self) -> bool {
        self.raised.is_empty()
    }

    /// Whether any member has raised this alarm.
    pub fn is_raised(&self, alarm: pb::AlarmType) -> bool {
        self.iter().any(|raised| raised.alarm == alarm as i32)
    }

    /// Whether the CORRUPT alarm of this member is raised.
    pub fn is_corrupt(&self, member: MemberId) -> bool {
        self.raised.contains(&(pb::AlarmType::Corrupt.into(), member))
    }

    /// Whether the NOSPACE alarm of this member is raised.
    pub fn lacks_space(&self, member: MemberId) -> bool {
        self.raised.contains(&(pb::AlarmType::Nospace.into(), member))
    }

    /// All alarms, ordered by type and then by member.
    pub fn iter(&self) -> impl Iterator<Item = pb::AlarmMember> + '_ {
        self.raised.iter().map(|&(alarm, member_id)| pb::AlarmMember { member_id, alarm })
    }
}

/// The request that raises or disarms a member's alarm.
pub fn request(alarm: pb::AlarmType, member_id: MemberId, raised: bool) -> pb::AlarmRequest {
    let action = if raised { AlarmAction::Activate } else { AlarmAction::Deactivate };
    pb::AlarmRequest { action: action.into(), member_id, alarm: alarm.into() }
}

pub(crate) fn row_key(alarm: i32, member: MemberId) -> Bytes {
    [PREFIX, &alarm.to_be_bytes(), &member.to_be_bytes()].concat().into()
}

fn read_key(key: &[u8]) -> Option<(i32, MemberId)> {
    let (alarm, member) = key.strip_prefix(PREFIX)?.split_first_chunk::<4>()?;
    Some((i32::from_be_bytes(*alarm), MemberId::from_be_bytes(member.try_into().ok()?)))
}
