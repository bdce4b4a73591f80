//! Downgrades, compared with a real etcd: each response, and the reported versions during and after a downgrade.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::{self as pb, downgrade_request::DowngradeAction};
use quorate_api::etcdserverpb::{DowngradeInfo, StatusRequest, StatusResponse};
use quorate_testkit::Server;

use crate::client::{Client, show};
use crate::metrics::page;

/// etcd checks every 4 seconds whether its cluster version must change.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

async fn status(client: &mut Client) -> StatusResponse {
    client.maintenance.status(StatusRequest {}).await.unwrap().into_inner()
}

async fn until_storage(client: &mut Client, version: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while status(client).await.storage_version != version {
        assert!(Instant::now() < deadline, "{:?}", status(client).await);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn a_downgrade_responds_as_in_etcd_from_start_to_end() {
    use DowngradeAction::{Cancel, Enable, Validate};
    let (quorate, etcd) = (Server::quorate(&[]), Server::etcd(&[]));
    let mut sides = [Client::connect(&quorate.address()).await, Client::connect(&etcd.address()).await];
    let steps: [(&str, &[(i32, &str)]); 3] = [
        (
            "3.7.0",
            &[
                (Validate.into(), ""),
                (Validate.into(), "x"),
                (Validate.into(), "3.6.0.1"),
                (Validate.into(), "3.7"),
                (Validate.into(), "3.5"),
                (Validate.into(), "4.6"),
                (Validate.into(), "3.6"),
                (Validate.into(), "3.6.5-rc.1"),
                (Enable.into(), "3"),
                (Enable.into(), "3.8"),
                (Cancel.into(), ""),
                (9, "3.6"),
                (Enable.into(), "3.6"),
            ],
        ),
        ("3.6.0", &[(Validate.into(), "3.6"), (Enable.into(), "3.5"), (Validate.into(), "3.5"), (Cancel.into(), "x")]),
        ("3.7.0", &[(Validate.into(), "3.6"), (Cancel.into(), "")]),
    ];
    for (version, calls) in steps {
        for client in &mut sides {
            until_storage(client, version).await;
            let enabled = version == "3.6.0";
            let target_version = if enabled { version.to_owned() } else { String::new() };
            assert_eq!(status(client).await.downgrade_info, Some(DowngradeInfo { enabled, target_version }));
        }
        for (action, version) in calls {
            let mut responses = Vec::new();
            for client in &mut sides {
                let request = pb::DowngradeRequest { action: *action, version: (*version).to_owned() };
                responses.push(show(client.maintenance.downgrade(request).await));
            }
            assert_eq!(responses[0], responses[1], "{action} {version}: left is Quorate, right is etcd");
        }
    }
}

/// The storage version recorded in a snapshot.
fn storage_version(file: &[u8]) -> String {
    let database = quorate_bolt::Database::open(file).unwrap();
    let (_, meta) = database.buckets().unwrap().into_iter().find(|(name, _)| name == b"meta").unwrap();
    let mut rows = database.rows(&meta).unwrap();
    loop {
        let (key, value) = rows.next().unwrap().unwrap();
        if key == b"storageVersion" {
            return String::from_utf8(value.to_vec()).unwrap();
        }
    }
}

#[tokio::test]
async fn the_version_endpoint_and_the_metrics_report_a_downgrade_after_a_restart() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    client.put("k", "v").await;
    let request = |action: DowngradeAction| pb::DowngradeRequest { action: action.into(), version: "3.6".to_owned() };
    client.maintenance.downgrade(request(DowngradeAction::Enable)).await.unwrap();
    until_storage(&mut client, "3.6.0").await;
    // The log is empty now: the older version could not have read its entries.
    let server = Server::quorate_on(server.stop_and_keep());
    let mut client = Client::connect(&server.address()).await;
    until_storage(&mut client, "3.6.0").await;
    assert_eq!(client.get("k").await.count, 1);
    let address = server.address();
    let expected = r#"{"etcdserver":"3.7.4","etcdcluster":"3.6.0","storage":"3.6.0"}"#;
    assert!(page(&address, "/version").await.ends_with(expected));
    assert!(page(&address, "/metrics").await.contains("etcd_cluster_version{cluster_version=\"3.6\"} 1"));
    let mut pieces = client.maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    let mut file = Vec::new();
    while let Some(piece) = pieces.message().await.unwrap() {
        assert_eq!(piece.version, "3.6.0");
        file.extend_from_slice(&piece.blob);
    }
    assert_eq!(storage_version(&file), "3.6.0", "the previous etcd version accepts the snapshot");
    let error = client.auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: not capable", "the older version knows no users");
    client.maintenance.downgrade(request(DowngradeAction::Cancel)).await.unwrap();
    until_storage(&mut client, "3.7.0").await;
    assert!(page(&address, "/metrics").await.contains("etcd_cluster_version{cluster_version=\"3.7\"} 1"));
    client.put("k", "w").await;
}
