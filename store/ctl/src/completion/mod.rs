//! Shell completion: a script for each shell, which calls `quoratectl` for candidates, and the code that computes them.

pub use crate::compat::in_completion::*;

use bytes::Bytes;

use crate::command_tree::{ALL, Action, Body};
use crate::flags::{Flag, Kind};
use crate::program::{first_positional, locate};
use crate::settings::GLOBAL;

/// The hidden command that the scripts call, with the words after the binary's name up to the one being typed.
pub const COMMAND: &[u8] = b"__complete";

const SCRIPTS: [(&str, &str); 3] = [
    ("bash", include_str!("quoratectl.bash")),
    ("fish", include_str!("quoratectl.fish")),
    ("zsh", include_str!("quoratectl.zsh")),
];

/// The allowed values of enumerated flags.
const VALUES: [(&str, &[&str]); 5] = [
    ("consistency", &["l", "s"]),
    ("load", &["small", "medium", "large", "xLarge"]),
    ("order", &["ASCEND", "DESCEND"]),
    ("sort-by", &["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"]),
    ("write-out", &["fields", "json", "protobuf", "simple", "table"]),
];

/// The script for a shell, if there is one.
pub fn script(shell: &str) -> Option<&'static str> {
    SCRIPTS.iter().find(|(name, _)| *name == shell).map(|(_, script)| *script)
}

/// One candidate per line, followed by a tab and its description.
pub fn complete(words: &[Bytes]) -> String {
    let line = |(name, about): &(String, &str)| format!("{name}\t{about}\n");
    candidates(words).iter().map(line).collect()
}

/// The completions of the last of `words`. A free-form argument has none, and the shell then offers files.
fn candidates(words: &[Bytes]) -> Vec<(String, &'static str)> {
    let Some((typed, before)) = words.split_last() else { return Vec::new() };
    let typed = String::from_utf8_lossy(typed);
    let (path, rest) = locate(before);
    let flags: Vec<&Flag> = path.iter().flat_map(|command| command.flags).chain(GLOBAL).collect();
    let plain = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), "")).collect();
    let all: Vec<(String, &str)> = if let Some(flag) = before.last().and_then(|word| waiting(word, &flags)) {
        VALUES.iter().find(|(name, _)| *name == flag.name).map_or_else(Vec::new, |(_, values)| plain(values))
    } else if typed.starts_with('-') {
        flags.iter().map(|flag| (format!("--{}", flag.name), flag.help)).collect()
    } else if first_positional(&rest, &path).is_some() {
        Vec::new()
    } else {
        match path.last().map_or(Body::Commands(ALL), |command| command.body) {
            Body::Commands(below) => below.iter().map(|command| (command.name.to_owned(), command.about)).collect(),
            Body::Action(Action::Completion) => plain(&SCRIPTS.map(|(shell, _)| shell)),
            Body::Action(_) => Vec::new(),
        }
    };
    all.into_iter().filter(|(name, _)| name.starts_with(typed.as_ref())).collect()
}

/// The flag that `word` is, if its value comes next.
fn waiting<'a>(word: &[u8], flags: &[&'a Flag]) -> Option<&'a Flag> {
    let word = std::str::from_utf8(word).ok()?;
    let is_meant = |flag: &&&Flag| match word.strip_prefix("--") {
        Some(name) => flag.is_named(name),
        None => flag.short.is_some() && word.strip_prefix('-').is_some_and(|letters| letters.chars().eq(flag.short)),
    };
    flags.iter().find(is_meant).copied().filter(|flag| !matches!(flag.kind, Kind::Bool(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(line: &str) -> Vec<String> {
        let words: Vec<Bytes> = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        candidates(&words).into_iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn commands_flags_and_values_are_offered_where_they_are_valid() {
        for (line, expected) in [
            ("comp", &["compaction", "completion"][..]),
            ("lease ", &["grant", "keep-alive", "list", "revoke", "timetolive"]),
            ("--hex lease g", &["grant"]),
            ("-w json lease g", &["grant"]),
            ("get --min", &["--min-create-rev", "--min-mod-rev"]),
            ("get a --write", &["--write-out"]),
            ("get -w j", &["json"]),
            ("get a --order ", &["ASCEND", "DESCEND"]),
            ("lease - ", &[]),
            ("get a", &[]),
            ("lease bogus ", &[]),
            ("get --cacert ", &[]),
            ("completion ", &["bash", "fish", "zsh"]),
        ] {
            assert_eq!(names(line), expected, "{line:?}");
        }
    }

    #[test]
    fn every_command_is_offered_with_its_description() {
        let output = complete(&[Bytes::new()]);
        assert_eq!(output.lines().count(), ALL.len());
        assert!(output.contains("get\tGets a key"), "{output}");
    }
}
