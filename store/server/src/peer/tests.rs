//! What crosses between two members: when one of them leaves the configuration, when one does not take it, and when only one of them can
//! dial the other.

use std::net::TcpListener as StdListener;

use arc_swap::ArcSwap;
use bytes::Bytes;
use quorate_core::feature;
use quorate_core::membership::{Change, Member, Path};
use quorate_core::node::Payload;
use tokio::net::{TcpListener, TcpSocket};

use super::local::REMOVED_LASTS;
use super::*;
use crate::inbox::{Bounds, Inbox};
use crate::memory::Budget;
use crate::metrics::Metrics;

/// More than the transport writes at once.
const FRAMES: usize = 40;
const FRAME_BYTES: usize = 100_000;

fn membership(urls: &[String]) -> Membership {
    let member = |(id, url): (u64, &String)| Member { id, peer_urls: vec![url.clone()], ..Default::default() };
    Membership::seeded((1..).zip(urls).map(member))
}

pub(super) fn peers(member_id: MemberId, membership: &Membership, inbox: Inbox) -> Peers {
    speaking(handshake::PROTOCOL_MAX, member_id, membership, inbox)
}

/// As a member that speaks no later protocol. Nobody takes its calls or snapshots.
fn speaking(protocol_max: u16, member_id: MemberId, membership: &Membership, inbox: Inbox) -> Peers {
    asked(protocol_max, member_id, membership, inbox).0
}

/// As `speaking`, with what others ask of it.
fn asked(protocol_max: u16, member_id: MemberId, membership: &Membership, inbox: Inbox) -> (Peers, Requests) {
    let local = Local {
        cluster_id: 7,
        member_id,
        boot: 1,
        disk_id: format!("disk-{member_id}"),
        protocol_max,
        tls: None,
        address: None,
        inbox: Arc::new(inbox),
        metrics: Arc::new(Metrics::new(false)),
        budget: Budget::new(1 << 30),
        membership: ArcSwap::from_pointee(membership.clone()),
        feature_level: AtomicU64::new(1),
        removers: Mutex::default(),
        believes_one: false,
        disk_refusals: Mutex::default(),
    };
    Peers::new(Arc::new(local), Handle::current())
}

/// A place where peers will be accepted, and its URL.
fn listen() -> (TcpListener, String) {
    let listener = StdListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (TcpListener::from_std(listener).unwrap(), url)
}

/// A place where nobody listens, for as long as the socket is kept, and its URL.
fn nowhere() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    (socket, url)
}

/// Accepts peers there.
fn accept(listener: TcpListener, peers: Peers) {
    tokio::spawn(serve(Door::Port(listener), false, peers));
}

fn frame() -> Frame {
    let payload = Payload::Command(Bytes::from(vec![1; FRAME_BYTES]));
    Frame::Refused { proposals: vec![Proposal { id: Default::default(), payload, patience_ms: None }] }
}

/// How many frames came until `count` have, or for a minute.
fn arrived(inbox: &Inbox, count: usize) -> usize {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut seen = 0;
    while seen < count && Instant::now() < deadline {
        let items = inbox.drain(deadline, 0).items;
        seen += items.iter().filter(|item| matches!(item, Input::Event(Event::Refused { .. }))).count();
    }
    seen
}

/// A leader that is removed waits for those that stay to say that they know: what they said before they applied it must arrive.
#[tokio::test(flavor = "multi_thread")]
async fn what_waits_for_a_member_that_leaves_the_configuration_still_reaches_it() {
    let (listener, url) = listen();
    let before = membership(&["http://127.0.0.1:1".to_owned(), url]);
    let (here, there) = (peers(1, &before, Inbox::default()), peers(2, &before, Inbox::default()));
    let inbox = there.local().inbox.clone();
    accept(listener, there);
    here.update(&before);
    for _ in 0..FRAMES {
        assert!(here.queue(2, frame()));
    }
    let mut after = before;
    after.apply(3, Change::Remove(2));
    here.update(&after);
    assert!(!here.queue(2, frame()), "nothing more is said to it");
    let seen = tokio::task::spawn_blocking(move || arrived(&inbox, FRAMES)).await.unwrap();
    assert_eq!(seen, FRAMES, "frames that were queued before it left");
    assert!(here.all_links().is_empty(), "{:?}", here.all_links());
}

