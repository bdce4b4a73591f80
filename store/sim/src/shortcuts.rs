//! Counts direct reads and early commits, and plants their bugs by altering Raft messages. `core/replica/direct_read.rs` and
//! `core/replica/early_commit.rs` describe the fields.

use quorate_core::replica::Message;
use raft::eraftpb::MessageType;

use crate::env::Env;
use crate::options::Bug;

/// The message as the member sends it. `last_index` is the end of its log.
pub fn outgoing(env: &mut Env, message: Message, last_index: u64) -> Message {
    let mut message = message.into_raft();
    match message.get_msg_type() {
        MessageType::MsgReadIndexResp if message.entries.is_empty() => {
            env.count("syncs announced");
            if env.has(Bug::AnnounceUnsynced) {
                message.reject_hint = last_index;
            }
        }
        MessageType::MsgReadIndexResp => {
            if message.reject {
                env.count("responses to direct reads");
            }
            if message.reject_hint > 0 {
                env.count("reads that wait for an announced entry");
            }
            if env.has(Bug::IgnoreAnnounced) {
                message.reject_hint = 0;
            }
        }
        MessageType::MsgHeartbeat if message.log_term > 0 => env.count("announcements withdrawn"),
        _ => {}
    }
    Message::from_raft(message)
}
