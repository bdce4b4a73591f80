//! Errors, logs and help texts name only commands and flags that exist: the sources are read as text and compared with the tables.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quoratectl::command_tree::{self, Body, Command};
use quoratectl::settings;

/// The source directories with user-facing text, relative to the repository root.
const SOURCES: [&str; 5] = ["store/core/src", "store/server/src", "store/ctl/src", "store/backup/src", "operator/src"];
/// Flags that are in no table: built-in ones, those of `kubectl` and its plugin, of the proxies and of the v2 commands, and a placeholder.
const NOT_IN_TABLES: [&str; 14] = [
    "advertise-client-url",
    "listen-addr",
    "backup-dir",
    "help",
    "version",
    "print-flags-doc",
    "copy-loader",
    "cascade",
    "clusterrole",
    "member",
    "selector",
    "type",
    "wait",
    "x",
];

fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Collects the non-test code of a file or a directory tree, with each string joined onto one line.
fn texts(path: &Path, found: &mut Vec<(PathBuf, String)>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            texts(&entry.unwrap().path(), found);
        }
        return;
    }
    let is_test = path.components().any(|part| ["tests", "tests.rs"].iter().any(|name| part.as_os_str() == *name));
    if is_test || path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let joined: String =
        lines.flat_map(|line| line.strip_suffix('\\').map_or([line, "\n"], |part| [part, ""])).collect();
    found.push((path.to_owned(), joined));
}

/// The word of lower-case letters, digits and dashes at the start of a text.
fn word(text: &str) -> &str {
    let end = text.find(|c: char| !(c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')).unwrap_or(text.len());
    text[..end].trim_end_matches('-')
}

fn flags_below(commands: &[Command], found: &mut BTreeSet<String>) {
    for command in commands {
        found
            .extend(command.flags.iter().flat_map(|flag| [Some(flag.name), flag.alias()]).flatten().map(str::to_owned));
        if let Body::Commands(below) = command.body {
            flags_below(below, found);
        }
    }
}

/// Whether these words are a whole command, whatever arguments follow.
fn is_command(mut words: std::str::SplitWhitespace, commands: &[Command]) -> bool {
    let name =
        words.by_ref().map(|given| if given.starts_with('-') { "" } else { word(given) }).find(|name| !name.is_empty());
    commands.iter().find(|command| Some(command.name) == name).is_some_and(|command| match command.body {
        Body::Action(_) => true,
        Body::Commands(below) => is_command(words, below),
    })
}

#[test]
fn every_text_names_commands_and_flags_that_exist() {
    let mut flags: BTreeSet<String> = NOT_IN_TABLES.iter().map(|name| (*name).to_owned()).collect();
    flags.extend(settings::GLOBAL.iter().map(|flag| flag.name.to_owned()));
    flags_below(command_tree::ALL, &mut flags);
    let page = fs::read_to_string(top().join("docs/flags.md")).unwrap();
    flags.extend(page.lines().filter_map(|line| line.strip_prefix("| `--")).map(|rest| word(rest).to_owned()));
    assert!(flags.contains("data-dir") && flags.contains("peer-urls"), "the tables were not understood: {flags:?}");

    let mut found = Vec::new();
    SOURCES.iter().for_each(|dir| texts(&top().join(dir), &mut found));
    // The kubectl plugin has its own flags, and passes others to `kubectl`.
    found.retain(|(path, _)| !path.parent().is_some_and(|dir| dir.ends_with("ctl/src/plugin")));
    let mut unknown = Vec::new();
    let (mut named_flags, mut named_commands) = (0, 0);
    for (path, text) in &found {
        for (start, _) in text.match_indices("--") {
            let name = word(&text[start + 2..]);
            let is_flag = name.starts_with(|c: char| c.is_ascii_lowercase())
                && !text[..start].ends_with(|c: char| c == '-' || c.is_alphanumeric());
            named_flags += usize::from(is_flag);
            if is_flag && !flags.contains(name) {
                unknown.push(format!("{}: --{name}", path.display()));
            }
        }
        for (start, program) in text.match_indices("quoratectl ") {
            let rest = &text[start + program.len()..];
            let call = &rest[..rest.find(['`', '"', ')', '\n', ',', ';']).unwrap_or(rest.len())];
            named_commands += 1;
            // The help of the v2 commands is generated from their own table.
            if !path.ends_with("v2/mod.rs") && !is_command(call.split_whitespace(), command_tree::ALL) {
                unknown.push(format!("{}: quoratectl {call}", path.display()));
            }
        }
    }
    assert!(
        named_flags > 100 && named_commands > 3,
        "only {named_flags} flags and {named_commands} commands were found"
    );
    assert!(unknown.is_empty(), "these do not exist:\n  {}", unknown.join("\n  "));
}
