//! Alerts for members that belong to another cluster, have an expiring certificate, or have corrupt data.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use jiff::{Timestamp, ToSpan};
use quorate_api::admin::RebuildRequest;
use quorate_api::admin::recovery_client::RecoveryClient;
use quorate_api::etcdserverpb::DefragmentRequest;
use quorate_e2e::authority::Authority;
use quorate_e2e::crash::workspace::Workspace;
use quorate_testkit::Member;

use crate::member::{cluster, noise, put};
use crate::watch;

/// Enough that most of the files are values.
const KEYS: u64 = 200;
const VALUE_BYTES: usize = 512;

#[tokio::test]
async fn a_member_of_another_cluster_alerts_until_it_is_stopped() {
    let workspace = Workspace::create().unwrap();
    let mut members = ["own", "other"].map(|name| cluster(&workspace.path().join(name), 1, &[]).remove(0));
    members.iter_mut().for_each(Member::start);
    let prometheus = watch(&workspace, &members).await;

    let mixed = ["QuorateMemberInAnotherCluster"];
    prometheus.begin(&mixed).await;
    members[1].kill();
    prometheus.end(&mixed).await;
}

#[tokio::test]
async fn an_expiring_certificate_alerts_until_it_is_replaced() {
    let workspace = Workspace::create().unwrap();
    let authority = Authority::new("members").unwrap();
    let file = |name: &str| workspace.path().join(name);
    fs::write(file("ca.crt"), authority.certificate()).unwrap();
    let issue = |days: i64| {
        let end = Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).date().saturating_add(days.days());
        let [month, day] = [end.month(), end.day()].map(|number| u8::try_from(number).unwrap());
        let names = vec!["127.0.0.1".to_owned()];
        let issued = authority.issue_until("m1", names, (end.year().into(), month, day)).unwrap();
        fs::write(file("m1.key"), issued.key).unwrap();
        fs::write(file("m1.crt"), issued.certificate).unwrap();
    };
    // It is valid since 2020.
    issue(2);
    let flag = |flag: &str, name: &str| format!("--peer-{flag}={}", file(name).display());
    let flags = [flag("cert-file", "m1.crt"), flag("key-file", "m1.key"), flag("trusted-ca-file", "ca.crt")];
    let mut members = Member::static_cluster_with_peer_tls(workspace.path(), 1, &flags);
    members[0].start();
    let prometheus = watch(&workspace, &members).await;

    let old = ["QuorateCertificateEndsSoon"];
    prometheus.begin(&old).await;
    issue(20 * 365);
    prometheus.end(&old).await;
}

#[tokio::test]
async fn a_client_with_an_expiring_certificate_alerts_and_is_logged() {
    let (workspace, authority) = (Workspace::create().unwrap(), Authority::new("clients").unwrap());
    let (end, address) = (
        Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).date().saturating_add(2.days()),
        quorate_testkit::free_address(),
    );
    let end = (end.year().into(), end.month().unsigned_abs(), end.day().unsigned_abs());
    let issued = authority.issue_until("copied", vec!["127.0.0.1".to_owned()], end).unwrap();
    let [ca, certificate, key] = [("ca", authority.certificate()), ("crt", issued.certificate), ("key", issued.key)]
        .map(|(name, text)| {
            fs::write(workspace.path().join(name), text).unwrap();
            workspace.path().join(name).display().to_string()
        });
    let flags = [format!("--trusted-ca-file={ca}"), format!("--cert-file={certificate}"), format!("--key-file={key}")];
    let member = cluster(workspace.path(), 1, &flags.each_ref().map(String::as_str)).remove(0);
    let listen = format!("--listen-client-urls={},https://{address}", member.client_url());
    let mut members = [member.with_flag(&listen)];
    members[0].start();
    members[0].until_serving().await;
    let prometheus = watch(&workspace, &members).await;
    let mut client = std::process::Command::new(quorate_testkit::binary("quoratectl"));
    client.args([
        "--endpoints",
        &format!("https://{address}"),
        "--cacert",
        &ca,
        "--cert",
        &certificate,
        "--key",
        &key,
        "get",
        "k",
    ]);
    assert!(client.status().unwrap().success());
    prometheus.begin(&["QuorateClientCertificateExpiresSoon"]).await;
    assert!(members[0].log().contains("CN=copied"));
}

#[tokio::test]
async fn disk_corruption_alerts_until_the_member_is_rebuilt() {
    let workspace = Workspace::create().unwrap();
    let mut members = cluster(workspace.path(), 3, &["--scrub-interval=200ms", "--self-repair=false"]);
    members.iter_mut().for_each(Member::start);
    let corrupted = &members[2];
    for key in 0..KEYS {
        put(corrupted, &format!("k{key}"), noise(key, VALUE_BYTES)).await;
    }
    corrupted.maintenance().defragment(DefragmentRequest {}).await.unwrap();
    let prometheus = watch(&workspace, &members).await;

    corrupt_database(&corrupted.member_dir().join("db/0000000000000001"));
    let corrupt = ["QuorateCorrupt"];
    prometheus.begin(&corrupt).await;
    let mut recovery = RecoveryClient::connect(corrupted.client_url()).await.unwrap();
    recovery.rebuild(RebuildRequest {}).await.unwrap();
    prometheus.end(&corrupt).await;
}

/// Flips one bit in the middle of the largest file of a database.
fn corrupt_database(database: &Path) {
    let files = fs::read_dir(database).unwrap().map(|entry| entry.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let largest = tables.max_by_key(|path| path.metadata().unwrap().len()).expect("the database was flushed");
    let file = File::options().read(true).write(true).open(&largest).unwrap();
    let middle = file.metadata().unwrap().len() / 2;
    let mut byte = [0];
    file.read_exact_at(&mut byte, middle).unwrap();
    file.write_all_at(&[byte[0] ^ 1], middle).unwrap();
}
