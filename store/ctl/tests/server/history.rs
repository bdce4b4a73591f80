//! Tests `log`, `diff`, `get --at`, `history`, `top` and the audit log against real members.

use std::process::{Command, Stdio};
use std::time::Instant;

use nix::sys::signal::Signal;
use quorate_testkit::try_http;
use quorate_testkit::{Process, free_port, quorate_path};
use serde_json::Value;

use super::destination::{TIMEOUT, TestDestination, revision};
use super::side::{Side, new_dir, quoratectl};

pub const RETAINED: &str = "--history-retention=1h";

pub fn retaining(flags: &[&str]) -> Side {
    Side::quorate_with(new_dir("history"), &[&[RETAINED, "--bcrypt-cost=4"], flags].concat())
}

/// Runs commands whose words are separated by spaces, and returns the output of the last.
pub fn run(server: &Side, commands: &[&str]) -> String {
    commands.iter().fold(String::new(), |_, command| server.output(&command.split(' ').collect::<Vec<_>>()))
}

/// The standard output and error of a command that must fail with this code.
pub fn fails(server: &Side, command: &str, code: i32) -> String {
    let output = server.command(&command.split(' ').collect::<Vec<_>>()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{command}: {text}");
    text
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The output of `log` without the times.
pub fn log(server: &Side, arguments: &str) -> Vec<String> {
    let text = run(server, &[&format!("log {arguments}")]);
    text.lines().map(|line| line.split_whitespace().skip(1).collect::<Vec<_>>().join(" ")).collect()
}

pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out: {what}");
    }
}

pub fn until_ready(server: &Side) {
    until("the member serves", || server.command(&["endpoint", "health"]).output().unwrap().status.success());
}

/// Enables authentication with `root`, and `app`, who may use `/app/`.
pub fn add_users(server: &Side) {
    run(server, &["user add root:r", "user grant-role root root", "user add app:a", "role add app"]);
    run(server, &["role grant-permission app readwrite /app/ --prefix", "user grant-role app app", "auth enable"]);
}

#[test]
fn retained_history_is_invisible_to_etcds_api_and_survives_a_restart() {
    let (mut ours, mut theirs) = (retaining(&[]), Side::etcd());
    for side in [&ours, &theirs] {
        run(
            side,
            &["put a 1", "put a 2", "put b 1", "del a", "put c 1", "compaction 6 --physical", "defrag", "put c 2"],
        );
    }
    for command in ["get a --rev=3", "watch a --rev=2", "get a z --rev=6", "compaction 5"] {
        let words: Vec<_> = command.split(' ').collect();
        assert_eq!(ours.run(&words, ""), theirs.run(&words, ""), "{command}");
    }
    let hash = |side: &Side| json_lines(&run(side, &["endpoint hashkv -w=json"]))[0][0]["HashKV"]["hash"].clone();
    assert_eq!(hash(&ours), hash(&theirs));
    ours.restart_with(&[RETAINED], |_| {});
    until_ready(&ours);
    assert_eq!(log(&ours, "a"), ["2 -@127.0.0.1 create a", "3 -@127.0.0.1 update a", "5 -@127.0.0.1 delete a"]);
    let time = json_lines(&run(&ours, &["log --revision=3 -w=json"]))[0]["time"].as_str().unwrap().to_owned();
    assert_eq!(run(&ours, &[&format!("get a z --at={time}")]), "a\n2\n");
    assert_eq!(log(&ours, &format!("--since={time} --until=4")).len(), 2);
    assert!(fails(&ours, "log --since=1000", 1).contains("revision 1000 does not exist yet"));
    assert!(run(&ours, &["diff a --from=2 --to=4"]).ends_with("-@127.0.0.1)\n  - 1\n  + 2\n"));
    let other = Side::etcd_with_quoratectl();
    assert!(fails(&other, "log", 1).contains("no history service"));
}

