//! Translates Raft messages between etcd and raft-rs. Both libraries panic on a message that a correct peer never sends, and they give some
//! field numbers different meanings. So each field is copied by name, and both directions are validated.

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{self, ConfChangeType, EntryType, MessageType};

use crate::formats::{ConfChange, ConfState, Entry, RaftSnapshot, SnapshotMetadata};

/// `raftpb.Message`, without the fields that only a member's own storage threads use.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(uint64, tag = "3")]
    pub from: u64,
    #[prost(uint64, tag = "4")]
    pub term: u64,
    #[prost(uint64, tag = "5")]
    pub log_term: u64,
    #[prost(uint64, tag = "6")]
    pub index: u64,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = "8")]
    pub commit: u64,
    /// etcd 3.5 sends an empty one in every message.
    #[prost(message, optional, tag = "9")]
    pub snapshot: Option<RaftSnapshot>,
    #[prost(bool, tag = "10")]
    pub reject: bool,
    #[prost(uint64, tag = "11")]
    pub reject_hint: u64,
    #[prost(bytes = "bytes", tag = "12")]
    pub context: Bytes,
}

/// The types that members send to each other. They have the same numbers in both libraries.
const KINDS: [MessageType; 14] = [
    MessageType::MsgPropose,
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTransferLeader,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

/// Why a message must not reach the other library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("members do not send each other Raft messages of type {0}")]
    Kind(i32),
    #[error("etcd does not support entries of type {0}")]
    EntryKind(i32),
    #[error("etcd does not support {0}")]
    Unsupported(&'static str),
    #[error("the Raft message of type {kind} has {defect}")]
    Invalid { kind: i32, defect: &'static str },
}

const UNKNOWN_CHANGE: Error = Error::Unsupported("this membership change");

impl Message {
    /// Whether a follower passes this type on to the leader. `from` then need not be the sender.
    pub(crate) fn is_forwarded(&self) -> bool {
        [MessageType::MsgPropose, MessageType::MsgReadIndex, MessageType::MsgTransferLeader]
            .into_iter()
            .any(|kind| self.is(kind))
    }

    pub(crate) fn is(&self, kind: MessageType) -> bool {
        self.kind == kind as i32
    }

    /// The message for raft-rs.
    ///
    /// # Errors
    /// A correct etcd does not send this message.
    pub fn into_raft(self) -> Result<eraftpb::Message, Error> {
        let msg_type = self.validate()?;
        let Message {
            kind: _,
            to,
            from,
            term,
            log_term,
            index,
            entries,
            commit,
            snapshot,
            reject,
            reject_hint,
            context,
        } = self;
        Ok(eraftpb::Message {
            msg_type,
            to,
            from,
            term,
            log_term,
            index,
            entries: entries.into_iter().map(raft_entry).collect::<Result<_, _>>()?,
            commit,
            snapshot: snapshot.filter(|_| msg_type == MessageType::MsgSnapshot).map(raft_snapshot).into(),
            reject,
            reject_hint,
            context,
            ..Default::default()
        })
    }

    /// The message for etcd. It lacks the commit term and the priority, which are only hints.
    ///
    /// # Errors
    /// etcd would misread the message, or panic.
    pub fn from_raft(message: eraftpb::Message) -> Result<Message, Error> {
        if message.request_snapshot != 0 {
            return Err(Error::Unsupported("requests for a snapshot"));
        }
        let eraftpb::Message { msg_type, to, from, term, log_term, index, commit, reject, reject_hint, .. } = message;
        let translated = Message {
            kind: msg_type as i32,
            to,
            from,
            term,
            log_term,
            index,
            entries: message.entries.into_iter().map(etcd_entry).collect::<Result<_, _>>()?,
            commit,
            snapshot: message.snapshot.into_option().map(etcd_snapshot).transpose()?,
            reject,
            reject_hint,
            context: message.context,
        };
        translated.validate().map(|_| translated)
    }

    fn validate(&self) -> Result<MessageType, Error> {
        let kind = KINDS.into_iter().find(|kind| self.is(*kind)).ok_or(Error::Kind(self.kind))?;
        let is_request = matches!(kind, MessageType::MsgPropose | MessageType::MsgReadIndex);
        let defect = match kind {
            _ if self.from == 0 || self.to == 0 => "no sender or no receiver",
            // A follower panics if it has to forward a request with a term. Without a term, a message counts as local.
            _ if is_request && self.term != 0 => "a term",
            // A member that has never had a leader rejects a pre-vote in term 0.
            _ if !is_request && self.term == 0 && !self.reject => "no term",
            MessageType::MsgPropose if self.entries.is_empty() => "no entries",
            MessageType::MsgReadIndex | MessageType::MsgReadIndexResp if self.entries.len() != 1 => "no single context",
            MessageType::MsgAppend if !self.continues_log() => "entries that are out of order",
            MessageType::MsgSnapshot if !self.has_snapshot() => "no index or no voters",
            _ => return Ok(kind),
        };
        Err(Error::Invalid { kind: self.kind, defect })
    }

    fn continues_log(&self) -> bool {
        let next = |(term, index): (u64, u64), entry: &Entry| {
            (index.checked_add(1) == Some(entry.index) && (term..=self.term).contains(&entry.term))
                .then_some((entry.term, entry.index))
        };
        self.entries.iter().try_fold((self.log_term, self.index), next).is_some()
    }

    fn has_snapshot(&self) -> bool {
        self.snapshot.iter().flat_map(|snapshot| &snapshot.metadata).any(|metadata| {
            metadata.index > 0 && metadata.conf_state.as_ref().is_some_and(|state| !state.voters.is_empty())
        })
    }
}

/// A raft-rs leader drops a proposed membership change with one of etcd's type numbers. So etcd's bytes become the context of an equivalent
/// change of raft-rs, which has the same fields. A change of peer URLs names no member, and so has no effect on Raft.
///
/// # Errors
/// etcd would panic on this entry.
pub fn raft_entry(Entry { kind, term, index, data }: Entry) -> Result<eraftpb::Entry, Error> {
    let (entry_type, data) = match kind {
        Entry::NORMAL => (EntryType::EntryNormal, data),
        Entry::CONF_CHANGE => (EntryType::EntryConfChange, wrap_change(data)?),
        kind => return Err(Error::EntryKind(kind)),
    };
    Ok(eraftpb::Entry { entry_type, term, index, data, ..Default::default() })
}

/// The reverse of [`raft_entry`]. It restores etcd's bytes.
///
/// # Errors
/// `raft_entry` did not make this entry, and etcd would misread it.
pub fn etcd_entry(entry: eraftpb::Entry) -> Result<Entry, Error> {
    let eraftpb::Entry { entry_type, term, index, data, context, .. } = entry;
    match entry_type {
        _ if !context.is_empty() => Err(Error::Unsupported("a context in an entry")),
        EntryType::EntryNormal => Ok(Entry { kind: Entry::NORMAL, term, index, data }),
        EntryType::EntryConfChange => {
            let original = ConfChange::decode(data.clone()).map_err(|_| UNKNOWN_CHANGE)?.context;
            let is_wrapped = wrap_change(original.clone())? == data;
            is_wrapped.then_some(Entry { kind: Entry::CONF_CHANGE, term, index, data: original }).ok_or(UNKNOWN_CHANGE)
        }
        EntryType::EntryConfChangeV2 => Err(Error::EntryKind(entry_type as i32)),
    }
}

fn wrap_change(original: Bytes) -> Result<Bytes, Error> {
    let ConfChange { kind, member_id, .. } = ConfChange::decode(original.clone()).map_err(|_| UNKNOWN_CHANGE)?;
    let (kind, member_id) = match kind {
        _ if original.is_empty() => return Err(UNKNOWN_CHANGE),
        ConfChange::ADD => (ConfChangeType::AddNode, member_id),
        ConfChange::REMOVE => (ConfChangeType::RemoveNode, member_id),
        ConfChange::UPDATE => (ConfChangeType::AddNode, 0),
        ConfChange::ADD_LEARNER => (ConfChangeType::AddLearnerNode, member_id),
        _ => return Err(UNKNOWN_CHANGE),
    };
    Ok(ConfChange { kind: kind as i32, member_id, context: original }.encode_to_vec().into())
}

fn raft_snapshot(RaftSnapshot { data, metadata }: RaftSnapshot) -> eraftpb::Snapshot {
    let SnapshotMetadata { conf_state, index, term } = metadata.unwrap_or_default();
    let ConfState { voters, learners } = conf_state.unwrap_or_default();
    let conf_state = Some(eraftpb::ConfState { voters, learners, ..Default::default() }).into();
    let metadata = Some(eraftpb::SnapshotMetadata { conf_state, index, term, ..Default::default() }).into();
    eraftpb::Snapshot { data, metadata, ..Default::default() }
}

fn etcd_snapshot(mut snapshot: eraftpb::Snapshot) -> Result<RaftSnapshot, Error> {
    let eraftpb::SnapshotMetadata { conf_state, index, term, .. } = snapshot.take_metadata();
    let eraftpb::ConfState { voters, learners, voters_outgoing, .. } = conf_state.unwrap_or_default();
    if !voters_outgoing.is_empty() {
        return Err(Error::Unsupported("joint configurations"));
    }
    let metadata = Some(SnapshotMetadata { conf_state: Some(ConfState { voters, learners }), index, term });
    Ok(RaftSnapshot { data: snapshot.data, metadata })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(kind: i32) -> Bytes {
        // Field 1 is the ID of the request.
        [vec![8, 1], ConfChange { kind, member_id: 5, context: "{}".into() }.encode_to_vec()].concat().into()
    }

    fn append() -> Message {
        let entry = |index, kind| Entry { kind, term: 7, index, data: change(ConfChange::ADD_LEARNER) };
        let entries = vec![entry(42, Entry::NORMAL), entry(43, Entry::CONF_CHANGE)];
        Message { kind: 3, to: 2, from: 1, term: 7, log_term: 6, index: 41, entries, commit: 40, ..Default::default() }
    }

    fn snapshot() -> Message {
        let conf_state = Some(ConfState { voters: vec![1], learners: vec![2] });
        let metadata = Some(SnapshotMetadata { conf_state, index: 9, term: 3 });
        Message {
            kind: 7,
            entries: Vec::new(),
            snapshot: Some(RaftSnapshot { data: "{}".into(), metadata }),
            ..append()
        }
    }

    #[test]
    fn a_message_is_unchanged_by_both_translations() {
        let rejection = Message { kind: 4, reject: true, reject_hint: 5, context: "c".into(), ..append() };
        for message in [append(), snapshot(), rejection] {
            assert_eq!(Message::from_raft(message.clone().into_raft().unwrap()), Ok(message));
        }
    }

    #[test]
    fn a_membership_change_gets_the_type_numbers_of_raft_rs_and_keeps_its_bytes() {
        for (kind, expected) in [(0, (0, 5)), (1, (1, 5)), (2, (0, 0)), (3, (2, 5))] {
            let entry = Entry { kind: Entry::CONF_CHANGE, data: change(kind), ..Default::default() };
            let translated = raft_entry(entry.clone()).unwrap();
            let wrapper = ConfChange::decode(translated.data.clone()).unwrap();
            assert_eq!(((wrapper.kind, wrapper.member_id), etcd_entry(translated)), (expected, Ok(entry)));
        }
    }

    #[test]
    fn the_vote_of_etcd_is_not_read_as_a_request_for_a_snapshot() {
        let with_vote = [append().encode_to_vec(), vec![13 << 3, 5]].concat();
        assert_eq!(Message::decode(&with_vote[..]).unwrap().into_raft().unwrap().request_snapshot, 0);
    }

    #[test]
    fn a_message_on_which_raft_would_panic_is_rejected() {
        let request = |kind, term| Message { kind, term, entries: Vec::new(), ..append() };
        for (message, reason) in [
            (Message { kind: 0, ..append() }, "of type 0"),
            (Message { kind: 19, ..append() }, "of type 19"),
            (Message { from: 0, ..append() }, "no sender"),
            (Message { term: 0, ..append() }, "no term"),
            (Message { index: 40, ..append() }, "out of order"),
            (Message { index: u64::MAX, ..append() }, "out of order"),
            (Message { term: 6, ..append() }, "out of order"),
            (Message { snapshot: Some(Default::default()), ..snapshot() }, "no index"),
            (request(2, 0), "no entries"),
            (request(2, 7), "a term"),
            (request(15, 0), "no single context"),
        ] {
            let error = message.into_raft().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn what_only_raft_rs_has_is_not_sent() {
        type Change = fn(&mut eraftpb::Message);
        let changes: [(Message, Change, &str); 5] = [
            (append(), |message| message.entries[1].data = change(0), "this membership change"),
            (append(), |message| message.request_snapshot = 1, "requests for a snapshot"),
            (append(), |message| message.entries[0].context = "c".into(), "a context"),
            (append(), |message| message.entries[0].entry_type = EntryType::EntryConfChangeV2, "of type 2"),
            (
                snapshot(),
                |message| message.mut_snapshot().mut_metadata().mut_conf_state().voters_outgoing.push(3),
                "joint",
            ),
        ];
        for (message, change, reason) in changes {
            let mut message = message.into_raft().unwrap();
            change(&mut message);
            let error = Message::from_raft(message).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
