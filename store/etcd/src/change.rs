//! Translates membership changes between etcd's entries and Quorate's.

use bytes::Bytes;
use prost::Message as _;
use quorate_core::command::etcd::{command_id, encode_id, request_id};
use quorate_core::membership::{Change, Proposed};

use crate::formats::{ConfChange, MemberJson};

/// `None` if etcd would panic on the change. Each member applies its own `--max-learners`, as in etcd.
pub fn decode(data: &Bytes, learners_max: u32) -> Option<Proposed> {
    let ConfChange { id: _, kind, member_id: id, context } = ConfChange::decode(data.clone()).ok()?;
    let member = || serde_json::from_slice::<MemberJson>(&context).ok().map(|json| MemberJson { id, ..json });
    let change = match kind {
        ConfChange::ADD if member()?.is_promote => Change::Promote(id),
        ConfChange::ADD => Change::AddVoter(member()?.into()),
        ConfChange::ADD_LEARNER => Change::AddLearner(member()?.into()),
        ConfChange::REMOVE => Change::Remove(id),
        ConfChange::UPDATE => Change::UpdatePeerUrls { id, peer_urls: member()?.peer_urls.unwrap_or_default() },
        _ => return None,
    };
    Some(Proposed { id: command_id(data), change, expected_index: None, learners_max })
}

/// `None` for a joint or guarded change, which etcd lacks.
pub fn encode(proposed: &Proposed) -> Option<Bytes> {
    let of = |id| MemberJson { id, ..MemberJson::default() };
    let (kind, member) = match &proposed.change {
        _ if proposed.expected_index.is_some() => return None,
        Change::AddVoter(member) => (ConfChange::ADD, MemberJson { is_learner: false, ..member.into() }),
        Change::AddLearner(member) => (ConfChange::ADD_LEARNER, MemberJson { is_learner: true, ..member.into() }),
        Change::Promote(id) => (ConfChange::ADD, MemberJson { is_promote: true, ..of(*id) }),
        Change::Remove(id) => (ConfChange::REMOVE, of(*id)),
        Change::UpdatePeerUrls { id, peer_urls } => {
            (ConfChange::UPDATE, MemberJson { peer_urls: Some(peer_urls.clone()), ..of(*id) })
        }
        Change::Joint(_) | Change::Leave => return None,
    };
    let context = serde_json::to_vec(&member).ok()?.into();
    let change = ConfChange { id: request_id(proposed.id), kind, member_id: member.id, context };
    Some([change.encode_to_vec(), encode_id(proposed.id)].concat().into())
}

#[cfg(test)]
mod tests {
    use quorate_core::command::CommandId;
    use quorate_core::membership::Member;

    use super::*;

    #[test]
    fn every_change_that_etcd_has_is_unchanged_by_its_encoding() {
        let member = Member { id: 5, peer_urls: vec!["http://a:1".to_owned()], ..Member::default() };
        let id = CommandId { member: 1, boot: 2, counter: 3 };
        let proposed = |change| Proposed { id, change, expected_index: None, learners_max: 2 };
        for change in [
            Change::AddVoter(member.clone()),
            Change::AddLearner(Member { learner: true, ..member.clone() }),
            Change::Promote(5),
            Change::Remove(5),
            Change::UpdatePeerUrls { id: 5, peer_urls: member.peer_urls },
        ] {
            assert_eq!(decode(&encode(&proposed(change.clone())).unwrap(), 2), Some(proposed(change)));
        }
        assert_eq!(encode(&proposed(Change::Leave)), None);
        assert_eq!(encode(&Proposed { expected_index: Some(1), ..proposed(Change::Remove(5)) }), None);
    }
}
