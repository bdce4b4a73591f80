//! A backup that takes longer than the command timeout and than its JWT is valid.

use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_api::etcdserverpb::RangeRequest;
use quorate_testkit::{PEER, Process, free_address, quorate_path};
use quoratectl::client::{Client, Credentials, Options};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, interval, timeout};
use tonic::Code;

use super::destination::TIMEOUT;
use super::s3::{BUCKET, S3};
use super::side::quoratectl;

/// Returns when a token that is issued now has expired, and with it all earlier ones.
async fn await_expiry(address: &str) {
    let credentials = Some(Credentials::Password { user: "root".to_owned(), password: "pw".to_owned() });
    let options = Options { credentials, ..Options::new([address]) };
    let client = Client::connect_until(&options, Instant::now() + TIMEOUT, |_| {}).await.unwrap();
    let request = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    let mut polls = interval(Duration::from_millis(100));
    while !client.kv().range(request.clone()).await.is_err_and(|status| status.code() == Code::Unauthenticated) {
        polls.tick().await;
    }
}

#[tokio::test]
async fn an_etcd_snapshot_is_stored_after_the_token_has_expired_during_the_backup() {
    let (s3, directory, address) = (S3::start(), tempfile::tempdir().unwrap(), free_address());
    std::fs::write(directory.path().join("key"), "the secret that signs tokens").unwrap();
    let url = format!("http://{address}");
    let mut member = Command::new(quorate_path());
    member.env_clear().current_dir(directory.path()).stdout(Stdio::null()).stderr(Stdio::null());
    member.args(["--name=a", "--listen-client-urls", &url, "--advertise-client-urls", &url]);
    member.args(["--listen-peer-urls=http://127.0.0.1:0", "--initial-advertise-peer-urls", PEER]);
    member.args([&format!("--initial-cluster=a={PEER}"), "--bcrypt-cost=4"]);
    let _member = Process::spawn(member.arg("--auth-token=jwt,sign-method=HS256,priv-key=key,ttl=5s"));
    let command = |arguments: &[&str]| {
        let mut command = tokio::process::Command::new(quoratectl());
        command.env_clear().kill_on_drop(true).args(["--endpoints", &address]).args(arguments);
        command
    };
    for arguments in [&["user", "add", "root:pw"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]] {
        let output = command(arguments).arg("--command-timeout=60s").output().await.unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }

    // A proxy that holds the first request to the bucket until the token has expired.
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", proxy.local_addr().unwrap());
    let (member_address, bucket_address) = (address.clone(), s3.address.clone());
    tokio::spawn(async move {
        let (mut client, _) = proxy.accept().await.unwrap();
        await_expiry(&member_address).await;
        loop {
            let mut bucket = TcpStream::connect(&bucket_address).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut bucket).await });
            (client, _) = proxy.accept().await.unwrap();
        }
    });
    let mut create = command(&["backup", "create", &format!("s3://{BUCKET}"), "--etcd-snapshot", "-w=json"]);
    create.args(["--user=root:pw", "--command-timeout=3s"]);
    create.envs(s3.variables("secret")).env("AWS_ENDPOINT_URL", endpoint);
    let output = timeout(TIMEOUT, create.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    let made: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let (cluster, name) = (made["cluster"].as_str().unwrap(), made["name"].as_str().unwrap());
    assert!(s3.objects().join(format!("{cluster}/etcd/{name}.db")).is_file());
}