#[test]
fn history_ends_at_its_age_at_its_size_at_a_purge_and_without_retention_at_the_compaction() {
    let oldest = |server: &Side| json_lines(&run(server, &["history status -w=json"]))[0]["oldestRevision"].clone();
    // Compression leaves a text without repetitions as it is.
    let is_on_disk = |server: &Side| {
        run(server, &["defrag"]);
        Command::new("grep")
            .args(["-rq", "--include=*.sst", "Zq7xK2mWv9"])
            .arg(server.dir())
            .status()
            .unwrap()
            .success()
    };
    for flag in ["--history-retention=0s", "--history-retention=1s", "--history-retention-bytes=1", RETAINED] {
        let server = retaining(&[flag]);
        run(&server, &["put a Zq7xK2mWv9", "del a", "put b 1", "compaction 4"]);
        if flag == RETAINED {
            assert!(is_on_disk(&server) && oldest(&server) == 1);
            run(&server, &["history purge"]);
        }
        until(flag, || oldest(&server) == 4);
        assert!(fails(&server, "get a --at=2", 1).contains("starts at revision 4"), "{flag}");
        assert!(!is_on_disk(&server), "{flag}");
    }
}

#[test]
fn the_log_names_users_and_lease_expiries_and_needs_permission_to_read() {
    let server = retaining(&[]);
    add_users(&server);
    let lease = run(&server, &["--user=app:a lease grant 60"]).split(' ').nth(1).unwrap().to_owned();
    run(&server, &["--user=root:r put /other 1", &format!("--user=app:a put /app/a 1 --lease={lease}")]);
    run(&server, &[&format!("--user=root:r lease revoke {lease}")]);
    let mut follow = server.start_command(
        &quoratectl(),
        &["--user=app:a", "log", "/app/", "--prefix", "--follow", "--cause=lease-expiry"],
    );
    until("a lease outlives its put", || {
        let lease = run(&server, &["--user=app:a lease grant 2"]).split(' ').nth(1).unwrap().to_owned();
        server.command(&["--user=app:a", "put", "/app/b", "1", "--lease", &lease]).output().unwrap().status.success()
    });
    let line = follow.line();
    assert!(line.contains("(lease-expiry)") && line.ends_with("delete  /app/b"), "{line}");
    follow.end(Signal::SIGKILL);
    let expected = ["3 app@127.0.0.1 create /app/a", "4 root@127.0.0.1(lease-revoke) delete /app/a"];
    assert_eq!(log(&server, "--user=app:a /app/a"), expected);
    assert_eq!(log(&server, "--user=root:r --author=root -n=1"), expected[1..]);
    for command in [
        "log",
        "log /other",
        "diff --from=1",
        "get /other --at=2",
        "undo --revision=2 -y",
        "history purge",
        "top /app/",
    ] {
        assert!(fails(&server, &format!("--user=app:a {command}"), 1).contains("permission denied"), "{command}");
    }
    assert!(fails(&server, "history status", 1).contains("user name is empty"));
}

#[test]
fn a_restored_cluster_can_be_read_by_time_before_its_first_write() {
    let (source, destination) = (Side::quorate(), TestDestination::dir());
    run(&source, &["put a 1"]);
    destination.make(&source, &[]);
    let restored = destination.restore(&source, &[]);
    until("a time is recorded", || {
        json_lines(&run(&restored, &["history status -w=json"]))[0]["oldestTime"].is_string()
    });
    let before = jiff::Timestamp::now();
    run(&restored, &["del a"]);
    assert_eq!(run(&restored, &[&format!("get a --at={before}")]), "a\n1\n");
}