/// A driver that is long in one turn: what its peers send waits in a bounded inbox, then in the connection and with the sender, and
/// all of it comes when the driver takes it.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_does_not_take_its_frames_holds_a_bounded_part_of_them() {
    const HELD: usize = 5;
    let (listener, url) = listen();
    let membership = membership(&["http://127.0.0.1:1".to_owned(), url]);
    let few = Bounds { items: 1_000, bytes: HELD * (FRAME_BYTES + 1_000) };
    let (here, there) = (peers(1, &membership, Inbox::default()), peers(2, &membership, Inbox::bounded(few, few)));
    let (inbox, links) = (there.local().inbox.clone(), there.clone());
    accept(listener, there);
    here.update(&membership);
    for _ in 0..FRAMES {
        assert!(here.queue(2, frame()));
    }
    // The frame after those that fit was read, too, and waits in the connection.
    let received = || links.all_links().get(&1).map_or(0, |link| link.received_bytes);
    while received() < ((HELD + 1) * FRAME_BYTES) as u64 {
        tokio::task::yield_now().await;
    }
    let first = inbox.drain(Instant::now(), 0).items.len();
    assert_eq!(first, HELD);
    let rest = tokio::task::spawn_blocking(move || arrived(&inbox, FRAMES - first)).await.unwrap();
    assert_eq!(first + rest, FRAMES, "nothing is lost");
}

