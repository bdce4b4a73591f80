//! Tests members whose log lacks acknowledged entries, and members whose leader lacks committed entries
//! (`replica/loss.rs`).

use super::*;

/// An append of leader 1 with entries of these terms, after the entry `behind` (index, term).
fn append(term: Term, behind: (Index, Term), terms: &[Term]) -> raft::eraftpb::Message {
    let mut append = message(MessageType::MsgAppend, 1, term);
    (append.index, append.log_term, append.commit) = (behind.0, behind.1, 2);
    let entry = |(index, term): (Index, &Term)| raft::eraftpb::Entry { index, term: *term, ..Default::default() };
    append.set_entries((behind.0 + 1..).zip(terms).map(entry).collect::<Vec<_>>().into());
    append
}

fn heartbeat(term: Term, commit: Index) -> raft::eraftpb::Message {
    let mut heartbeat = message(MessageType::MsgHeartbeat, 1, term);
    heartbeat.commit = commit;
    heartbeat
}

#[test]
fn a_member_restored_from_an_old_copy_commits_no_stale_entry_and_detects_the_loss() {
    // Entry 3 has term 1. Before the old copy was restored, the member had replaced it by one of term 2 and acknowledged that.
    let mut replica = start(2);
    step(&mut replica, append(1, (2, 1), &[1]));
    drain(&mut replica);
    step(&mut replica, heartbeat(2, 3));
    assert_eq!((replica.last_index(), replica.commit()), (3, 2));
    let result = replica.step(Message::from_raft(append(2, (3, 2), &[2])));
    assert_eq!(result, Err(Loss::Own { leader: 1, acknowledged: 3, last: 2 }));
}

#[test]
fn a_member_does_not_acknowledge_entries_that_conflict_with_committed_ones_its_leader_lost() {
    let mut replica = start(2);
    // Entries 1 and 2 are committed, and have term 1. A duplicate append is harmless.
    step(&mut replica, append(2, (1, 1), &[1, 2]));
    assert_eq!(sent(&mut replica).last().map(|response| (response.index, response.reject)), Some((2, false)));
    let result = replica.step(Message::from_raft(append(2, (1, 1), &[2, 2])));
    assert_eq!(result, Err(Loss::Others { leader: 1, index: 2, term: 1, committed: 2 }));
    assert!(result.unwrap_err().to_string().contains("start it with --force-new-cluster"));
}

#[test]
fn entries_up_to_the_commit_hint_are_not_replaced() {
    for (hint, expected) in [(2, Ok(())), (3, Err(Loss::Others { leader: 1, index: 3, term: 1, committed: 3 }))] {
        let mut replica = start(2);
        step(&mut replica, append(1, (2, 1), &[1]));
        drain(&mut replica);
        replica.set_hinted_commit(hint);
        step(&mut replica, heartbeat(2, 0));
        assert_eq!(replica.step(Message::from_raft(append(2, (2, 1), &[2]))), expected);
    }
}

#[test]
fn a_heartbeat_commits_entries_that_precede_an_entry_of_the_leaders_term() {
    let mut replica = start(2);
    step(&mut replica, append(1, (2, 1), &[1]));
    step(&mut replica, append(2, (3, 1), &[2]));
    drain(&mut replica);
    step(&mut replica, heartbeat(2, 3));
    assert_eq!(replica.commit(), 3);
    // An append that arrives late.
    step(&mut replica, append(2, (2, 1), &[1]));
    step(&mut replica, heartbeat(2, 4));
    assert_eq!(replica.commit(), 4);
}

/// A log with entries of these terms.
struct Terms(Vec<Term>);

impl LogReader for Terms {
    fn entries(&self, low: Index, high: Index, bytes_max: u64) -> Result<Vec<Entry>, LogReadError> {
        NoReader.entries(low, high, bytes_max)
    }

    fn term(&self, index: Index) -> Result<Term, LogReadError> {
        Ok(position(&self.0, usize::try_from(index).unwrap()).1)
    }
}

/// Index and term of the entry at this position of a log; position 0 is before the first entry.
fn position(terms: &[Term], index: usize) -> (Index, Term) {
    (index as u64, index.checked_sub(1).map_or(0, |before| terms[before]))
}

/// Member 2 has committed entries up to `last`, and its log begins after `truncated`.
fn follower(truncated: (Index, Term), last: (Index, Term), reader: impl LogReader + 'static) -> Replica {
    let start = Start {
        id: 2,
        hard_state: HardState { term: last.1, vote: 0, commit: last.0 },
        conf_state: ConfState { voters: vec![1, 2], ..Default::default() },
        applied: last.0,
        truncated,
        last_index: last.0,
        memory_bytes_max: 0,
        seed: 7,
        timing: Timing { election_ticks: 10, pre_vote: true },
        window: Window::default(),
    };
    Replica::new(start, Box::new(reader))
}

