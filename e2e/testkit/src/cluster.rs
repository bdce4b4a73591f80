//! A static cluster whose members can be killed, paused and restarted.

use std::process::Command;
use std::time::Instant;

use nix::sys::signal::Signal;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_harness::{Process, member_flags};
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use crate::flags::{STEADY, TRANSFERS};
use crate::paths::quorate_path;
use crate::ports::{Port, free_port};
use crate::process::{TIMEOUT, await_ready, start_member};

/// A static cluster of Quorate members, which are addressed by index.
pub struct Cluster {
    members: Vec<Member>,
    _dir: TempDir,
}

struct Member {
    client: Port,
    process: Process,
    is_killed: bool,
}

impl Cluster {
    /// Bootstraps `count` members with these flags. Several members get [`STEADY`], unless a flag overrides it.
    pub fn start(count: usize, flags: &[&str]) -> Cluster {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let peers: Vec<String> = (0..count).map(|_| format!("http://127.0.0.1:{}", free_port())).collect();
        let all: Vec<String> = (0..count).map(|n| format!("m{n}={}", peers[n])).collect();
        let member = |n: usize| {
            let port = Port::reserve();
            let (client, peer) = (format!("http://{}", port.address()), &peers[n]);
            let data = dir.path().join(format!("m{n}"));
            let mut command = Command::new(quorate_path());
            command
                .env_clear()
                .env(TRANSFERS, "false")
                .args(member_flags(&format!("m{n}"), &data, &client, peer, peer))
                .args([&format!("--initial-cluster={}", all.join(",")), "--socket-reuse-port"])
                .args((count > 1).then_some(STEADY))
                .args(flags);
            Member { client: port, process: start_member(command, &data.with_extension("log")), is_killed: false }
        };
        let mut members: Vec<Member> = (0..count).map(member).collect();
        members.iter_mut().for_each(|member| await_ready(&mut member.process));
        Cluster { members, _dir: dir }
    }

    /// Sends SIGKILL, and waits until the member has exited.
    pub fn kill(&mut self, n: usize) {
        let member = &mut self.members[n];
        assert!(!member.is_killed, "member {n} is not running");
        member.process.kill();
        member.is_killed = true;
    }

    pub fn restart(&mut self, n: usize) {
        let member = &mut self.members[n];
        member.process.restart().expect("the member starts");
        member.is_killed = false;
        await_ready(&mut member.process);
    }

    /// Sends SIGSTOP.
    pub fn pause(&self, n: usize) {
        self.members[n].signal(Signal::SIGSTOP);
    }

    pub fn resume(&self, n: usize) {
        self.members[n].signal(Signal::SIGCONT);
    }

    /// Connects to the client listener of a member.
    pub async fn channel(&self, n: usize) -> Channel {
        let endpoint =
            Endpoint::try_from(format!("http://{}", self.members[n].client.address())).expect("the URL is valid");
        endpoint.connect().await.expect("the member listens")
    }

    /// Waits until member `by` reports a leader other than `except`, and returns its index.
    pub async fn leader(&self, by: usize, except: Option<usize>) -> usize {
        let mut asked = MaintenanceClient::new(self.channel(by).await);
        let until = Instant::now() + TIMEOUT;
        loop {
            let status = asked.status(pb::StatusRequest {}).await.expect("the member reports its status").into_inner();
            for n in (0..self.members.len()).filter(|n| Some(*n) != except && !self.members[*n].is_killed) {
                if status.leader != 0 && status.leader == self.id(n).await {
                    return n;
                }
            }
            assert!(Instant::now() < until, "no leader: {status:?}");
            tokio::task::yield_now().await;
        }
    }

    async fn id(&self, n: usize) -> u64 {
        let mut asked = MaintenanceClient::new(self.channel(n).await);
        let status = asked.status(pb::StatusRequest {}).await.expect("the member reports its status").into_inner();
        status.header.expect("a response has a header").member_id
    }
}

impl Member {
    fn signal(&self, signal: Signal) {
        assert!(!self.is_killed, "the member is not running");
        self.process.signal(signal).expect("the process takes the signal");
    }
}
