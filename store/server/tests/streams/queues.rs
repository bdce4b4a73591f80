//! Tests of locks and elections compared with a real etcd: for the same calls, every response and every key must match.

use std::fmt::Debug;
use std::time::Duration;

use quorate_api::etcdserverpb as pb;
use quorate_api::v3electionpb::{self as election, LeaderKey};
use quorate_api::v3lockpb as lock;
use quorate_testkit::Server;
use tonic::{Request, Response, Status};

use super::client::{Client, bytes};

/// Anything that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(120);

/// One client of one server, and the responses that it received.
struct Session {
    client: Client,
    transcript: Vec<String>,
}

/// Renders a response without the cluster and member ids.
fn show<T: Debug>(response: Result<Response<T>, Status>) -> String {
    match response {
        Ok(response) => {
            let text = format!("{:?}", response.into_inner());
            let ids = ["cluster_id: ", "member_id: "];
            ids.into_iter().fold(text, |text, name| {
                let (before, after) = text.split_once(name).expect("who answers is told");
                format!("{before}{}", after.split_once(", ").expect("a revision follows").1)
            })
        }
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

impl Session {
    fn note<T: Debug>(&mut self, response: Result<Response<T>, Status>) {
        self.transcript.push(show(response));
    }

    async fn lock(&mut self, name: &str, lease: i64) {
        let response = self.client.lock.lock(lock::LockRequest { name: bytes(name), lease }).await;
        self.note(response);
    }

    async fn unlock(&mut self, key: &str) {
        let response = self.client.lock.unlock(lock::UnlockRequest { key: bytes(key) }).await;
        self.note(response);
    }

    async fn campaign(&mut self, name: &str, lease: i64, value: &str) {
        let request = election::CampaignRequest { name: bytes(name), lease, value: bytes(value) };
        let response = self.client.election.campaign(request).await;
        self.note(response);
    }

    async fn proclaim(&mut self, leader: Option<LeaderKey>, value: &str) {
        let response = self.client.election.proclaim(election::ProclaimRequest { leader, value: bytes(value) }).await;
        self.note(response);
    }

    async fn leader(&mut self, name: &str) {
        let response = self.client.election.leader(election::LeaderRequest { name: bytes(name) }).await;
        self.note(response);
    }

    async fn resign(&mut self, leader: Option<LeaderKey>) {
        let response = self.client.election.resign(election::ResignRequest { leader }).await;
        self.note(response);
    }

    /// All keys with their values and leases.
    async fn keys(&mut self) {
        let all = pb::RangeRequest { key: bytes("\0"), range_end: bytes("\0"), ..Default::default() };
        let response = self.client.kv.range(all).await;
        self.note(response);
    }
}

async fn compare(script: impl AsyncFn(&mut Session)) {
    let mut transcripts = Vec::new();
    for server in [Server::quorate(&[]), Server::etcd(&[])] {
        let client = Client::connect(&server.address()).await;
        let mut session = Session { client, transcript: Vec::new() };
        for id in [0x1a, 0x1b, 0x1c] {
            session.client.grant(600, id).await.unwrap();
        }
        script(&mut session).await;
        transcripts.push(session.transcript.join("\n"));
    }
    let etcd = transcripts.pop().unwrap();
    assert_eq!(transcripts.pop().unwrap(), etcd, "quorate, then etcd");
}

fn leader(key: &str, rev: i64, lease: i64) -> Option<LeaderKey> {
    Some(LeaderKey { name: bytes("e"), key: bytes(key), rev, lease })
}

#[tokio::test]
async fn locks_get_the_same_responses_as_from_etcd() {
    compare(async |session| {
        session.lock("l", 0x1a).await;
        session.lock("", 0x1a).await;
        session.lock("absent", 77).await;
        session.lock("l/deeper", 0x1b).await;
        session.keys().await;
        session.unlock("l/1a").await;
        session.unlock("l/1a").await;
        session.unlock("").await;
        session.keys().await;
    })
    .await;
}

#[tokio::test]
async fn a_lock_goes_to_the_next_waiter_and_a_cancelled_waiter_leaves_the_queue() {
    compare(async |session| {
        session.lock("l", 0x1a).await;
        let mut giving_up = session.client.lock.clone();
        let giving_up =
            tokio::spawn(async move { giving_up.lock(lock::LockRequest { name: bytes("l"), lease: 0x1b }).await });
        while session.client.count("l/").await < 2 {
            tokio::task::yield_now().await;
        }
        giving_up.abort();
        // The waiter's key is deleted as soon as the server notices.
        while session.client.count("l/").await > 1 {
            tokio::task::yield_now().await;
        }
        let mut waiting = session.client.lock.clone();
        let waiting =
            tokio::spawn(async move { waiting.lock(lock::LockRequest { name: bytes("l"), lease: 0x1c }).await });
        while session.client.count("l/").await < 2 {
            tokio::task::yield_now().await;
        }
        session.unlock("l/1a").await;
        session.note(waiting.await.unwrap());
        session.keys().await;
    })
    .await;
}

#[tokio::test]
async fn a_lock_request_fails_if_its_lease_is_revoked_while_it_waits() {
    compare(async |session| {
        session.lock("l", 0x1a).await;
        let mut waiting = session.client.lock.clone();
        let waiting =
            tokio::spawn(async move { waiting.lock(lock::LockRequest { name: bytes("l"), lease: 0x1b }).await });
        while session.client.count("l/").await < 2 {
            tokio::task::yield_now().await;
        }
        session.client.revoke(0x1b).await.unwrap();
        session.unlock("l/1a").await;
        session.note(waiting.await.unwrap());
        session.keys().await;
    })
    .await;
}

#[tokio::test]
async fn elections_get_the_same_responses_as_from_etcd() {
    compare(async |session| {
        session.leader("e").await;
        session.campaign("e", 0x1a, "a").await;
        session.campaign("e", 0x1a, "a2").await;
        session.leader("e").await;
        session.campaign("e", 77, "absent").await;
        session.proclaim(None, "x").await;
        session.resign(None).await;
        session.proclaim(leader("e/1a", 2, 0x1a), "a3").await;
        session.proclaim(leader("e/1a", 9, 0x1a), "wrong revision").await;
        session.proclaim(leader("e/1a", 2, 77), "wrong lease").await;
        session.proclaim(leader("", 2, 0x1a), "no key").await;
        session.keys().await;
        session.resign(leader("e/1a", 9, 0x1a)).await;
        session.resign(leader("e/1a", 2, 0x1a)).await;
        session.resign(leader("e/1a", 2, 0x1a)).await;
        session.leader("e").await;
        session.keys().await;
    })
    .await;
}

#[tokio::test]
async fn observers_receive_leaders_and_proclamations_as_in_etcd() {
    compare(async |session| {
        let mut observing = session.client.election.clone();
        // Not awaited: etcd starts its response only with the first leader.
        let observing =
            tokio::spawn(async move { observing.observe(election::LeaderRequest { name: bytes("e") }).await });
        session.campaign("e", 0x1a, "a").await;
        let mut leaders = observing.await.unwrap().unwrap().into_inner();
        let observed = leaders.message().await.unwrap().unwrap();
        session.note(Ok(Response::new(observed)));
        session.proclaim(leader("e/1a", 2, 0x1a), "a2").await;
        let observed = leaders.message().await.unwrap().unwrap();
        session.note(Ok(Response::new(observed)));
        let mut next = session.client.election.clone();
        let request = election::CampaignRequest { name: bytes("e"), lease: 0x1b, value: bytes("b") };
        let next = tokio::spawn(async move { next.campaign(request).await });
        while session.client.count("e/").await < 2 {
            tokio::task::yield_now().await;
        }
        session.resign(leader("e/1a", 2, 0x1a)).await;
        session.note(next.await.unwrap());
        let observed = leaders.message().await.unwrap().unwrap();
        session.note(Ok(Response::new(observed)));
        session.client.revoke(0x1b).await.unwrap();
        session.campaign("e", 0x1c, "c").await;
        let observed = leaders.message().await.unwrap().unwrap();
        session.note(Ok(Response::new(observed)));
    })
    .await;
}

#[tokio::test]
async fn a_repeated_lock_or_campaign_by_the_holder_succeeds() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    client.grant(600, 1).await.unwrap();
    let request = election::CampaignRequest { name: bytes("e"), lease: 1, value: bytes("v") };
    let first = client.election.campaign(request.clone()).await.unwrap().into_inner();
    let again = client.election.campaign(request).await.unwrap().into_inner();
    assert_eq!(first.leader, again.leader);
    // A lock of the same name has the same key, and keeps what was proclaimed.
    let locked = client.lock.lock(lock::LockRequest { name: bytes("e"), lease: 1 }).await.unwrap().into_inner();
    let all = pb::RangeRequest { key: bytes("\0"), range_end: bytes("\0"), ..Default::default() };
    let found = client.kv.range(all).await.unwrap().into_inner().kvs;
    assert_eq!((found.len(), &found[0].key, found[0].lease), (1, &locked.key, 1));
    assert_eq!((&found[0].value[..], found[0].version), (&b"v"[..], 3));
}

/// A client that cancels and retries briefly has two calls at the server.
#[tokio::test]
async fn a_retried_lock_request_keeps_its_position_when_the_previous_call_is_cancelled() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    for lease in 1..=3 {
        client.grant(600, lease).await.unwrap();
    }
    let held = client.lock.lock(lock::LockRequest { name: bytes("l"), lease: 1 }).await.unwrap().into_inner();
    let of_lock = client.lock.clone();
    let wait = |lease| {
        let mut waiting = of_lock.clone();
        tokio::spawn(async move { waiting.lock(lock::LockRequest { name: bytes("l"), lease }).await })
    };
    let before = wait(2);
    while client.count("l/").await < 2 {
        tokio::task::yield_now().await;
    }
    let again = wait(2);
    let waiter_key = pb::RangeRequest { key: bytes("l/2"), ..Default::default() };
    let is_put_again = async {
        while client.kv.range(waiter_key.clone()).await.unwrap().into_inner().kvs[0].version < 2 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_put_again).await.expect("the second call puts the key again");
    let other = wait(3);
    while client.count("l/").await < 3 {
        tokio::task::yield_now().await;
    }
    before.abort();
    other.abort();
    while client.count("l/3").await > 0 {
        tokio::task::yield_now().await;
    }
    client.lock.unlock(lock::UnlockRequest { key: held.key }).await.unwrap();
    assert_eq!(again.await.unwrap().unwrap().into_inner().key, "l/2");
}

