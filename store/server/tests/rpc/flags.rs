//! Command lines compared between Quorate and etcd: invalid flags must give the same exit code and message.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Output};

use quorate_testkit::{Port, Server, etcd_path, http_get, quorate_path, try_http};
use serde_json::Value;

fn run(program: &std::path::Path, flags: &[&str]) -> Output {
    // Run in a temporary directory, so that neither binary leaves a data directory behind.
    let dir = tempfile::tempdir().unwrap();
    Command::new(program).args(flags).env_clear().current_dir(dir.path()).output().unwrap()
}

/// etcd's error message: the first line before its usage, or the error in its last log line.
fn etcd_error(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let plain = text.lines().next().unwrap_or_default().to_owned();
    let error = |line: &str| serde_json::from_str::<Value>(line).ok()?["error"].as_str().map(str::to_owned);
    text.lines().rev().find_map(error).unwrap_or(plain)
}

#[test]
fn invalid_flags_are_rejected_as_by_etcd() {
    for flags in [
        &["--foo"][..],
        &["---x"],
        &["-=x"],
        &["--name"],
        &["stray"],
        &["--heartbeat-interval=x"],
        &["--max-txn-ops=-1"],
        &["--quota-backend-bytes=1g"],
        &["--strict-reconfig-check=foo"],
        &["--grpc-keepalive-interval=5"],
        &["--listen-client-urls=foo"],
        &["--listen-client-urls=http://127.0.0.1"],
        &["--listen-peer-urls=http://127.0.0.1:1/path"],
        &["--feature-gates=foo=true"],
        &["--listen-client-urls=http://example.com:1"],
        &["--listen-metrics-urls=http://example.com:1"],
        &["--listen-client-urls=http://127.0.0.1:1"],
        &["--advertise-client-urls=http://:1"],
        &[
            "--listen-peer-urls=http://127.0.0.1:0",
            "--listen-client-urls=http://127.0.0.1:1",
            "--advertise-client-urls=http://127.0.0.1:1",
            "--listen-client-http-urls=http://127.0.0.1:1",
        ],
        &["--initial-advertise-peer-urls=http://:1"],
        &["--heartbeat-interval=0"],
        &["--election-timeout=0"],
        &["--election-timeout=100"],
        &["--election-timeout=60000"],
        &["--peer-auto-tls", "--self-signed-cert-validity=0"],
        &["--log-format=foo"],
        &["--logger=foo"],
        &["--log-outputs=default,stdout"],
        &["--initial-cluster=default=http://localhost:2380", "--discovery-srv=example.test"],
        &["--discovery-token=a"],
    ] {
        let (found, expected) = (run(&quorate_path(), flags), run(&etcd_path(), flags));
        let text = String::from_utf8_lossy(&found.stderr).into_owned();
        assert_eq!(found.status.code(), expected.status.code(), "{flags:?}: {text}");
        assert_eq!(text.lines().next(), Some(etcd_error(&expected).as_str()), "{flags:?}");
        assert_eq!(text.contains("Usage:"), found.status.code() == Some(2), "{flags:?}: {text}");
    }
}

/// Login shells and service managers pass names and paths in arbitrary encodings.
#[test]
fn an_unrelated_environment_variable_may_be_invalid_utf8() {
    let mut command = Command::new(quorate_path());
    command.arg("--name=a").env_clear().env("ETCD_NAME", "b").env("REAL_NAME", OsStr::from_bytes(b"J\xfcrgen"));
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.starts_with("conflicting environment variable \"ETCD_NAME\""), "{text}");

    // Ignoring this variable would start an empty member in another directory.
    command.env("ETCD_DATA_DIR", OsStr::from_bytes(b"/srv/J\xfcrgen"));
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.starts_with("environment variable \"ETCD_DATA_DIR\" is not valid UTF-8"), "{text}");
}

#[test]
fn version_and_help_print_and_succeed() {
    let version = run(&quorate_path(), &["--version"]);
    assert!(version.status.success());
    let etcd = run(&etcd_path(), &["--version"]);
    let first = |output: &Output| String::from_utf8_lossy(&output.stdout).lines().next().map(str::to_owned);
    assert_eq!(first(&version), first(&etcd), "tools look for the version of etcd");
    let help = run(&quorate_path(), &["--help"]);
    assert!(help.status.success() && String::from_utf8_lossy(&help.stdout).contains("--listen-client-urls"));
}

/// A dedicated HTTP listener takes HTTP off the client listener, and a metrics listener serves only metrics and health.
#[test]
fn listeners_serve_what_their_flags_say() {
    let (http, metrics) = (Port::reserve(), Port::reserve());
    let http_url = format!("--listen-client-http-urls=http://{}", http.address());
    let metrics_url = format!("--listen-metrics-urls=http://{}", metrics.address());
    let server = Server::quorate(&[&http_url, &metrics_url]);
    for (address, path, expected) in [
        (server.address(), "/health", 404),
        (http.address(), "/health", 200),
        (http.address(), "/version", 200),
        (metrics.address(), "/metrics", 200),
        (metrics.address(), "/readyz", 200),
        (metrics.address(), "/version", 404),
    ] {
        assert_eq!(http_get(&address, path).unwrap().0, expected, "{address}{path}");
    }
}

/// Prevents DNS rebinding: a website must not reach a member through its visitors' browsers under its own host name.
#[test]
fn unlisted_hosts_are_rejected_as_by_etcd() {
    let flags = ["--host-whitelist=a.test,127.0.0.1"];
    let (etcd, quorate) = (Server::etcd(&flags), Server::quorate(&flags));
    let asked = |server: &Server, host: &str| {
        let response = try_http(server.address(), "GET /version", &[&format!("Host: {host}")], "").unwrap();
        (response.status, response.text())
    };
    for (host, status) in [("a.test", 200), ("a.test:80", 200), ("127.0.0.1", 200), ("b.test:80", 421), ("A.test", 421)]
    {
        let ((found, body), (expected, words)) = (asked(&quorate, host), asked(&etcd, host));
        assert_eq!((found, expected), (status, status), "{host}");
        // The bodies of successful responses may differ, because the cluster version may not be decided yet.
        assert!(status == 200 || body == words, "{host}: {body}");
    }
}