#[test]
fn the_audit_log_has_each_change_once_across_compactions_and_crashes_and_no_value() {
    let scratch = tempfile::tempdir().unwrap();
    let (file, flag) = (scratch.path().join("audit"), format!("--audit-log={}/audit", scratch.path().display()));
    let mut server = Side::quorate_with(new_dir("audit"), &[&flag]);
    for _ in 0..3 {
        run(&server, &["put a secret", "put b secret", "del a c"]);
        run(&server, &[&format!("compaction {} --physical", revision(&server)), "put c secret"]);
        server.restart_with(&[&flag], |_| {});
        until_ready(&server);
    }
    let ids = || -> Vec<String> {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(!text.contains("secret"));
        let lines = json_lines(&text[..text.rfind('\n').map_or(0, |end| end + 1)]);
        lines
            .iter()
            .map(|line| format!("{}.{} {}", line["revision"], line["index"], line["key"].as_str().unwrap()))
            .collect()
    };
    let round = |first: i64| {
        [(0, 0, "a"), (1, 0, "b"), (2, 0, "a"), (2, 1, "b"), (3, 0, "c")]
            .map(|(later, index, key)| format!("{}.{index} {key}", first + later))
    };
    until("the last change is logged", || ids().last().is_some_and(|last| last == "13.0 c"));
    assert_eq!(ids(), [round(2), round(6), round(10)].concat());
}

#[test]
fn an_audit_log_that_was_cut_and_fell_behind_reports_a_gap_that_includes_the_cut_revision() {
    let scratch = tempfile::tempdir().unwrap();
    let (file, flag) = (scratch.path().join("audit"), format!("--audit-log={}/audit", scratch.path().display()));
    let (mut server, text) =
        (Side::quorate_with(new_dir("audit"), &[&flag]), || std::fs::read_to_string(&file).unwrap());
    run(&server, &["put a 1", "put b 1", "del a c"]);
    until("the deletions are logged", || text().matches('\n').count() == 4);
    server.restart_after(|_| std::fs::write(&file, &text()[..text().len() - 20]).unwrap());
    until_ready(&server);
    run(&server, &["put c 1", "put d 1", "compaction 6 --physical", "put e 1", "defrag"]);
    server.restart_with(&[&flag], |_| {});
    until("the log continues", || text().ends_with('\n') && text().contains(r#""key":"e""#));
    let lines = json_lines(&text());
    assert_eq!(
        (lines.len(), [&lines[3]["firstRevision"], &lines[3]["revision"]].map(Value::as_i64)),
        (5, [Some(4), Some(6)])
    );
}

#[test]
fn the_audit_log_has_the_new_changes_when_a_recovery_reuses_its_revisions() {
    let scratch = tempfile::tempdir().unwrap();
    let (flag, copy) = (format!("--audit-log={}/audit", scratch.path().display()), scratch.path().join("copy"));
    let keys = || -> String {
        let text = std::fs::read_to_string(scratch.path().join("audit")).unwrap();
        text.lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok()?["key"].as_str().map(str::to_owned))
            .collect()
    };
    let mut server = Side::quorate_with(new_dir("audit"), &[&flag]);
    run(&server, &["put a 1"]);
    until("the first change is logged", || keys() == "a");
    server.restart_with(&[&flag], |data| {
        assert!(Command::new("cp").arg("-a").args([data, &copy]).status().unwrap().success())
    });
    until_ready(&server);
    run(&server, &["put l 1"]);
    until("the lost change is logged", || keys() == "al");
    server.restart_after(|data| {
        std::fs::remove_dir_all(data).unwrap();
        assert!(Command::new("cp").arg("-a").args([&copy, data]).status().unwrap().success());
    });
    until_ready(&server);
    run(&server, &["put b 1", "put c 1"]);
    server.restart_with(&[&flag], |_| {});
    until("the new changes are logged", || keys().ends_with('c'));
    assert_eq!(keys(), "albc");
}

#[test]
fn a_blocked_audit_log_does_not_block_a_physical_compaction_or_a_purge() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("pipe");
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let _unread = std::fs::File::options().read(true).write(true).open(&path).unwrap();
    let (server, key) =
        (Side::quorate_with(new_dir("audit"), &[&format!("--audit-log={}", path.display())]), "k".repeat(100_000));
    run(
        &server,
        &[&format!("put {key} 1"), &format!("del {key}"), "put a 1", "compaction 4 --physical", "history purge"],
    );
}

