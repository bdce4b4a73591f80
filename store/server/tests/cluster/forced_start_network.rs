//! Tests which failures of name servers and routes `--force-new-cluster` accepts as a sign of a lost peer. Each test has its own network
//! namespace.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use quorate_testkit::Member;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Packet, QTYPE, RCODE, ResourceRecord, TYPE};

use crate::forced_start::{assert_start_rejected, delete_rejection};

const REJECTED: &str = "a member may be running at http://";
const RESOLV_CONF: &str = "nameserver 127.0.0.1\noptions timeout:1 attempts:1\n";

fn run(program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn replace_in_etc(dir: &Path, name: &str, content: &str) {
    std::fs::write(dir.join(name), content).unwrap();
    run("mount", &["--bind", dir.join(name).to_str().unwrap(), &format!("/etc/{name}")]);
}

/// Isolates this thread and what it starts, and returns a stopped member that has the flag and a peer at `host`.
async fn survivor(dir: &Path, host: &str) -> Member {
    quorate_testkit::isolate_mounts();
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    run("ip", &["link", "set", "lo", "up"]);
    // In this order, `getaddrinfo` reports a failure of the name server as an unknown name.
    for (name, content) in [("resolv.conf", RESOLV_CONF), ("nsswitch.conf", "hosts: dns files\n")] {
        replace_in_etc(dir, name, content);
    }
    let mut member = Member::static_cluster(dir, 1).remove(0);
    member.start();
    member.put("k", "v").await;
    member.kill();
    let members = format!("--initial-cluster={}={},peer=http://{host}:2380", member.name, member.peer_url());
    member.with_flag(&members).with_flag("--force-new-cluster")
}

/// Responds with these codes to queries for A and for AAAA of `peer.test`, whose only record is `address`. Other names are unknown.
fn serve_names(socket: &UdpSocket, [a, aaaa]: [RCODE; 2], address: Option<Ipv4Addr>) {
    let mut buffer = [0; 512];
    // An empty datagram stops the server.
    while let Ok((length @ 1.., client)) = socket.recv_from(&mut buffer) {
        let mut reply = Packet::parse(&buffer[..length]).unwrap().into_reply();
        reply.set_flags(simple_dns::PacketFlag::RECURSION_AVAILABLE);
        let is_for_a = reply.questions[0].qtype == QTYPE::TYPE(TYPE::A);
        let name = reply.questions[0].qname.clone();
        let is_known = name.to_string() == "peer.test";
        *reply.rcode_mut() = match (is_known, is_for_a) {
            (false, _) => RCODE::NameError,
            (true, true) => a,
            (true, false) => aaaa,
        };
        if let Some(address) = address.filter(|_| is_known && is_for_a) {
            reply.answers.push(ResourceRecord::new(name, CLASS::IN, 0, RData::A(address.into())));
        }
        socket.send_to(&reply.build_bytes_vec().unwrap(), client).unwrap();
    }
}

#[tokio::test]
async fn an_unknown_name_counts_as_a_lost_peer_but_a_failure_of_the_name_server_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = survivor(dir.path(), "peer").await;
    std::fs::write(dir.path().join("resolv.conf"), format!("{RESOLV_CONF}search test\n")).unwrap();
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    let name_server = |codes, address| {
        let socket = socket.try_clone().unwrap();
        std::thread::spawn(move || serve_names(&socket, codes, address))
    };
    // No server reads the socket yet.
    assert_start_rejected(&mut member, REJECTED).await;
    delete_rejection(&member);
    let (failure, empty) = (RCODE::ServerFailure, RCODE::NoError);
    let refusing = Some(Ipv4Addr::new(127, 0, 0, 9));
    let without_records = [[failure, failure], [failure, empty], [empty, failure], [RCODE::Refused; 2]];
    for (codes, address) in without_records.map(|codes| (codes, None)).into_iter().chain([([empty, failure], refusing)])
    {
        let server = name_server(codes, address);
        assert_start_rejected(&mut member, REJECTED).await;
        delete_rejection(&member);
        socket.send_to(&[], "127.0.0.1:53").unwrap();
        server.join().unwrap();
    }
    assert!(member.log().contains("lookup peer.test. on 127.0.0.1:53: server misbehaving"), "{}", member.log());
    name_server([RCODE::NameError; 2], None);
    member.start();
    member.put("alone", "v").await;
}

