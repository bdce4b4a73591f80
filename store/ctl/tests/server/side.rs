//! One side of a comparison: a Quorate or etcd server with its client.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_testkit::{
    Process, TIMEOUT, cached, etcd_path, free_address, quorate_path, single_member_flags, tool_path,
};

/// The path of a directory that does not exist yet.
pub fn new_dir(name: &str) -> PathBuf {
    static STARTED: AtomicU32 = AtomicU32::new(0);
    let number = STARTED.fetch_add(1, Ordering::Relaxed);
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}-{number}", std::process::id()));
    let _ = std::fs::remove_dir_all(&dir);
    dir
}

/// The script of Azurite's blob service, which Node.js runs.
pub fn azurite() -> PathBuf {
    cached("clients/azurite/node_modules/azurite/dist/src/blob/main.js")
}

pub fn quoratectl() -> PathBuf {
    env!("CARGO_BIN_EXE_quoratectl").into()
}

pub fn etcdctl() -> PathBuf {
    tool_path("etcdctl")
}

/// A server and the client that goes with it.
pub struct Side {
    program: PathBuf,
    server: Process,
    dir: PathBuf,
    client: PathBuf,
    pub address: String,
    /// The lease from the last `lease grant`.
    lease: String,
}

impl Side {
    pub fn quorate() -> Side {
        Side::start("quorate", &quorate_path(), &quoratectl())
    }

    pub fn etcd() -> Side {
        Side::start_etcd(&etcdctl())
    }

    /// An etcd server with `quoratectl` as its client.
    pub fn etcd_with_quoratectl() -> Side {
        Side::start_etcd(&quoratectl())
    }

    /// etcd serves before it has recorded its storage version, which its status and its snapshots report.
    fn start_etcd(client: &Path) -> Side {
        let side = Side::start("etcd", &etcd_path(), client);
        let deadline = Instant::now() + TIMEOUT;
        while !side.output(&["endpoint", "status", "-w", "json"]).contains(r#""storageVersion":"3.7.0""#) {
            assert!(Instant::now() < deadline, "etcd has no storage version");
        }
        side
    }

    /// Starts Quorate on the data directory of a restore for a member `a` at [`quorate_testkit::PEER`].
    pub fn quorate_on(dir: PathBuf) -> Side {
        Side::quorate_with(dir, &[])
    }

    /// The same with more flags.
    pub fn quorate_with(dir: PathBuf, flags: &[&str]) -> Side {
        Side::start_on("quorate", &quorate_path(), &quoratectl(), dir, flags)
    }

    fn start(name: &str, program: &Path, client: &Path) -> Side {
        Side::start_on(name, program, client, new_dir(name), &[])
    }

    fn start_on(name: &str, program: &Path, client: &Path, dir: PathBuf, flags: &[&str]) -> Side {
        let address = free_address();
        let server = Side::spawn(program, &dir, &address, flags);
        let (program, client) = (program.to_owned(), client.to_owned());
        let side = Side { program, server, dir, client, address, lease: String::new() };
        let deadline = Instant::now() + TIMEOUT;
        while !side.command(&["endpoint", "health"]).output().unwrap().status.success() {
            assert!(Instant::now() < deadline, "{name} is not ready");
        }
        side
    }

    fn spawn(program: &Path, dir: &Path, address: &str, flags: &[&str]) -> Process {
        let mut command = Command::new(program);
        command.args(single_member_flags(dir, &format!("http://{address}"))).args(flags);
        Process::spawn(command.env_clear().stdout(Stdio::null()).stderr(Stdio::null()))
    }

    /// Kills the server and starts it again, at the same address and on the same data.
    pub fn restart(&mut self) {
        self.restart_after(|_| {});
    }

    /// Like `restart`, but calls `change` on the data directory while the server is down.
    pub fn restart_after(&mut self, change: impl FnOnce(&Path)) {
        self.restart_with(&[], change);
    }

    /// The same with more flags.
    pub fn restart_with(&mut self, flags: &[&str], change: impl FnOnce(&Path)) {
        self.server.kill();
        change(&self.dir);
        self.server = Side::spawn(&self.program, &self.dir, &self.address, flags);
    }