#[test]
fn a_purge_before_a_time_fails_if_older_revisions_have_no_commit_time() {
    let (etcd, dir) = (Side::etcd(), new_dir("imported"));
    run(&etcd, &["put secret 1", "del secret"]);
    let (file, before) = (dir.with_extension("db"), format!("history purge --before={}", jiff::Timestamp::now()));
    run(&etcd, &[&format!("snapshot save {}", file.display())]);
    let native = retaining(&[]);
    run(&native, &[&format!("snapshot restore {} --data-dir={}", file.display(), dir.display())]);
    std::fs::remove_file(file).unwrap();
    let imported = Side::quorate_on(dir);
    for server in [&native, &imported] {
        run(server, &["put later 1", "put later 2"]);
    }
    assert!(!imported.command(&before.split(' ').collect::<Vec<_>>()).output().unwrap().status.success());
    run(&native, &["compaction 3", "history purge", &before]);
}

#[test]
fn a_standby_has_no_history_before_its_seed_and_leaves_undo_to_its_source() {
    let source = retaining(&[]);
    run(&source, &["put a 1", "put a 2", "put a 3", "compaction 4", "put a 4"]);
    let standby =
        retaining(&[&format!("--standby-source=http://{}", source.address), "--initial-cluster-token=standby"]);
    run(&source, &["put b 1"]);
    until("the standby follows", || standby.command(&["get", "b", "--at=6"]).output().unwrap().status.success());
    assert!(fails(&standby, "get a --at=2", 1).contains("starts at revision 4"));
    assert_eq!(run(&standby, &["get a --at=4"]), "a\n3\n");
    assert!(fails(&standby, "undo --revision=6 -y", 1).contains("against its source"));
}

