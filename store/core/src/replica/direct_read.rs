//! The messages of a follower's linearizable read in one round trip. Design: `docs/design/round-trips.md`.
//!
//! ReadIndex needs the leader's commit index, and proof that a quorum was still in the leader's term after the read arrived. In a *direct*
//! read, the follower collects that proof itself, so the leader responds without a heartbeat round.
//!
//! | Message | Fields, which raft does not use in it |
//! |---|---|
//! | `MsgReadIndex` | `term` is the follower's; it is 0 from a member that knows nothing of `early_commit.rs`. In a direct read, `context` lists the voters |
//! | `MsgReadIndexResp` | `reject` says that it confirms only its sender's term. `index` is 0 unless that leads. `reject_hint` is an announced index |

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::{Replica, Role};
use crate::log::{Index, MemberId};

/// A response that raft would misunderstand. It is from the current term.
#[derive(Debug)]
pub(crate) struct ReadResponse {
    pub context: Bytes,
    pub from: MemberId,
    /// The leader's commit index; `None` from another voter.
    pub index: Option<Index>,
    /// The read must also wait for this entry, which may not be committed yet.
    pub announced: Index,
    /// The leader has confirmed its term with a quorum.
    pub has_quorum: bool,
}

impl Replica {
    /// Enables direct reads, early commits and unacknowledged commit indexes, which all members must support.
    pub(crate) fn allow_shortcuts(&mut self, is_allowed: bool) {
        self.has_shortcuts = is_allowed;
    }

    /// Like `read_index`, but directly if enough voters are available. Returns how many voters besides the leader must confirm the term,
    /// unless the leader's response has a quorum.
    pub(crate) fn start_read(&mut self, context: Vec<u8>, is_available: impl Fn(MemberId) -> bool) -> usize {
        let (this, leader) = (self.id(), self.leader());
        if !self.has_shortcuts || self.role() != Role::Follower {
            self.read_index(context);
            return 0;
        }
        let voters = self.conf_state().voters;
        let needed = raft::majority(voters.len()).saturating_sub(1 + usize::from(voters.contains(&this)));
        let is_asked = |id: &MemberId| needed > 0 && ![this, leader].contains(id) && is_available(*id);
        let mut others: Vec<MemberId> = voters.iter().copied().filter(is_asked).collect();
        let is_direct = others.len() >= needed && !self.is_recovering_log();
        others.retain(|_| is_direct);
        let request = Message {
            msg_type: MessageType::MsgReadIndex,
            from: this,
            term: self.term(),
            context: if is_direct { encode(&voters) } else { Bytes::new() },
            entries: vec![Entry { data: context.into(), ..Entry::default() }].into(),
            ..Message::default()
        };
        self.node.raft.msgs.extend([leader].into_iter().chain(others).map(|to| Message { to, ..request.clone() }));
        needed
    }

    pub(crate) fn take_read_responses(&mut self) -> Vec<ReadResponse> {
        std::mem::take(&mut self.read_responses)
    }

    /// The voters, if this member leads, knows the commit index, and has no membership change under way.
    pub(super) fn settled_voters(&self) -> Option<Vec<MemberId>> {
        let is_settled = self.leads_with_commit() && !self.node.raft.has_pending_conf();
        is_settled.then(|| self.conf_state()).filter(|conf| conf.outgoing.is_empty()).map(|conf| conf.voters)
    }

    /// Returns whether raft may see a message.
    pub(super) fn filter_for_direct_read(&mut self, message: &mut Message) -> bool {
        let is_current = message.term == self.term() && message.entries.len() == 1;
        match message.get_msg_type() {
            // Its sender would not wait for an announced entry. It repeats the request.
            MessageType::MsgReadIndex if message.term == 0 => self.announced(self.term()) <= self.commit(),
            MessageType::MsgReadIndex => is_current && (message.context.is_empty() || !self.respond_directly(message)),
            MessageType::MsgReadIndexResp if message.reject || message.reject_hint > 0 => {
                if let Some(entry) = message.entries.pop().filter(|_| is_current) {
                    self.node.raft.raft_log.maybe_commit(message.index, message.term);
                    self.read_responses.push(ReadResponse {
                        context: entry.data,
                        from: message.from,
                        index: Some(message.index).filter(|index| *index > 0),
                        announced: message.reject_hint,
                        has_quorum: !message.reject,
                    });
                }
                false
            }
            _ => true,
        }
    }

    /// Returns false if this leader must confirm its term itself, because the follower may count other voters.
    fn respond_directly(&mut self, request: &mut Message) -> bool {
        let leads = self.role() == Role::Leader;
        if leads && self.settled_voters().is_none_or(|voters| encode(&voters) != request.context) {
            return false;
        }
        let response = Message {
            msg_type: MessageType::MsgReadIndexResp,
            from: self.id(),
            to: request.from,
            term: self.term(),
            index: if leads { self.commit() } else { 0 },
            reject: true,
            entries: request.take_entries(),
            ..Message::default()
        };
        self.node.raft.msgs.push(response);
        true
    }
}

fn encode(voters: &[MemberId]) -> Bytes {
    voters.iter().flat_map(|id| id.to_be_bytes()).collect()
}
