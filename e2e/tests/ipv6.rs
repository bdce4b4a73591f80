//! Three members in a network without IPv4, as in a Kubernetes of IPv6 alone. They have the flags that their pods would have: they listen on
//! `0.0.0.0`, and know each other by name.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_e2e::crash::namespace::Namespace;
use quorate_e2e::kubernetes::{Tools, run, workspace_program};
use quorate_harness::tie;
use quorate_testkit::Process;

const MEMBERS: [u16; 3] = [0, 1, 2];
/// A start takes well under a second; a machine that is busy with other tests may need longer.
const READY_TIMEOUT: Duration = Duration::from_secs(300);

fn address(member: u16) -> String {
    format!("fd00::{}", member + 1)
}

fn host(member: u16) -> String {
    format!("main-{member}.main-peers.team.svc")
}

/// All members share a network, so each has different ports.
fn client_url(host: &str, member: u16) -> String {
    format!("http://{host}:{}", 2_379 + 10 * member)
}

fn peer_url(host: &str, member: u16) -> String {
    format!("http://{host}:{}", 2_380 + 10 * member)
}

/// A network in which the members' names have addresses of IPv6, and nothing has one of IPv4.
fn network(dir: &Path) -> Namespace {
    let namespace = Namespace::create_with_network().unwrap();
    run(namespace.command("ip").args(["addr", "del", "127.0.0.1/8", "dev", "lo"])).unwrap();
    let mut hosts = String::new();
    for member in MEMBERS {
        let address = address(member);
        run(namespace.command("ip").args(["addr", "add", &format!("{address}/128"), "dev", "lo", "nodad"])).unwrap();
        hosts += &format!("{address} {}\n", host(member));
    }
    let file = dir.join("hosts");
    fs::write(&file, hosts).unwrap();
    run(namespace.command("mount").arg("--bind").arg(file).arg("/etc/hosts")).unwrap();
    namespace
}

fn start(namespace: &Namespace, dir: &Path, member: u16) -> Process {
    let (name, host) = (format!("main-{member}"), host(member));
    let cluster = MEMBERS.map(|member| format!("main-{member}={}", peer_url(&self::host(member), member))).join(",");
    let mut command: Command = namespace.command(workspace_program("quorate").unwrap());
    command.args([
        format!("--name={name}"),
        format!("--data-dir={}", dir.join(&name).display()),
        format!("--listen-client-urls={}", client_url("0.0.0.0", member)),
        format!("--advertise-client-urls={}", client_url(&host, member)),
        format!("--listen-peer-urls={}", peer_url("0.0.0.0", member)),
        format!("--initial-advertise-peer-urls={}", peer_url(&host, member)),
        format!("--initial-cluster={cluster}"),
    ]);
    Process::spawn(tie(command.stdout(Stdio::null()).stderr(Stdio::null())))
}

#[test]
fn members_and_clients_find_each_other_without_ipv4() {
    if !Path::new("/proc/net/if_inet6").exists() {
        println!("this machine has no IPv6");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let namespace = network(dir.path());
    let _members = MEMBERS.map(|member| start(&namespace, dir.path(), member));
    let etcdctl = Tools::find().unwrap().program("etcdctl").unwrap();
    let quoratectl = workspace_program("quoratectl").unwrap();
    let deadline = Instant::now() + READY_TIMEOUT;
    for member in MEMBERS {
        for (client, endpoint) in [
            (&quoratectl, client_url(&host(member), member)),
            (&etcdctl, client_url(&format!("[{}]", address(member)), member)),
        ] {
            let put = || run(namespace.command(client).args(["--endpoints", &endpoint, "put", "name", "main"]));
            let mut done = put();
            while done.is_err() && Instant::now() < deadline {
                done = put();
            }
            assert_eq!(done.unwrap(), "OK\n", "{endpoint}");
        }
    }
}
