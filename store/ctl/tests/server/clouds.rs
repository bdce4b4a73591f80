//! Tests against servers for the three kinds of buckets: each stores backups and the changes between them, restores
//! them, prunes, and explains a denied request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use nix::sys::signal::Signal;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use quorate_testkit::{Process, free_address, tool_path};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::destination::{TestDestination, assert_same, revision};
use super::s3::{BUCKET, S3};
use super::side::{Side, azurite, quoratectl};

/// A bucket, with two misconfigured variants.
struct Cloud {
    destination: TestDestination,
    /// The same bucket with credentials that the server does not know, and the expected remedy.
    stranger: (TestDestination, &'static str),
    /// A bucket that does not exist.
    nowhere: TestDestination,
}

fn holds_backups(cloud: &Cloud) {
    let (mut server, destination) = (Side::quorate(), &cloud.destination);
    server.output(&["put", "a", "1"]);
    let empty = destination.error_of(&server, &["list"]);
    assert!(empty.contains("holds no backups"), "{empty}");
    let first = destination.make(&server, &["--etcd-snapshot"]);
    destination.done(&server, &["verify"]);
    let (archive, name) = (first["cluster"].as_str().unwrap(), first["name"].as_str().unwrap());
    let snapshot =
        TestDestination::at(&format!("{}/{archive}/etcd/{name}.db", destination.url), destination.variables.clone());
    assert_eq!(snapshot.restore(&server, &["--etcd-snapshot"]).output(&["get", "a"]), "a\n1\n");

    let arguments = ["backup", "follow", &destination.url, "--interval=100ms"];
    let follow = server.start_command_with(&quoratectl(), &arguments, &destination.variables);
    server.output(&["put", "a", "2"]);
    let last = format!("--to-revision={}", revision(&server));
    let mut restored = destination.restore_soon(&server, &[&last, "--bump-revision=0"]);
    assert_same(&mut server, &mut restored);
    assert_eq!(follow.end(Signal::SIGTERM).0, Some(0));

    destination.make(&server, &[]);
    destination.done(&server, &["verify"]);
    assert_eq!(destination.done(&server, &["prune", "--keep=1"]), format!("Deleted {name}\n"));
    assert_eq!(destination.list(&server).len(), 1);
    let gone = snapshot.try_restore(&server, &["--etcd-snapshot"]).unwrap_err();
    assert!(gone.contains("is missing in"), "{gone}");

    let (stranger, remedy) = &cloud.stranger;
    let error = stranger.error_of(&server, &["create", "--patience=10s"]);
    assert!(error.contains(&format!("{} denied a request: ", destination.url)) && error.contains(remedy), "{error}");
    assert!(!error.contains('<') && error.lines().count() == 2, "{error}");
    let missing = cloud.nowhere.error_of(&server, &["create", "--patience=10s"]);
    assert!(missing.contains(" failed: ") && missing.contains("Create the bucket, or correct its name"), "{missing}");
}

/// A server that is killed at the end of the test.
struct Server {
    _process: Process,
    /// Kept open but not read after startup; the server prints little.
    _stdout: BufReader<ChildStdout>,
    dir: TempDir,
}

impl Server {
    /// Starts a process that prints where it listens. `command` gets its address and a dedicated directory.
    fn start(command: impl FnOnce(&str, &Path) -> Command) -> (Server, String) {
        let dir = tempfile::tempdir().unwrap();
        let address = free_address();
        let mut command = command(&address, dir.path());
        let mut process = Process::spawn(command.current_dir(dir.path()).stdout(Stdio::piped()));
        let mut output = BufReader::new(process.stdout.take().unwrap());
        let mut line = String::new();
        while !line.contains("listens on") {
            line.clear();
            assert!(output.read_line(&mut line).unwrap() > 0, "{command:?} has ended");
        }
        (Server { _process: process, _stdout: output, dir }, address)
    }
}

#[test]
fn a_bucket_of_amazon_holds_backups() {
    let s3 = S3::start();
    holds_backups(&Cloud {
        destination: TestDestination::bucket(&s3),
        stranger: (
            TestDestination { variables: s3.variables("wrong"), ..TestDestination::bucket(&s3) },
            "Correct AWS_ACCESS_KEY_ID",
        ),
        nowhere: TestDestination::at("s3://nonexistent/x", s3.variables("secret")),
    });
}

#[test]
fn a_bucket_of_google_holds_backups_and_machines_of_its_cloud_need_no_key() {
    let (server, address) = Server::start(|address, dir| {
        let mut command = Command::new(tool_path("fake-gcs-server"));
        command.args(["-address", address, "-bucket", BUCKET, "-keys"]).arg(dir);
        command
    });
    let url = format!("gs://{BUCKET}/some/prefix");
    let with = |key: &str| {
        let key = server.dir.path().join(key).display().to_string();
        vec![("GOOGLE_BASE_URL", format!("http://{address}/")), ("GOOGLE_APPLICATION_CREDENTIALS", key)]
    };
    let cloud = Cloud {
        destination: TestDestination::at(&url, with("account.json")),
        stranger: (TestDestination::at(&url, with("stranger.json")), "Correct the credentials"),
        nowhere: TestDestination::at("gs://nonexistent/x", with("account.json")),
    };
    holds_backups(&cloud);

    let client = Side::quorate();
    // The key itself may name the server, as those for emulators do.
    let key = std::fs::read(server.dir.path().join("account.json")).unwrap();
    let mut key: Value = serde_json::from_slice(&key).unwrap();
    key["gcs_base_url"] = json!(format!("http://{address}"));
    let named = TestDestination::at(&url, vec![("GOOGLE_SERVICE_ACCOUNT_KEY", key.to_string())]);
    assert_eq!(named.list(&client), cloud.destination.list(&client));
    // The two variables that locate the instance metadata service.
    let machine = ["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|name| (name, address.clone()));
    let without_key = [("GOOGLE_BASE_URL", format!("http://{address}"))].into_iter().chain(machine).collect();
    let machine = TestDestination::at(&url, without_key);
    assert!(machine.error_of(&client, &["list"]).contains("no credentials for gs://"));
    assert_eq!(machine.done(&client, &["list", "--instance-credentials"]).lines().count(), 1);
}

const ACCOUNT: &str = "quorate";

/// Creates a container, which no Quorate command does.
fn make_container(endpoint: &str, address: &str, key: &str) {
    let request = http::Request::put(format!("{endpoint}/{BUCKET}?restype=container")).header("content-length", "0");
    let mut request: HttpRequest = request.body(HttpRequestBody::empty()).unwrap();
    let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(key).unwrap());
    AzureAuthorizer::new(&credential, ACCOUNT).try_authorize(&mut request).unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "PUT {} HTTP/1.0\r\nhost: {address}\r\n", request.uri().path_and_query().unwrap()).unwrap();
    for (name, value) in request.headers() {
        write!(stream, "{name}: {}\r\n", value.to_str().unwrap()).unwrap();
    }
    write!(stream, "\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.lines().next().unwrap().contains(" 201 "), "{response}");
}

#[test]
fn a_container_of_azure_holds_backups() {
    let keys = ["the key of the account", "another one"].map(|key| STANDARD.encode(key));
    let (_server, address) = Server::start(|address, _| {
        let (host, port) = address.split_once(':').unwrap();
        let mut command = Command::new("node");
        command.arg(azurite()).args(["--silent", "--disableTelemetry", "--inMemoryPersistence"]);
        command.args(["--blobHost", host, "--blobPort", port]);
        command.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{}", keys[0]));
        command
    });
    let endpoint = format!("http://{address}/{ACCOUNT}");
    make_container(&endpoint, &address, &keys[0]);
    let url = format!("az://{BUCKET}/some/prefix");
    let with = |key: &str| {
        vec![
            ("AZURE_STORAGE_ACCOUNT", ACCOUNT.to_owned()),
            ("AZURE_STORAGE_ACCOUNT_KEY", key.to_owned()),
            // Azure itself shows it with this slash.
            ("AZURE_STORAGE_ENDPOINT", format!("{endpoint}/")),
        ]
    };
    holds_backups(&Cloud {
        destination: TestDestination::at(&url, with(&keys[0])),
        stranger: (TestDestination::at(&url, with(&keys[1])), "Correct the credentials"),
        nowhere: TestDestination::at("az://nonexistent/x", with(&keys[0])),
    });
}