#[test]
fn a_v2_write_names_its_user() {
    let scratch = tempfile::tempdir().unwrap();
    let server = retaining(&["--enable-v2", &format!("--audit-log={}/audit", scratch.path().display())]);
    add_users(&server);
    try_http(&server.address, "PUT /v2/keys/app/a?value=1", &["Authorization: Basic YXBwOmE="], "").unwrap();
    until("the write is logged", || {
        std::fs::read_to_string(scratch.path().join("audit")).unwrap().contains(r#""user":"app""#)
    });
}

#[test]
fn top_attributes_requests_watchers_and_size() {
    let server = retaining(&[]);
    add_users(&server);
    run(&server, &["--user=root:r put /big/key/a 0123456789", "--user=app:a put /app/x/a 1"]);
    let mut watch = server.start_command(&quoratectl(), &["--user=app:a", "watch", "/app/w/", "/app/y", "--rev=1"]);
    assert_eq!(watch.line(), "PUT");
    let mut top = server.command(&["--user=root:r", "top", "--interval=1s", "-w=json"]).spawn().unwrap();
    until("top exits", || {
        run(&server, &["--user=app:a get /app/x/a"]);
        top.try_wait().unwrap().is_some()
    });
    let report: Value = serde_json::from_slice(&top.wait_with_output().unwrap().stdout).unwrap();
    let row = |table: &str, name: &str| {
        report[table].as_array().unwrap().iter().find(|row| row["name"] == name).unwrap().clone()
    };
    let is_positive = |value: &Value| value.as_f64().unwrap() > 0.0;
    for row in [row("users", "app"), row("clients", "127.0.0.1"), row("prefixes", "/app/x/")] {
        assert!(
            ["requestsPerSecond", "receivedBytesPerSecond", "sentBytesPerSecond"]
                .iter()
                .all(|name| is_positive(&row[name])),
            "{row}"
        );
    }
    assert_eq!([row("users", "app")["watchers"].clone(), row("prefixes", "/app/w/")["watchers"].clone()], [1, 1]);
    assert!(row("prefixes", "/big/key/")["keys"] == 1 && is_positive(&row("prefixes", "/big/key/")["storedBytes"]));
    watch.end(Signal::SIGKILL);
}

#[test]
fn top_works_through_a_grpc_proxy_that_advertises_an_unreachable_address() {
    let (server, address) = (Side::quorate(), format!("127.0.0.1:{}", free_port()));
    run(&server, &["put /app/a 1"]);
    let mut proxy = Command::new(quorate_path());
    proxy.args(["grpc-proxy", "start", "--listen-addr", &address, "--endpoints", &server.address]);
    proxy.arg(format!("--advertise-client-url=127.0.0.1:{}", free_port())).stderr(Stdio::null());
    let _proxy = Process::listening(&mut proxy, &address);
    let top = Command::new(quoratectl()).args(["--endpoints", &address, "top", "--interval=1s", "-w=json"]).output();
    let top = top.unwrap();
    assert!(top.status.success() && String::from_utf8_lossy(&top.stdout).contains("/app/"), "{top:?}");
}

/// `scripts/console.sh test` uses the console in a browser.
#[test]
fn the_console_serves_its_page_to_loopback_and_its_data_only_with_the_token() {
    let server = retaining(&[]);
    run(&server, &["put /a/b 1"]);
    let mut console = server.start_command(&quoratectl(), &["ui", "--port=0"]);
    let url = console.line();
    let (address, token) = url.strip_prefix("http://").unwrap().split_once("/#token=").unwrap();
    let get = |path: &str, host: &str, token: &str| {
        let headers = [&*format!("Host: {host}"), &format!("Authorization: Bearer {token}")];
        try_http(address, &format!("GET {path}"), &headers, "").unwrap()
    };
    let (page, tree) = (get("/", address, ""), get("/api/tree?key=/a/", address, token));
    let rejected = [get("/api/tree", address, "wrong").status, get("/api/tree", "rebound.example", token).status];
    assert_eq!((page.status, tree.status, rejected), (200, 200, [401, 403]));
    assert!(page.header("content-security-policy").unwrap().contains("default-src 'none'"));
    let (page, tree) = (page.text(), tree.text());
    assert!(page.contains("console.js") && tree.contains(r#""key":"/a/b""#), "{page}\n{tree}");
    console.end(Signal::SIGKILL);
}

#[test]
fn a_followed_log_continues_after_a_compaction_has_overtaken_it() {
    let server = Side::quorate();
    run(&server, &["put a 1"]);
    let mut follow = server.start_command(&quoratectl(), &["log", "a", "--follow"]);
    assert!(follow.line().ends_with("create  a"));
    follow.signal(Signal::SIGSTOP);
    run(&server, &["put b 1", "put b 2", "compaction 4 --physical", "del a"]);
    follow.signal(Signal::SIGCONT);
    assert!(follow.line().ends_with("delete  a"));
    follow.end(Signal::SIGKILL);
}

#[test]
fn a_start_without_the_flag_keeps_the_retention_and_a_purge_names_other_copies() {
    let mut server = retaining(&[]);
    // The purge takes long enough for the setting to be recorded.
    run(&server, &["history purge", "put a 1", "put a 2", "compaction 3"]);
    server.restart_with(&[], |data| std::fs::write(data.join("old.db"), "1").unwrap());
    until_ready(&server);
    assert!(fails(&server, "history purge --before=30", 1).contains("does not exist yet"));
    assert_eq!(run(&server, &["defrag", "put a 3", "get a --at=2"]), "a\n1\n");
    let output = fails(&server, "history purge --before=4", 1);
    assert!(output.contains("old.db on member") && output.contains("not compacted"), "{output}");
}
