//! Tests of leases on a single member, compared with etcd.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Server;
use tonic::Status;

use super::client::{Client, range};

/// With these timers the minimum TTL is 15 s, so that no lease expires before it is queried.
const LONG_LIVES: [&str; 2] = ["--heartbeat-interval=1000", "--election-timeout=10000"];

/// The revision of a response, without the cluster and member ids.
fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    let header = header.expect("an answer has a header");
    assert!(header.cluster_id != 0 && header.member_id != 0);
    header.revision
}

fn error(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

fn granted(result: Result<pb::LeaseGrantResponse, Status>) -> String {
    match result {
        Ok(pb::LeaseGrantResponse { header, id, ttl, error }) => {
            format!("granted {id} for {ttl} s at {} {error:?}", revision(header))
        }
        Err(status) => error(&status),
    }
}

/// What is left of a lease that was granted after `began`.
async fn life(client: &mut Client, id: i64, began: Instant) -> String {
    let pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, mut keys } = client.time_to_live(id, true).await;
    keys.sort();
    // The TTL is rounded down to whole seconds.
    let passed_max = i64::try_from(began.elapsed().as_secs()).unwrap() + 1;
    let has_its_time = ttl > 0 && (0..=passed_max).contains(&(granted_ttl - ttl));
    let left = if has_its_time { "its time".to_owned() } else { format!("{ttl} s") };
    format!("{id} has {left} of {granted_ttl} s and {keys:?} at {}", revision(header))
}

async fn renewed(client: &mut Client, id: i64) -> String {
    let pb::LeaseKeepAliveResponse { header, id, ttl } = client.keep_alive(id).await.unwrap();
    format!("{id} renewed for {ttl} s at {}", revision(header))
}

async fn listed(client: &mut Client) -> String {
    let pb::LeaseLeasesResponse { header, leases } =
        client.lease.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().into_inner();
    let ids: Vec<i64> = leases.iter().map(|lease| lease.id).collect();
    format!("leases {ids:?} at {}", revision(header))
}

async fn script(server: &Server) -> Vec<String> {
    let mut client = Client::connect(&server.address()).await;
    let (mut output, began) = (Vec::new(), Instant::now());
    for (ttl, id) in [(60, 7), (60, 7), (0, 8), (-5, 9), (1, -3), (9_000_000_000, 10), (9_000_000_001, 11)] {
        output.push(granted(client.grant(ttl, id).await));
    }
    output.push(listed(&mut client).await);
    client.put_leased("b", "1", 7).await;
    client.put_leased("a", "1", 7).await;
    client.put_leased("c", "1", 7).await;
    client.put("c", "detached").await;
    for id in [7, 10, -3, 99, 0] {
        output.push(life(&mut client, id, began).await);
        output.push(renewed(&mut client, id).await);
    }
    let unknown = pb::PutRequest { key: "k".into(), lease: 99, ..Default::default() };
    output.push(error(&client.kv.put(unknown).await.unwrap_err()));
    for id in [7, 7, 0] {
        output.push(match client.revoke(id).await {
            Ok(pb::LeaseRevokeResponse { header }) => format!("revoked {id} at {}", revision(header)),
            Err(status) => error(&status),
        });
    }
    output.push(format!(
        "{} of 3 keys are left",
        client.count("a").await + client.count("b").await + client.count("c").await
    ));
    output.push(life(&mut client, 7, began).await);
    output.push(renewed(&mut client, 7).await);
    output
}

#[tokio::test]
async fn leases_are_granted_renewed_and_revoked_as_by_etcd() {
    let (quorate, etcd) = (Server::quorate(&LONG_LIVES), Server::etcd(&LONG_LIVES));
    let (ours, theirs) = (script(&quorate).await, script(&etcd).await);
    assert_eq!(ours, theirs, "quorate, then etcd");
}

#[tokio::test]
async fn an_id_that_the_server_picks_is_positive_and_new() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let mut ids = Vec::new();
    for _ in 0..20 {
        ids.push(client.grant(60, 0).await.unwrap().id);
    }
    assert!(ids.iter().all(|id| *id > 0));
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 20);
}

#[tokio::test]
async fn a_lease_that_is_not_renewed_expires_with_its_keys_and_a_renewed_one_stays() {
    /// Long enough for both leases to get their keys before one expires.
    const TTL: i64 = 10;
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let mut watching = client.open_watch();
    watching.create(range("k", "l")).await;
    watching.next().await;
    client.grant(TTL, 1).await.unwrap();
    client.grant(TTL, 2).await.unwrap();
    client.put_leased("k1", "", 1).await;
    client.put_leased("k2", "", 2).await;
    watching.events(2).await;
    let mut renewed = Instant::now();
    let gone = loop {
        let asked = Instant::now();
        tokio::select! {
            gone = watching.next() => break gone,
            response = client.keep_alive(2) => assert_eq!(response.unwrap().ttl, TTL),
        }
        renewed = asked;
    };
    assert_eq!(&gone.events[0].kv.as_ref().unwrap().key[..], b"k1");
    let gone = watching.next().await;
    let lived = renewed.elapsed().as_millis();
    assert_eq!(&gone.events[0].kv.as_ref().unwrap().key[..], b"k2");
    // It expires within a second. The other nine seconds allow for a stalled machine.
    assert!((9_900..20_000).contains(&lived), "it went {lived} ms after its renewal");
    assert_eq!(client.keep_alive(1).await.unwrap().ttl, 0);
    assert_eq!(client.time_to_live(2, false).await.ttl, -1);
}

#[tokio::test]
async fn a_burst_of_renewals_on_one_stream_gets_its_responses_in_order() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    for id in 1..=10 {
        client.grant(100 + id, id).await.unwrap();
    }
    let ids = || (0..5000).map(|n| n % 11);
    let requests = tokio_stream::iter(ids().map(|id| pb::LeaseKeepAliveRequest { id }));
    let mut responses = client.lease.lease_keep_alive(requests).await.unwrap().into_inner();
    for id in ids() {
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!((response.id, response.ttl), (id, if id == 0 { 0 } else { 100 + id }));
    }
    assert!(responses.message().await.unwrap().is_none(), "the stream ends after the client's side of it");
}

#[tokio::test]
async fn many_leases_that_expire_together_are_revoked_together() {
    const LEASES: i64 = 2000;
    let server = Server::quorate(&[]);
    let client = Client::connect(&server.address()).await;
    let granting = Instant::now();
    let mut grants = tokio::task::JoinSet::new();
    for id in 1..=LEASES {
        let mut client = client.clone();
        grants.spawn(async move {
            client.grant(15, id).await.unwrap();
            client.put_leased(&format!("k{id}"), "", id).await;
        });
    }
    grants.join_all().await;
    // Leases that were granted later expire later.
    let apart = granting.elapsed();
    let mut client = client;
    let mut watching = client.open_watch();
    watching.create(pb::WatchCreateRequest { start_revision: 2, filters: vec![0], ..range("k", "l") }).await;
    let first = watching.events(1).await.len();
    let began = Instant::now();
    watching.events(usize::try_from(LEASES).unwrap() - first).await;
    let took = began.elapsed();
    assert!(took < apart + Duration::from_secs(15), "from first to last {took:?}, granted within {apart:?}");
    assert_eq!(client.count("k").await, 0);
}