/// Otherwise no client could get the lock until that waiter's lease expires.
#[tokio::test]
async fn a_cancelled_waiter_leaves_the_queue_even_while_its_key_is_being_put() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    for lease in [1, 2] {
        client.grant(600, lease).await.unwrap();
    }
    client.lock.lock(lock::LockRequest { name: bytes("l"), lease: 1 }).await.unwrap();
    for timeout_us in (100..5_000).step_by(100) {
        // The second call finds the first one's key, or puts it again.
        for _ in 0..2 {
            let mut request = Request::new(lock::LockRequest { name: bytes("l"), lease: 2 });
            request.set_timeout(Duration::from_micros(timeout_us));
            client.lock.lock(request).await.unwrap_err();
        }
        let is_alone = async {
            while client.count("l/").await > 1 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, is_alone).await.expect("the key of who gave up is deleted");
    }
}

#[tokio::test]
async fn a_lock_request_without_a_lease_gets_a_one_minute_lease() {
    for server in [Server::quorate(&[]), Server::etcd(&[])] {
        let mut client = Client::connect(&server.address()).await;
        let locked = client.lock.lock(lock::LockRequest { name: bytes("l"), lease: 0 }).await.unwrap().into_inner();
        let key = String::from_utf8(locked.key.to_vec()).unwrap();
        let lease = i64::from_str_radix(key.strip_prefix("l/").unwrap(), 16).unwrap();
        let left = client.time_to_live(lease, true).await;
        assert_eq!((left.granted_ttl, left.keys), (60, vec![locked.key]));
    }
}

#[tokio::test]
async fn a_campaign_whose_lease_ended_while_it_waited_does_not_win() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    for lease in [1, 2] {
        client.grant(600, lease).await.unwrap();
    }
    let campaign = |lease| election::CampaignRequest { name: bytes("e"), lease, value: bytes("v") };
    client.election.campaign(campaign(1)).await.unwrap();
    let mut waiting = client.election.clone();
    let waiting = tokio::spawn(async move { waiting.campaign(campaign(2)).await });
    while client.count("e/").await < 2 {
        tokio::task::yield_now().await;
    }
    client.revoke(2).await.unwrap();
    client.revoke(1).await.unwrap();
    let error = waiting.await.unwrap().unwrap_err();
    assert_eq!((error.code(), error.message()), (tonic::Code::Unknown, "election: not leader"));
}
