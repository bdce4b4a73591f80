//! Runs the commands of `docs/backups.md` exactly as written: a cluster is backed up, followed and verified, and loses a key by mistake.
//! Then it is restored by each command of the table, as three members, and in the drill.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_e2e::crash::process::server_binary;
use quorate_e2e::kubernetes::workspace_program;
use quorate_harness::tie;

/// Time limit, far more than this takes on a busy machine.
const SECONDS_MAX: &str = "900";

/// The code blocks of a page in this language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let begin = format!("```{language}\n");
    page.split(&begin).skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

#[test]
fn every_command_of_the_page_does_what_it_says() {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/backups.md")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let member_dir = |name: &str| dir.path().join(name);
    let [begin, cluster, drill] = blocks(&page, "bash")[..] else { panic!("the page has other blocks") };
    // A line starts with five fields for the time, and one for the user.
    let cron =
        blocks(&page, "cron")[0].lines().filter_map(|line| line.split_once("quorate  ")).map(|(_, command)| command);
    let cron: Vec<&str> = cron.collect();
    let follow = blocks(&page, "ini")[0].lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/")).unwrap();
    let restores: Vec<&str> = page
        .lines()
        .filter_map(|line| line.split_once("| `quoratectl backup restore "))
        .map(|(_, rest)| rest.strip_suffix("` |").unwrap())
        .collect();
    assert_eq!((cron.len(), restores.len()), (2, 4));
    let restores: Vec<String> = restores.iter().map(|rest| format!("quoratectl backup restore {rest}")).collect();
    for (name, commands) in [
        ("begin", begin),
        ("cron", cron.join("\n").as_str()),
        ("follow", follow),
        ("restores", restores.join("\n").as_str()),
        ("cluster", cluster),
        ("drill", drill),
    ] {
        fs::write(member_dir(&format!("page.{name}")), format!("{}\n", commands.trim_end())).unwrap();
    }
    fs::create_dir(member_dir("bin")).unwrap();
    symlink(server_binary().unwrap(), member_dir("bin/quorate")).unwrap();
    symlink(workspace_program("quoratectl").unwrap(), member_dir("bin/quoratectl")).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/backups/follow.sh");
    // The script gets its own network and its own /srv, and all its processes end with it.
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "timeout",
        SECONDS_MAX,
        "bash",
    ]);
    let path = format!("{}:{}", member_dir("bin").display(), std::env::var("PATH").unwrap());
    command.arg(script).env("PATH", path).current_dir(dir.path()).stdin(Stdio::null());
    let output = tie(&mut command).output().unwrap();
    assert!(output.status.success(), "{}; it said:\n{}", output.status, String::from_utf8_lossy(&output.stderr));
}
