//! Our own command line, with leases that one member grants and the others know.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use quorate_e2e::kubernetes::workspace_program;
use quorate_fixtures::trial::{endpoints, three_members};

use super::ELECTION;

/// `quoratectl` at one member.
fn quoratectl(endpoint: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(workspace_program("quoratectl").unwrap());
    // Members that elect a leader on a busy machine let it wait.
    command.env_clear().arg(format!("--endpoints={endpoint}")).arg("--command-timeout=120s");
    command.args(arguments).stdin(Stdio::null());
    command
}

/// The output of a successful command.
fn output_of(endpoint: &str, arguments: &[&str]) -> String {
    let output = quoratectl(endpoint, arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The first lines of a command that does not exit on its own.
fn first_lines(endpoint: &str, arguments: &[&str], count: usize) -> Vec<String> {
    let mut child = quoratectl(endpoint, arguments).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().take(count).collect::<Result<_, _>>().unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_granted_at_one_member_is_renewed_queried_and_revoked_at_the_others_by_quoratectl() {
    let cluster = three_members(ELECTION).await;
    let &[one, two, three] = endpoints(&cluster).as_slice() else { panic!("three members") };

    let granted = output_of(one, &["lease", "grant", "600"]);
    let id = granted.split(' ').nth(1).unwrap().to_owned();
    assert_eq!(granted, format!("lease {id} granted with TTL(600s)\n"));
    assert_eq!(output_of(two, &["put", "--lease", &id, "leased", "value"]), "OK\n");
    assert_eq!(
        output_of(three, &["lease", "keep-alive", "--once", &id]),
        format!("lease {id} keepalived with TTL(600)\n")
    );
    for endpoint in [one, two, three] {
        assert_eq!(output_of(endpoint, &["get", "leased"]), "leased\nvalue\n");
        let reported = output_of(endpoint, &["lease", "timetolive", "--keys", &id]);
        let remaining = reported.strip_prefix(&format!("lease {id} granted with TTL(600s), remaining("));
        let (seconds, keys) =
            remaining.and_then(|rest| rest.split_once("s), ")).unwrap_or_else(|| panic!("{reported}"));
        assert!((500..=600).contains(&seconds.parse::<u32>().unwrap()), "{reported}");
        assert_eq!(keys, "attached keys([leased])\n");
        assert_eq!(output_of(endpoint, &["lease", "list"]), format!("found 1 leases\n{id}\n"));
    }
    assert_eq!(output_of(three, &["lease", "revoke", &id]), format!("lease {id} revoked\n"));
    for endpoint in [one, two, three] {
        assert_eq!(output_of(endpoint, &["get", "leased"]), "");
        assert_eq!(output_of(endpoint, &["lease", "timetolive", &id]), format!("lease {id} already expired\n"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_lives_as_long_as_quoratectl_keeps_it_and_takes_its_keys_along() {
    let cluster = three_members(ELECTION).await;
    let &[one, two, three] = endpoints(&cluster).as_slice() else { panic!("three members") };
    let granted = output_of(one, &["lease", "grant", "12"]);
    let id = granted.split(' ').nth(1).unwrap().to_owned();
    output_of(two, &["put", "--lease", &id, "leased", "value"]);
    // A third of the time between two of them: the fifth comes when the lease would have ended.
    let kept = first_lines(three, &["lease", "keep-alive", &id], 5);
    assert_eq!(kept, vec![format!("lease {id} keepalived with TTL(12)"); 5]);
    assert_eq!(output_of(one, &["get", "leased"]), "leased\nvalue\n");
    // No client renews the lease any more.
    let watched = first_lines(two, &["watch", "leased", "--rev", "1"], 5);
    assert_eq!(watched, ["PUT", "leased", "value", "DELETE", "leased"]);
    assert_eq!(output_of(three, &["lease", "timetolive", &id]), format!("lease {id} already expired\n"));
}