    /// The server's data directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(&self.client, arguments)
    }

    fn command_of(&self, client: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(client);
        let endpoints = format!("--endpoints={}", self.address);
        command
            .env_clear()
            .arg(endpoints)
            // Both clients time out after 5 s by default, which a busy machine may exceed.
            .arg("--command-timeout=20s")
            .args(arguments.iter().map(|argument| argument.replace("LEASE", &self.lease)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command with this input. Returns its exit code and output, normalized so that two sides can be compared.
    pub fn run(&mut self, arguments: &[&str], input: &str) -> String {
        let mut child = self.command(arguments).stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
        let stdout = String::from_utf8(stdout).unwrap();
        if arguments.starts_with(&["lease", "grant"])
            && let Some(id) = stdout.split_whitespace().nth(1)
        {
            self.lease = id.to_owned();
        }
        let stderr = String::from_utf8(stderr).unwrap();
        let output: Vec<&str> = stderr.lines().filter(|line| !line.starts_with("{\"level\"")).collect();
        format!("exit code {:?}\n{}--\n{}", status.code(), self.blank(&stdout), self.blank(&output.join("\n")))
    }

    /// Starts a long-running command of either client.
    pub fn start_command(&self, client: &Path, arguments: &[&str]) -> Running {
        self.start_command_with(client, arguments, &[])
    }

    /// Like `start_command`, with additional environment variables.
    pub fn start_command_with(
        &self,
        client: &Path,
        arguments: &[&str],
        variables: &[(&'static str, String)],
    ) -> Running {
        let mut command = self.command_of(client, arguments);
        let mut child = Process::spawn(command.envs(variables.iter().cloned()).stderr(Stdio::inherit()));
        let out = BufReader::new(child.stdout.take().unwrap());
        Running { child, out }
    }

    /// The unmodified output of a short command.
    pub fn output(&self, arguments: &[&str]) -> String {
        let output = self.command(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// The first lines of a watch.
    pub fn watched(&self, arguments: &[&str], lines: usize) -> Vec<String> {
        let mut child = self.command(arguments).spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let read = out.lines().take(lines).map(|line| self.blank(&line.unwrap())).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        read
    }

    /// Replaces what always differs: the address, the binary's name, random ids, and durations.
    pub fn blank(&self, text: &str) -> String {
        let text = text.replace(&self.address, "ADDRESS").replace("quoratectl", "etcdctl");
        let is_word = |c: char| c.is_alphanumeric() || c == '.' || c == 'µ';
        let mut blanked = String::new();
        let mut word = String::new();
        for c in text.chars().chain(['\0']) {
            if is_word(c) {
                word.push(c);
                continue;
            }
            // A lease's remaining TTL depends on how long the earlier commands took.
            let is_left = c == ')' && blanked.ends_with("remaining(");
            blanked.push_str(if is_left { "TIME" } else { blank_word(&word) });
            word.clear();
            blanked.push(c);
        }
        blanked.trim_end_matches('\0').to_owned()
    }
}

fn blank_word(word: &str) -> &str {
    let number = word.trim_end_matches('.').trim_end_matches(['m', 'µ', 'n']).trim_end_matches('s');
    let number = number.trim_end_matches(['m', 'µ', 'n']);
    let is_duration = number.len() < word.len() && number.contains('.') && number.parse::<f64>().is_ok();
    let is_id = word.len() >= 12 && word.chars().all(|c| c.is_ascii_hexdigit());
    match (is_duration, is_id) {
        (true, _) => "TIME",
        (_, true) => "ID",
        _ => word,
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        self.server.kill();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// A command that runs until it is interrupted.
pub struct Running {
    child: Process,
    out: BufReader<ChildStdout>,
}

impl Running {
    /// Waits for the next line.
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.out.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    /// Sends a signal, and returns the exit code and the rest of the output.
    pub fn end(mut self, signal: Signal) -> (Option<i32>, String) {
        self.signal(signal);
        let mut rest = String::new();
        self.out.read_to_string(&mut rest).unwrap();
        (self.child.exit_code(), rest)
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
    }
}
