//! Tests of streaming commands in a shell's pipes and loops.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use super::side::Side;

#[test]
fn a_streaming_command_exits_when_its_reader_closes_the_pipe() {
    let mut side = Side::quorate();
    side.output(&["put", "a", "1"]);
    side.run(&["lease", "grant", "600"], "");
    for (arguments, first) in [
        (&["watch", "a", "--rev=2"][..], Some("PUT")),
        (&["lease", "keep-alive", "LEASE"], Some("lease")),
        // There is no candidate, so nothing is printed.
        (&["elect", "-l", "q"], None),
    ] {
        let mut child = side.command(arguments).spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        if let Some(first) = first {
            let mut line = String::new();
            out.read_line(&mut line).unwrap();
            assert!(line.starts_with(first), "{line}");
        }
        drop(out);
        assert_eq!(child.wait().unwrap().code(), Some(0), "{arguments:?}");
    }
}

#[test]
fn the_command_of_a_watch_leaves_standard_input_alone() {
    for side in [Side::quorate(), Side::etcd()] {
        side.output(&["put", "a", "1"]);
        let arguments = ["watch", "a", "--rev=2", "--", "/bin/sh", "-c", "read -r line; echo \"got $line.\""];
        let mut child = side.command(&arguments).stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"something\n").unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let output: Vec<String> = out.lines().take(4).map(Result::unwrap).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(output, ["PUT", "a", "1", "got ."]);
    }
}