/// A member that joins replays configurations that know nothing of the leader that sends them.
#[tokio::test(flavor = "multi_thread")]
async fn a_caller_from_a_newer_configuration_is_answered_while_it_is_connected() {
    let ((joiner_listener, joiner_url), (leader_listener, leader_url)) = (listen(), listen());
    let (old, none) = (membership(std::slice::from_ref(&joiner_url)), Membership::default());
    let (joiner, leader) = (peers(1, &none, Inbox::default()), peers(2, &none, Inbox::default()));
    accept(joiner_listener, joiner.clone());
    accept(leader_listener, leader.clone());
    joiner.update(&old);
    // As a joiner itself it connects before it is a member, and says where it is reached when it is.
    leader.update(&old);
    while joiner.all_links().get(&2).is_none_or(|link| link.received_bytes == 0) {
        tokio::task::yield_now().await;
    }
    assert!(!joiner.queue(2, frame()), "nothing is known of it");
    leader.update(&membership(&[joiner_url, leader_url]));
    let inbox = leader.local().inbox.clone();
    while !joiner.queue(2, frame()) {
        tokio::task::yield_now().await;
    }
    assert_eq!(tokio::task::spawn_blocking(move || arrived(&inbox, 1)).await.unwrap(), 1);
    joiner.update(&old);
    assert!(joiner.queue(2, frame()), "an old configuration that is applied meanwhile changes nothing");
    leader.update(&none);
    while joiner.queue(2, frame()) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn who_parts_from_a_majority_that_runs_is_doubted_when_it_says_that_the_others_were_removed() {
    let three = membership(&["http://a:1", "http://b:1", "http://c:1"].map(str::to_owned));
    let peers = peers(1, &three, Inbox::default());
    let said = |by, is_removed| {
        peers.local().note_removal(by, is_removed);
        peers.local().removal(Instant::now())
    };
    assert_eq!(peers.local().removal(Instant::now()), None);
    assert_eq!(said(3, true), Some(Removal::Claimed), "it may have gone on alone when the others were lost");
    assert_eq!(said(2, true), Some(Removal::Certain), "no majority is left without these two");
    assert_eq!([said(3, false), said(2, false)], [Some(Removal::Claimed), None], "they take its calls");
    assert_eq!(said(3, true), Some(Removal::Doubtful), "this process ran when it parted from the others");
    assert_eq!(said(2, true), Some(Removal::Certain));
    assert_eq!(peers.local().removal(Instant::now() + REMOVED_LASTS), None, "they have been stopped");
}

/// Waits until something is so that has no event to await.
pub(super) async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_so() {
        assert!(Instant::now() < deadline, "not within a minute: {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn path(peers: &Peers, id: MemberId) -> Option<Path> {
    peers.route(id)?.path()
}

/// It moved, or `member update` gave it a wrong URL: it reaches the others, so it must be answered.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_cannot_be_dialled_is_sent_to_over_the_connection_that_it_opened() {
    let ((listener, url), (_nobody, wrong)) = (listen(), nowhere());
    let membership = membership(&[url, wrong]);
    let (here, moved) = (peers(1, &membership, Inbox::default()), peers(2, &membership, Inbox::default()));
    accept(listener, here.clone());
    here.update(&membership);
    moved.update(&membership);
    until("the moved member calls", || path(&here, 2) == Some(Path::Accepted)).await;
    for _ in 0..FRAMES {
        assert!(here.queue(2, frame()) && moved.queue(1, frame()));
    }
    for peers in [&here, &moved] {
        let inbox = peers.local().inbox.clone();
        assert_eq!(tokio::task::spawn_blocking(move || arrived(&inbox, FRAMES)).await.unwrap(), FRAMES);
    }
    until("round trips are known on both sides", || {
        let measured = |peers: &Peers, id| !peers.all_links()[&id].round_trip.is_zero();
        measured(&here, 2) && measured(&moved, 1)
    })
    .await;
    let link = here.all_links()[&2];
    assert!(link.connected_since.is_some() && moved.all_links()[&1].connected_since.is_some());
    assert_eq!((link.protocol, link.feature_level), (handshake::PROTOCOL_MAX, handshake::FEATURE_LEVEL));
    moved.local().inbox.close();
    moved.leave_all();
    until("it is noticed that the moved member has gone", || here.all_links()[&2].connected_since.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_ends_with_its_connection_and_does_not_wait_for_one() {
    const LONG: Duration = Duration::from_secs(3_600);
    let ((listener, url), (_nobody, wrong)) = (listen(), nowhere());
    let membership = membership(&[wrong.clone(), url, wrong]);
    let here = peers(1, &membership, Inbox::default());
    let (there, mut requests) = asked(handshake::PROTOCOL_MAX, 2, &membership, Inbox::default());
    accept(listener, there.clone());
    here.update(&membership);
    until("it is dialled", || path(&here, 2) == Some(Path::Dialled)).await;
    let caller = here.clone();
    let called = tokio::spawn(async move { caller.call(2, Call::Integrity, LONG).await });
    let _unanswered = requests.calls.recv().await.unwrap();
    // This answers the first call of the process before, whose boot was 0.
    here.replied(0, Reply::KeepAlive { ttl_seconds: 1 });
    there.local().inbox.close();
    assert!(matches!(called.await.unwrap(), Err(ApiError::TimeoutDueToConnectionLost)));
    let never_connected = here.call(3, Call::Integrity, LONG).await;
    assert!(matches!(never_connected, Err(ApiError::TimeoutDueToConnectionLost)));
}

/// While members are upgraded one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn members_of_protocols_3_to_5_send_to_each_other_over_the_connections_that_they_open() {
    for (one, other) in [(3, 4), (4, 3), (3, 3), (3, 5), (5, 3), (4, 5), (5, 4), (5, 5)] {
        let ((one_listener, one_url), (other_listener, other_url)) = (listen(), listen());
        let membership = membership(&[one_url, other_url]);
        let members =
            [speaking(one, 1, &membership, Inbox::default()), speaking(other, 2, &membership, Inbox::default())];
        accept(one_listener, members[0].clone());
        accept(other_listener, members[1].clone());
        members.iter().for_each(|peers| peers.update(&membership));
        for (peers, (to, own, theirs)) in members.iter().zip([(2, one, other), (1, other, one)]) {
            until("it is dialled", || path(peers, to) == Some(Path::Dialled)).await;
            if own == 5 {
                until("it has said what it speaks", || peers.all_links()[&to].protocol == theirs).await;
                assert_eq!(peers.tells_disk_room(to), theirs == 5, "an older one would hang up");
            }
            assert!(peers.queue(to, frame()));
            until("the round trip is known", || !peers.all_links()[&to].round_trip.is_zero()).await;
        }
        for peers in &members {
            let inbox = peers.local().inbox.clone();
            assert_eq!(tokio::task::spawn_blocking(move || arrived(&inbox, 1)).await.unwrap(), 1);
        }
    }
}

/// In the middle of an upgrade: what it does not know must not be proposed.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_put_back_to_an_older_version_is_taken_for_it_before_it_calls() {
    let (listener, url) = listen();
    let membership = membership(&["http://127.0.0.1:1".to_owned(), url]);
    let here = peers(1, &membership, Inbox::default());
    accept(listener, speaking(3, 2, &membership, Inbox::default()));
    here.links().update(2, |link| {
        (link.feature_level, link.protocol) = (handshake::FEATURE_LEVEL, handshake::PROTOCOL_MAX);
    });
    here.update(&membership);
    until("it is dialled", || path(&here, 2) == Some(Path::Dialled)).await;
    let link = here.all_links()[&2];
    assert_eq!((link.feature_level, link.protocol), (feature::JOINT_CHANGES, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_urls_of_a_member_end_no_connection_that_works() {
    let ((listener, url), (_nobody, wrong)) = (listen(), nowhere());
    let none = Membership::default();
    let (here, there) = (peers(1, &none, Inbox::default()), peers(2, &none, Inbox::default()));
    accept(listener, there.clone());
    here.update(&membership(&[wrong.clone(), url]));
    until("the member is connected", || path(&here, 2) == Some(Path::Dialled)).await;
    let since = here.all_links()[&2].connected_since;
    here.update(&membership(&[wrong.clone(), wrong]));
    assert!(here.queue(2, frame()));
    let inbox = there.local().inbox.clone();
    assert_eq!(tokio::task::spawn_blocking(move || arrived(&inbox, 1)).await.unwrap(), 1);
    assert_eq!(here.all_links()[&2].connected_since, since);
    there.local().inbox.close();
    until("the connection ends with the other process", || path(&here, 2).is_none()).await;
}

/// A proposal that overtakes another one makes the leader drop the other.
#[tokio::test(flavor = "multi_thread")]
async fn forwarded_proposals_stay_in_order_when_another_connection_takes_over() {
    let ((here_listener, here_url), (there_listener, there_url)) = (listen(), listen());
    let membership = membership(&[here_url, there_url]);
    let (here, there) = (peers(1, &membership, Inbox::default()), peers(2, &membership, Inbox::default()));
    accept(here_listener, here.clone());
    there.update(&membership);
    // It calls before it is known, so its connection is there when the first frame is sent.
    until("the other one calls", || here.all_links().get(&2).is_some_and(|link| link.received_bytes > 0)).await;
    here.update(&membership);
    until("its connection is used", || path(&here, 2) == Some(Path::Accepted)).await;
    let inbox = there.local().inbox.clone();
    let receiving = tokio::task::spawn_blocking(move || {
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut seen = Vec::new();
        while seen.last() != Some(&0) && Instant::now() < deadline {
            seen.extend(inbox.drain(deadline, 0).items.into_iter().filter_map(|item| match item {
                Input::Event(Event::Forwarded { sequence, boot: 1, from: 1, .. }) => Some(sequence),
                _ => None,
            }));
        }
        seen
    });
    let payload = Payload::Command(Bytes::from(vec![1; 1_000]));
    let proposals = vec![Proposal { id: Default::default(), payload, patience_ms: None }];
    let forward = |sequence| Frame::Forward { sequence, term: 1, proposals: proposals.clone() };
    let (mut sent, mut after) = (0, 0);
    let mut listener = Some(there_listener);
    while after < 1_000 {
        if here.queue(2, forward(sent + 1)) {
            sent += 1;
            after += u64::from(path(&here, 2) == Some(Path::Dialled));
        } else {
            tokio::task::yield_now().await;
        }
        if sent == 1_000
            && let Some(listener) = listener.take()
        {
            accept(listener, there.clone());
        }
    }
    while !here.queue(2, forward(0)) {
        tokio::task::yield_now().await;
    }
    let seen = receiving.await.unwrap();
    let expected: Vec<u64> = (1..=sent).chain([0]).collect();
    assert!(seen == expected, "{} of {sent} came, or in another order", seen.len());
}

/// Whether somebody waits for it after all knows only the member that it came from.
#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_proposal_says_how_long_it_is_waited_for_and_comes_back_when_that_is_over() {
    let (listener, url) = listen();
    let membership = membership(&["http://127.0.0.1:1".to_owned(), url]);
    let (here, there) = (peers(1, &membership, Inbox::default()), peers(2, &membership, Inbox::default()));
    let (sender, leader) = (here.local().inbox.clone(), there.local().inbox.clone());
    accept(listener, there.clone());
    here.update(&membership);
    there.update(&membership);
    let proposal = |patience_ms| Proposal {
        id: Default::default(),
        payload: Payload::Command(Bytes::from_static(b"put")),
        patience_ms,
    };
    here.forward(2, 1, 1, [Some(0), Some(60_000), None].map(proposal).into());
    let patience = |inbox: Arc<Inbox>| {
        tokio::task::spawn_blocking(move || {
            let deadline = Instant::now() + Duration::from_secs(60);
            while Instant::now() < deadline {
                for item in inbox.drain(deadline, 0).items {
                    if let Input::Event(Event::Forwarded { proposals, .. } | Event::Refused { proposals }) = item {
                        return proposals.iter().map(|proposal| proposal.patience_ms).collect::<Vec<_>>();
                    }
                }
            }
            Vec::new()
        })
    };
    let taken = patience(leader).await.unwrap();
    assert!(matches!(taken[..], [Some(10_000..=60_000), None]), "{taken:?}");
    assert_eq!(patience(sender).await.unwrap(), [None], "one comes back, and its member looks up who waits for it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_another_disk_is_neither_dialled_nor_heard_and_told_why() {
    let ((here_listener, here_url), (there_listener, there_url)) = (listen(), listen());
    let member = |(id, url): (u64, String)| Member {
        id,
        peer_urls: vec![url],
        disk_id: if id == 2 { "lost".into() } else { String::new() },
        ..Default::default()
    };
    let known = Membership::seeded((1..).zip([here_url, there_url]).map(member));
    let (here, there) = (peers(1, &known, Inbox::default()), peers(2, &known, Inbox::default()));
    accept(here_listener, here.clone());
    accept(there_listener, there.clone());
    let url = here.urls(2).remove(0);
    let refused = connect(here.local(), 2, &url, handshake::Channel::Frames).await.err().unwrap().to_string();
    let why = "member 2 comes with disk disk-2, it was added with disk lost";
    assert!(refused.contains(why), "{refused}");
    there.update(&known);
    until("it is told", || there.local().other_disk().is_some()).await;
    assert!(there.local().other_disk().unwrap().contains(why));
    assert!(here.local().other_disk().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_connected_is_refused_when_its_disk_turns_out_to_be_another_one() {
    let ((here_listener, here_url), (there_listener, there_url)) = (listen(), listen());
    let before = membership(&[here_url, there_url]);
    let (here, there) = (peers(1, &before, Inbox::default()), peers(2, &before, Inbox::default()));
    accept(here_listener, here.clone());
    accept(there_listener, there.clone());
    here.update(&before);
    there.update(&before);
    let are_connected =
        || [(&here, 2), (&there, 1)].iter().all(|(peers, id)| peers.all_links()[id].round_trip > Duration::ZERO);
    until("both are connected", are_connected).await;
    let mut after = before;
    assert!(after.register_disk(2, "lost".to_owned()));
    here.update(&after);
    until("it is told", || there.local().other_disk().is_some()).await;
    assert!(here.local().other_disk().is_none());
}

#[test]
fn the_round_trip_follows_distance_but_not_cpu_contention() {
    let (near, far) = (Duration::from_micros(300), Duration::from_millis(80));
    let mut estimate = near;
    for ping in 0..600 {
        estimate = baseline(estimate, if ping % 20 == 0 { near } else { far });
        assert!(estimate < Duration::from_millis(3), "{estimate:?} after {ping} pings");
    }
    assert_eq!([far; 60].into_iter().fold(near, baseline), far);
}
