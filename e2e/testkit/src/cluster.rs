//! A static cluster whose members can be killed, paused and restarted.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Instant;

use nix::sys::signal::Signal;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_harness::member_flags;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use crate::flags::STEADY;
use crate::paths::quorate_path;
use crate::ports::{Port, free_port};
use crate::process::{Process, READY, TIMEOUT};

/// A static cluster of Quorate members, which are addressed by index.
pub struct Cluster {
    members: Vec<Member>,
    _dir: TempDir,
}

struct Member {
    client: Port,
    arguments: Vec<String>,
    child: Option<Process>,
    log: PathBuf,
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
            let mut arguments = member_flags(&format!("m{n}"), &data, &client, peer, peer);
            arguments.extend([format!("--initial-cluster={}", all.join(",")), "--socket-reuse-port".to_owned()]);
            if count > 1 {
                arguments.push(STEADY.to_owned());
            }
            arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
            Member { client: port, arguments, child: None, log: data.with_extension("log") }
        };
        let mut members: Vec<Member> = (0..count).map(member).collect();
        let ready: Vec<mpsc::Receiver<()>> = members.iter_mut().map(Member::start).collect();
        let cluster = Cluster { members, _dir: dir };
        ready.iter().enumerate().for_each(|(n, ready)| cluster.await_ready(n, ready));
        cluster
    }

    fn await_ready(&self, n: usize, ready: &mpsc::Receiver<()>) {
        if ready.recv_timeout(TIMEOUT).is_err() {
            let log = std::fs::read_to_string(&self.members[n].log).unwrap_or_default();
            panic!("member {n} is not ready:\n{log}");
        }
    }

    /// Sends SIGKILL, and waits until the member has exited.
    pub fn kill(&mut self, n: usize) {
        self.members[n].child.take().expect("the member is running").kill();
    }

    pub fn restart(&mut self, n: usize) {
        let ready = self.members[n].start();
        self.await_ready(n, &ready);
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
            for n in (0..self.members.len()).filter(|n| Some(*n) != except && self.members[*n].child.is_some()) {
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
    fn start(&mut self) -> mpsc::Receiver<()> {
        let mut command = Command::new(quorate_path());
        command.args(&self.arguments).env_clear().stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = Process::spawn(&mut command);
        let stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let (sender, receiver) = mpsc::sync_channel(1);
        let mut log =
            std::fs::OpenOptions::new().create(true).append(true).open(&self.log).expect("the log can be created");
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                if line.contains(READY) {
                    let _ = sender.try_send(());
                }
                log.write_all(format!("{line}\n").as_bytes()).expect("the log is writable");
            }
        });
        self.child = Some(child);
        receiver
    }

    fn signal(&self, signal: Signal) {
        self.child.as_ref().expect("the member is running").signal(signal);
    }
}
