//! Tests that `quoratectl` has every command and flag in the help of etcd's tools, with the same short form and the
//! same default.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use quorate_testkit::tool_path;

use super::side::{etcdctl, quoratectl};

/// The known differences, with their reasons.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("etcdutl snapshot restore --initial-cluster", "this member alone, also under another name and at other URLs"),
    ("etcdutl snapshot restore --initial-memory-map-size", "nothing is mapped into memory"),
];

/// A flag as a line of help describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Flag {
    short: Option<char>,
    takes_value: bool,
    default: Option<String>,
}

fn help(program: &Path, path: &[String]) -> String {
    let output = Command::new(program).args(path).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{program:?} {path:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Name and description of `  -w, --write-out string   set the output format (default "simple")`.
fn flag(line: &str) -> Option<(String, Flag)> {
    let line = line.trim_start();
    let (short, long) = match line.strip_prefix('-')?.split_once(", --") {
        Some((short, long)) if short.len() == 1 => (short.chars().next(), long),
        _ => (None, line.strip_prefix("--")?),
    };
    let (name, rest) = long.split_once(' ')?;
    let default = rest.rsplit_once("(default ").and_then(|(_, text)| text.strip_suffix(')'));
    Some((name.to_owned(), Flag { short, takes_value: !rest.starts_with(' '), default: default.map(str::to_owned) }))
}

fn flags(text: &str) -> BTreeMap<String, Flag> {
    text.lines().filter_map(flag).collect()
}

/// The names below headings such as `Available Commands:`.
fn commands(text: &str) -> Vec<String> {
    let mut is_list = false;
    let mut names = Vec::new();
    for line in text.lines() {
        match line.strip_prefix("  ") {
            Some(row) if is_list => names.extend(row.split_whitespace().next().map(str::to_owned)),
            Some(_) => {}
            None => is_list = line.to_lowercase().trim_end_matches(':').ends_with("commands"),
        }
    }
    names.retain(|name| name != "help");
    names
}

/// Compares all commands and flags of one of etcd's tools, and adds the differences to `different`.
fn compare(name: &str, program: &Path, different: &mut BTreeSet<String>) -> (usize, usize) {
    let ours = quoratectl();
    let everywhere = Command::new(&ours).arg("options").env_clear().output().unwrap();
    let everywhere = flags(&String::from_utf8(everywhere.stdout).unwrap());
    let (mut left, mut seen) = (vec![Vec::new()], (0, 0));
    while let Some(path) = left.pop() {
        let (theirs, found) = (help(program, &path), help(&ours, &path));
        let destination = [&[name.to_owned()], &path[..]].concat().join(" ");
        let usage = format!("\n  {}", [&["quoratectl".to_owned()], &path[..]].concat().join(" "));
        if !found.contains(&usage) {
            different.insert(destination);
            continue;
        }
        seen.0 += 1;
        let known: BTreeMap<String, Flag> = everywhere.clone().into_iter().chain(flags(&found)).collect();
        for (flag, expected) in flags(&theirs) {
            seen.1 += 1;
            if flag != "help" && known.get(&flag) != Some(&expected) {
                different.insert(format!("{destination} --{flag}"));
            }
        }
        left.extend(commands(&theirs).into_iter().map(|command| [&path[..], &[command]].concat()));
    }
    seen
}

#[test]
fn every_command_and_flag_of_etcds_tools_is_known() {
    let mut different = BTreeSet::new();
    let (commands, flags) = compare("etcdctl", &etcdctl(), &mut different);
    assert!(commands > 50 && flags > 100, "only {commands} commands and {flags} flags were found");
    let (commands, flags) = compare("etcdutl", &tool_path("etcdutl"), &mut different);
    assert!(commands > 8 && flags > 30, "only {commands} commands and {flags} flags were found");
    let expected: BTreeSet<String> = EXCEPTIONS.iter().map(|(destination, _)| (*destination).to_owned()).collect();
    assert_eq!(different, expected, "left: the actual differences; right: the known ones");
}

#[test]
fn the_flags_of_every_command_are_etcdctls() {
    let options = |program: &Path| {
        let output = Command::new(program).arg("options").env_clear().output().unwrap();
        flags(&String::from_utf8(output.stdout).unwrap())
    };
    let (found, expected) = (options(&quoratectl()), options(&etcdctl()));
    assert!(expected.len() > 15, "{expected:?}");
    for (name, flag) in expected {
        assert_eq!(found.get(&name), Some(&flag), "--{name}");
    }
}