#[tokio::test]
async fn a_failure_for_a_search_domain_from_the_environment_does_not_count_as_a_lost_peer() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = survivor(dir.path(), "peer").await.with_environment("LOCALDOMAIN", Path::new("test other"));
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    std::thread::spawn(move || serve_names(&socket, [RCODE::ServerFailure; 2], None));
    assert_start_rejected(&mut member, REJECTED).await;
    assert!(member.log().contains("lookup peer.test. on"), "{}", member.log());
}

#[tokio::test]
async fn the_check_waits_for_the_second_name_server() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = survivor(dir.path(), "peer.test.").await;
    std::fs::write(dir.path().join("resolv.conf"), "nameserver 127.0.0.2\nnameserver 127.0.0.1\noptions timeout:3\n")
        .unwrap();
    let [_silent, socket] = ["127.0.0.2:53", "127.0.0.1:53"].map(|address| UdpSocket::bind(address).unwrap());
    std::thread::spawn(move || serve_names(&socket, [RCODE::NameError; 2], None));
    member.start();
    member.put("alone", "v").await;
}

#[tokio::test]
async fn a_missing_or_rejecting_route_does_not_count_as_a_lost_peer() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = survivor(dir.path(), "192.0.2.1").await;
    assert_start_rejected(&mut member, REJECTED).await;
    for kind in ["unreachable", "prohibit", "blackhole"] {
        delete_rejection(&member);
        run("ip", &["route", "replace", kind, "192.0.2.0/24"]);
        assert_start_rejected(&mut member, REJECTED).await;
    }
}

/// Adds a link to 192.0.2.0/24, on which no machine responds.
fn add_empty_link() {
    run("ip", &["link", "add", "near", "up", "type", "veth", "peer", "name", "far"]);
    run("ip", &["link", "set", "far", "up"]);
    run("ip", &["address", "add", "192.0.2.2/24", "dev", "near"]);
}

#[tokio::test]
async fn a_refusing_or_silent_address_does_not_count_while_another_address_of_the_peer_has_no_route() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = survivor(dir.path(), "peer.test").await;
    add_empty_link();
    replace_in_etc(dir.path(), "hosts", "");
    for address in ["127.0.0.9", "192.0.2.1"] {
        std::fs::write(dir.path().join("hosts"), format!("{address} peer.test\n2001:db8::1 peer.test\n")).unwrap();
        assert_start_rejected(
            &mut member,
            &format!("{REJECTED}peer.test:2380, which cannot be queried ([2001:db8::1]"),
        )
        .await;
        delete_rejection(&member);
    }
    // The lookup for IPv6 now fails, because no name server runs.
    std::fs::write(dir.path().join("hosts"), "127.0.0.9 peer.test\n").unwrap();
    member.start();
    member.put("alone", "v").await;
}

#[tokio::test]
async fn a_name_that_also_resolves_to_this_member_does_not_hide_its_other_addresses() {
    let dir = tempfile::tempdir().unwrap();
    let member = survivor(dir.path(), "peer.test").await;
    let members =
        format!("{}={},peer={}", member.name, member.peer_url(), member.peer_url().replace("127.0.0.1", "peer.test"));
    let mut member = member.with_flag(&format!("--initial-cluster={members}"));
    replace_in_etc(dir.path(), "hosts", "127.0.0.1 peer.test\n2001:db8::1 peer.test\n");
    assert_start_rejected(&mut member, "a member may be running at http://peer.test").await;
    delete_rejection(&member);
    std::fs::write(dir.path().join("hosts"), "127.0.0.1 peer.test\n").unwrap();
    member.start();
    member.put("alone", "v").await;
}

#[tokio::test]
async fn localhost_counts_as_a_stopped_peer_on_a_machine_without_ipv6() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = survivor(dir.path(), "localhost").await;
    replace_in_etc(dir.path(), "hosts", "127.0.0.1 localhost\n::1 localhost\n");
    run("ip", &["-6", "address", "flush", "dev", "lo"]);
    member.start();
    member.put("alone", "v").await;
}

#[tokio::test]
async fn a_powered_off_machine_on_the_same_link_counts_as_a_lost_peer() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = survivor(dir.path(), "192.0.2.1").await;
    add_empty_link();
    // ARP then fails after 1.5 s, before the connect timeout, as it does if another process has started the resolution.
    run("ip", &["ntable", "change", "name", "arp_cache", "dev", "near", "retrans", "500"]);
    member.start();
    member.put("alone", "v").await;
}
