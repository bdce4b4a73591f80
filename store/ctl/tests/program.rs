//! Tests of the binary that need no server: exit codes, output streams, and the environment.
#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

use nix::pty::openpty;
use nix::sys::termios::{LocalFlags, tcgetattr};
use tokio::net::TcpSocket;

struct Ran {
    code: i32,
    out: String,
    err: String,
}

fn run(args: &[&str], environment: &[(&str, &str)]) -> Ran {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    // The developer's own settings must not reach the tests.
    for (name, _) in
        std::env::vars().filter(|(name, _)| name.starts_with("ETCDCTL_") || name.starts_with("QUORATECTL_"))
    {
        command.env_remove(name);
    }
    let output = command.args(args).envs(environment.iter().copied()).stdin(Stdio::null()).output().unwrap();
    Ran {
        code: output.status.code().unwrap(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

/// An address that refuses connections for as long as the socket is kept.
fn dead_endpoint() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

#[test]
fn errors_exit_with_etcdctls_codes_and_go_to_standard_error() {
    for (args, code, message) in [
        (&["put"][..], 128, "Error: put command needs 1 argument and input from stdin or 2 arguments\n"),
        (&["put", "a"], 128, "Error: put command needs 1 argument and input from stdin or 2 arguments\n"),
        (&["get", "a", "-w", "bogus"], 4, "Error: unsupported output format\n"),
        (&["put", "a", "1", "-w", "table"], 4, "Error: table not supported as output format\n"),
        (&["get", "a", "--count-only"], 128, "Error: --count-only is only for `--write-out=fields`\n"),
        (&["txn"], 3, "Error: EOF\n"),
        (&["watch"], 128, "Error: bad number of arguments\n"),
        (&["get", "a", "--endpoints", ""], 2, "Error: etcdclient: no available endpoints\n"),
        (&["lease", "grant", "abc"], 128, "Error: bad TTL (strconv.ParseInt: parsing \"abc\": invalid syntax)\n"),
        (&["compaction", "abc"], 1, "Error: strconv.ParseInt: parsing \"abc\": invalid syntax\n"),
        (&["get", "a", "--cacert", "/nonexistent"], 128, "Error: open /nonexistent: no such file or directory\n"),
        (&["bogus"], 1, "Error: unknown command \"bogus\" for \"quoratectl\"\nRun 'quoratectl --help' for usage.\n"),
    ] {
        let ran = run(args, &[]);
        assert_eq!((ran.code, ran.err.as_str(), ran.out.as_str()), (code, message, ""), "{args:?}");
    }
}

#[test]
fn an_unreachable_endpoint_is_named_in_the_timeout_error() {
    let (_nobody, endpoint) = dead_endpoint();
    for (args, code, out, err) in [
        (&["get", "a"][..], 1, "", "Error: context deadline exceeded\n"),
        (&["lease", "grant", "5"], 1, "", "Error: failed to grant lease (context deadline exceeded)\n"),
        (&["endpoint", "status"], 1, "", "(context deadline exceeded)\n"),
        (&["endpoint", "health"], 1, "", "Error: unhealthy cluster\n"),
    ] {
        let ran = run(args, &[("QUORATECTL_ENDPOINTS", &endpoint), ("ETCDCTL_COMMAND_TIMEOUT", "2s")]);
        assert_eq!((ran.code, ran.out.as_str()), (code, out), "{args:?}");
        assert!(ran.err.ends_with(err) && ran.err.contains(&endpoint), "{}", ran.err);
    }
}

#[test]
fn help_and_version_need_no_server_and_go_to_standard_output() {
    let help = run(&["help", "get"], &[]);
    assert_eq!((help.code, help.err.as_str()), (0, ""));
    assert!(help.out.contains("quoratectl get [options] <key> [range_end]"), "{}", help.out);
    let version = run(&["version"], &[]);
    assert!(version.out.starts_with("quoratectl version: ") && version.out.ends_with("API version: 3.7\n"));
    let options = run(&["options"], &[]);
    assert!(options.out.contains("  -w, --write-out string "), "{}", options.out);
}

/// Reads a terminal's output until it ends with `end`.
fn shown_until(terminal: &mut File, end: &str) -> String {
    let mut shown = Vec::new();
    while !shown.ends_with(end.as_bytes()) {
        let mut byte = [0];
        terminal.read_exact(&mut byte).unwrap();
        shown.extend(byte);
    }
    String::from_utf8(shown).unwrap()
}

#[test]
fn a_terminal_does_not_show_the_password_that_is_typed() {
    for (second, code, message) in [("two\n", 128, "Error: given passwords are different\n"), ("\x03", 130, "")] {
        let pty = openpty(None, None).unwrap();
        let mut terminal = File::from(pty.master);
        let child = Command::new(env!("CARGO_BIN_EXE_quoratectl"))
            .args(["user", "add", "ann"])
            .env_clear()
            .stdin(pty.slave.try_clone().unwrap())
            .stdout(pty.slave.try_clone().unwrap())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        assert_eq!(shown_until(&mut terminal, ": "), "Password of ann: ");
        terminal.write_all(b"one\n").unwrap();
        let shown = shown_until(&mut terminal, ": ");
        assert_eq!(shown, "\r\nType password of ann again for confirmation: ");
        terminal.write_all(second.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!((output.status.code(), String::from_utf8(output.stderr).unwrap().as_str()), (Some(code), message));
        assert!(tcgetattr(&pty.slave).unwrap().local_flags.contains(LocalFlags::ECHO | LocalFlags::ISIG));
    }
}

/// Each shell is asked what may follow `quoratectl lease g`.
#[cfg(feature = "system-tests")] // Needs zsh and fish.
#[test]
fn completion_in_each_shell_offers_what_may_come_next() {
    let bash = r#"source <("$0" completion bash); COMP_WORDS=("$0" lease g); COMP_CWORD=2; _quoratectl; echo "${COMPREPLY[@]}""#;
    // Without a terminal, stub zsh's function so that it prints its arguments.
    let zsh = r#"compdef() {}; _describe() { print -rl -- "${(@P)2}" }
        source <("$0" completion zsh); words=("$0" lease g); CURRENT=3; _quoratectl"#;
    let fish = r#"quoratectl completion fish | source; complete -C "quoratectl lease g""#;
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_quoratectl"));
    let path = format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());
    for (shell, script, expected) in [
        (&["bash"][..], bash, "grant\n"),
        (&["zsh", "-f"], zsh, "grant:Grants a lease with a TTL in seconds\n"),
        (&["fish", "--no-config"], fish, "grant\tGrants a lease with a TTL in seconds\n"),
    ] {
        let mut command = Command::new(shell[0]);
        command.args(&shell[1..]).args(["-c", script]).arg(program).env("PATH", &path);
        let output = command.output().unwrap_or_else(|error| panic!("{}: {error}: run `make setup`", shell[0]));
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected, "{shell:?}: {text}");
    }
}

#[test]
fn completion_scripts_are_for_shells_that_are_known() {
    for shell in ["bash", "fish", "zsh"] {
        let ran = run(&["completion", shell], &[]);
        assert!(ran.code == 0 && ran.out.contains("__complete"), "{shell}: {}", ran.err);
    }
    for (args, message) in [
        (&["completion"][..], "Error: accepts 1 arg(s), received 0\n"),
        (&["completion", "tcsh"], "Error: invalid argument \"tcsh\" for \"quoratectl completion\"\n"),
    ] {
        let ran = run(args, &[]);
        assert_eq!((ran.code, ran.err.as_str()), (1, message), "{args:?}");
    }
}