/// Member 2 with committed entries of these terms, of which the first `entries` are truncated.
fn cut(terms: &[Term], entries: usize) -> Replica {
    follower(position(terms, entries), position(terms, terms.len()), Terms(terms.to_vec()))
}

/// The term of the leader that follows all of `histories`.
const LATER: Term = 4;

/// All logs of four entries with non-decreasing terms below `LATER`.
fn histories() -> Vec<Vec<Term>> {
    let mut histories: Vec<Vec<Term>> = vec![Vec::new()];
    for _ in 0..4 {
        let mut longer = Vec::new();
        for history in histories {
            let last = history.last().copied().unwrap_or(1);
            longer.extend((last..LATER).map(|term| [history.as_slice(), &[term]].concat()));
        }
        histories = longer;
    }
    histories
}

/// All messages that leader 1 with this log may send, including delayed ones.
fn messages_of(log: &[Term]) -> Vec<raft::eraftpb::Message> {
    let mut messages = Vec::new();
    for from in 0..=log.len() {
        messages.extend((from..=log.len()).map(|to| append(LATER, position(log, from), &log[from..to])));
    }
    for last in 1..=log.len() {
        let (index, term) = position(log, last);
        let conf_state = ConfState { voters: vec![1, 2], ..Default::default() };
        let mut snapshot = message(MessageType::MsgSnapshot, 1, LATER);
        snapshot.set_snapshot(convert::raft_snapshot(&SnapshotMeta { index, term, conf_state }));
        messages.push(snapshot);
    }
    messages
}

#[test]
fn no_message_from_a_leader_with_all_committed_entries_reports_a_loss_at_any_truncation() {
    for committed in histories() {
        let log = [committed.as_slice(), &[LATER]].concat();
        for entries in 0..=committed.len() {
            for message in messages_of(&log) {
                let result = cut(&committed, entries).step(Message::from_raft(message.clone()));
                assert_eq!(result, Ok(()), "{committed:?} without the first {entries}: {message:?}");
            }
        }
    }
}

#[test]
fn a_leader_without_committed_entries_is_detected_by_its_first_entry_at_any_truncation() {
    for committed in histories() {
        for common in 0..committed.len() {
            for entries in 0..=committed.len() {
                let first = append(LATER, position(&committed, common), &[LATER]);
                let result = cut(&committed, entries).step(Message::from_raft(first));
                let Err(Loss::Others { leader: 1, index, term, committed: 4 }) = result else {
                    panic!("{committed:?} without the first {entries}, of which the leader has {common}: {result:?}");
                };
                let (first, own) = position(&committed, common + 1);
                assert_eq!(index, first);
                assert!((own..LATER).contains(&term), "{term} is not the term of {index} or of a later entry");
            }
        }
    }
}

#[test]
fn a_leader_without_committed_entries_is_detected_just_after_they_were_truncated() {
    let mut replica = follower((0, 0), (5, 1), CutReader);
    step(&mut replica, append(2, (0, 0), &[1]));
    let result = replica.step(Message::from_raft(append(2, (0, 0), &[2])));
    assert_eq!(result, Err(Loss::Others { leader: 1, index: 1, term: 1, committed: 5 }));
}

#[test]
fn a_leader_ignores_and_notifies_a_follower_that_has_committed_beyond_its_log() {
    let mut leader = leader();
    leader.propose(bytes::Bytes::from_static(b"four")).unwrap();
    let (number, _) = drain(&mut leader);
    leader.persisted(number);
    for kind in [MessageType::MsgAppendResponse, MessageType::MsgHeartbeatResponse] {
        let mut response = message(kind, 2, leader.term());
        response.commit = 6;
        if kind == MessageType::MsgAppendResponse {
            response.index = 6;
        }
        step(&mut leader, response);
        assert_eq!((leader.last_index(), leader.commit()), (4, 3), "{kind:?}");
        let mut heartbeat = || {
            leader.tick();
            let heartbeat = sent(&mut leader).into_iter().find(|sent| sent.get_msg_type() == MessageType::MsgHeartbeat);
            heartbeat.expect("it leads")
        };
        let (result, next) = (heartbeat(), heartbeat());
        // The follower has entries of the same term, and has truncated those that could be compared.
        let ends = cut(&[1, 1, 1, 1, 2, 2], 5).step(Message::from_raft(result.clone()));
        assert_eq!(ends, Err(Loss::Others { leader: 1, index: 5, term: 2, committed: 6 }));
        step(&mut cut(&[1, 1, 1, 1], 0), result);
        assert!(!next.reject, "it is notified once for each response");
    }
    acknowledge(&mut leader, 4);
    assert_eq!(leader.commit(), 4);
}
