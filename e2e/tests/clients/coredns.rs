//! CoreDNS serves names from the store, by its etcd plugin.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use quorate_e2e::kubernetes::Tools;
use quorate_fixtures::trial::{built, endpoints, holds, three_members};
use quorate_harness::tie;

use super::ELECTION;

/// On the loopback address of the run, which has it to itself.
const PORT: u16 = 5300;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coredns_serves_the_names_that_are_in_the_store() {
    let cluster = three_members(ELECTION).await;
    let members = endpoints(&cluster);
    let host = members[0].split(':').next().unwrap().to_owned();
    let urls = members.join(" http://");
    let dir = tempfile::tempdir().unwrap();
    let settings = dir.path().join("Corefile");
    let plugin = format!("etcd {{\n    path /skydns\n    endpoint http://{urls}\n  }}");
    std::fs::write(&settings, format!("skydns.test:{PORT} {{\n  bind {host}\n  {plugin}\n  errors\n}}\n")).unwrap();

    let mut command = Command::new(Tools::find().unwrap().program("coredns").unwrap());
    let mut server = tie(command.arg("-conf").arg(settings).stdout(Stdio::piped())).spawn().unwrap();
    // It prints its version once it listens, and would end with the reader of its output.
    let mut output = BufReader::new(server.stdout.take().unwrap()).lines();
    assert!(output.any(|line| line.unwrap().starts_with("CoreDNS-")), "the DNS server did not start");
    holds(cluster, Command::new(built("go/dns")).arg(format!("{host}:{PORT}")), 10);
    server.kill().unwrap();
    server.wait().unwrap();
}
