//! Raises, disarms and lists alarms.

use bytes::Bytes;
use quorate_api::etcdserverpb::{self as pb, alarm_request::AlarmAction};

use super::{Response, Turn};
use crate::alarms::row_key;
use crate::backend::Family;
use crate::mvcc::rows::FORMAT;
use crate::{feature, standby};

impl Turn<'_> {
    pub(super) fn alarm(&mut self, request: &pb::AlarmRequest) -> Response {
        let pb::AlarmRequest { action, member_id, alarm } = *request;
        let none = pb::AlarmType::None as i32;
        let alarms = match AlarmAction::try_from(action) {
            Ok(AlarmAction::Get) => {
                self.machine.alarms.iter().filter(|raised| alarm == none || raised.alarm == alarm).collect()
            }
            Ok(AlarmAction::Activate) if alarm != none => {
                if self.machine.alarms.raised.insert((alarm, member_id)) {
                    self.rows.put(Family::Meta, row_key(alarm, member_id), Bytes::from_static(&[FORMAT]));
                    self.alarms_changed = true;
                }
                vec![pb::AlarmMember { member_id, alarm }]
            }
            // An error for a pinned alarm would keep `etcdctl alarm disarm` from disarming the others.
            Ok(AlarmAction::Deactivate)
                if !self.machine.is_pinned(alarm, member_id) && self.disarm(alarm, member_id) =>
            {
                vec![pb::AlarmMember { member_id, alarm }]
            }
            // etcd returns an empty list for activating NONE, for disarming an inactive alarm, and for an unknown
            // action.
            Ok(AlarmAction::Activate | AlarmAction::Deactivate) | Err(_) => Vec::new(),
        };
        Response::Alarm(pb::AlarmResponse { header: self.header(), alarms })
    }

    /// Disarms the alarm of a standby's fence, even if it is pinned.
    pub(super) fn lift_fence(&mut self, id: u64) {
        self.disarm(pb::AlarmType::Corrupt.into(), id);
    }

    /// Returns whether the alarm was raised.
    fn disarm(&mut self, alarm: i32, member_id: u64) -> bool {
        if !self.machine.alarms.raised.remove(&(alarm, member_id)) {
            return false;
        }
        self.rows.delete(Family::Meta, row_key(alarm, member_id));
        if standby::is_fence_id(member_id) && self.machine.feature_level() >= feature::STANDBY {
            // No lease could be renewed while a standby had fenced this cluster.
            self.restart_leases();
        }
        self.alarms_changed = true;
        true
    }
}
