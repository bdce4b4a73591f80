//! Translates Raft messages between etcd and raft-rs. Both libraries panic on a message that a correct peer never sends, and they give some
//! field numbers different meanings. So each field is copied by name, and both directions are validated.

use bytes::Bytes;
use quorate_core::log::{self, EntryKind};
use quorate_core::membership::Proposed;
use quorate_core::replica;
use raft::eraftpb::{self, MessageType};

use crate::change;
use crate::formats::{ConfState, Entry, RaftSnapshot, SnapshotMetadata};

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
    pub fn into_raft(self, learners_max: u32) -> Result<replica::Message, Error> {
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
        let raft_entry = |entry| log_entry(entry, learners_max).map(|entry| replica::raft_entry(&entry));
        Ok(replica::Message::from_raft(eraftpb::Message {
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
        }))
    }

    /// The message for etcd. It lacks the commit term and the priority, which are only hints.
    ///
    /// # Errors
    /// etcd would misread the message, or panic.
    pub fn from_raft(message: replica::Message) -> Result<Message, Error> {
        let message = message.into_raft();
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
            entries: message.entries.into_iter().map(replica::log_entry).map(etcd_entry).collect::<Result<_, _>>()?,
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

/// The entry as Quorate stores it. A membership change gets Quorate's encoding, and keeps etcd's bytes.
///
/// # Errors
/// etcd would panic on this entry.
pub fn log_entry(Entry { kind, term, index, data }: Entry, learners_max: u32) -> Result<log::Entry, Error> {
    match kind {
        Entry::NORMAL => Ok(log::Entry { index, term, kind: EntryKind::Normal, data }),
        Entry::CONF_CHANGE => {
            let proposed = change::decode(&data, learners_max).ok_or(UNKNOWN_CHANGE)?;
            Ok(log::Entry {
                index,
                term,
                kind: EntryKind::Membership,
                data: replica::etcd_change_data(&proposed, data),
            })
        }
        kind => Err(Error::EntryKind(kind)),
    }
}

/// The reverse of [`log_entry`].
///
/// # Errors
/// etcd lacks this membership change.
pub fn etcd_entry(log::Entry { index, term, kind, data }: log::Entry) -> Result<Entry, Error> {
    if kind == EntryKind::Normal {
        return Ok(Entry { kind: Entry::NORMAL, term, index, data });
    }
    // A change that this member has appended itself.
    let encode = || change::encode(&Proposed::decode(replica::change_payload(&data).ok()?).ok()?);
    let data = replica::etcd_change(&data).or_else(encode).ok_or(UNKNOWN_CHANGE)?;
    Ok(Entry { kind: Entry::CONF_CHANGE, term, index, data })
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
    use prost::Message as _;

    use super::*;
    use crate::formats::ConfChange;

    fn change(kind: i32) -> Bytes {
        ConfChange { id: 1, kind, member_id: 5, context: "{ }".into() }.encode_to_vec().into()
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
            assert_eq!(Message::from_raft(message.clone().into_raft(1).unwrap()), Ok(message));
        }
    }

    #[test]
    fn the_vote_of_etcd_is_not_read_as_a_request_for_a_snapshot() {
        let with_vote = [append().encode_to_vec(), vec![13 << 3, 5]].concat();
        assert_eq!(Message::decode(&with_vote[..]).unwrap().into_raft(1).unwrap().into_raft().request_snapshot, 0);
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
            let error = message.into_raft(1).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn what_only_raft_rs_has_is_not_sent() {
        type Change = fn(&mut eraftpb::Message);
        let changes: [(Message, Change, &str); 3] = [
            (append(), |message| message.entries[1].data = Bytes::new(), "this membership change"),
            (append(), |message| message.request_snapshot = 1, "requests for a snapshot"),
            (
                snapshot(),
                |message| message.mut_snapshot().mut_metadata().mut_conf_state().voters_outgoing.push(3),
                "joint",
            ),
        ];
        for (message, change, reason) in changes {
            let mut message = message.into_raft(1).unwrap().into_raft();
            change(&mut message);
            let error = Message::from_raft(replica::Message::from_raft(message)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
