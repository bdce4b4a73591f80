//! Generates `--help`, the usage text and `docs/flags.md` from the flag table.

use std::fmt::Write;

use super::flag::{Flag, Support};
use super::table::GROUPS;

/// Width of a help line.
const WIDTH: usize = 120;
const INDENT: usize = 6;

/// Printed after a syntax error.
pub const USAGE: &str = "\
Usage:

  quorate [flags]
    Start a server. Without flags it runs as a single member on localhost:2379.

  quorate gateway start [flags]
  quorate grpc-proxy start [flags]
    Start a proxy. Each has its own --help.

  quorate dump-logs DATA-DIR [flags]
  quorate dump-db COMMAND DATA-DIR [flags]
    Print the WAL or the database of a stopped member.

  quorate revert-to-etcd --data-dir=DATA-DIR [--wal-dir=WAL-DIR]
    Give the data directory of a stopped member of a mixed cluster back to etcd.

  quorate --version
    Show the version.

  quorate -h | --help
    Show all flags.

Every flag can be set by QUORATE_X or etcd's ETCD_X in the environment instead (--data-dir is QUORATE_DATA_DIR).
";

/// The text of `--help`.
pub fn help() -> String {
    let mut out = USAGE.to_owned();
    for group in GROUPS {
        let _ = write!(out, "\n{}:\n", group.title);
        for flag in group.flags.iter().filter(|flag| !is_ignored(flag)) {
            let _ = writeln!(out, "  {}", head(flag));
            wrap(&mut out, &meaning(flag));
        }
    }
    let ignored: Vec<&str> =
        GROUPS.iter().flat_map(|group| group.flags).filter(|flag| is_ignored(flag)).map(|flag| flag.name).collect();
    out.push_str("\netcd flags that have no effect in Quorate and are accepted with a warning:\n");
    wrap(&mut out, &ignored.join(", "));
    out
}

fn is_ignored(flag: &Flag) -> bool {
    matches!(flag.standing, Support::Inert(_))
}

/// The default of a renamed flag is never used.
fn has_default(flag: &Flag) -> bool {
    !flag.default.is_empty() && !matches!(flag.standing, Support::Renamed(_))
}

fn meaning(flag: &Flag) -> String {
    match flag.standing {
        Support::Renamed(successor) => format!("Former name of --{successor}."),
        _ => flag.help.to_owned(),
    }
}

fn head(flag: &Flag) -> String {
    let placeholder = flag.kind.placeholder();
    let mut head = format!("--{}", flag.name);
    if !placeholder.is_empty() {
        let _ = write!(head, " {placeholder}");
    }
    if has_default(flag) {
        let _ = write!(head, " (default {})", flag.default);
    }
    head
}

fn wrap(out: &mut String, text: &str) {
    let mut column = WIDTH;
    for word in text.split_whitespace() {
        if column + 1 + word.chars().count() > WIDTH {
            if !out.ends_with('\n') {
                out.push('\n');
            }
            out.push_str(&" ".repeat(INDENT));
            column = INDENT;
        } else {
            out.push(' ');
            column += 1;
        }
        out.push_str(word);
        column += word.chars().count();
    }
    out.push('\n');
}

/// The text of `docs/flags.md`.
pub fn flags_doc() -> String {
    let mut out = String::from(
        "# Flags of `quorate`\n\n\
         This page is generated: `quorate --print-flags-doc > docs/flags.md`.\n\n\
         Flags are written as in etcd: `--x=v`, `--x v` or `-x v`. A boolean needs no value. If a flag is given twice, the last value \
         wins. Each flag can also be set in the environment, as `QUORATE_X` or, for an etcd flag, as `ETCD_X`. It is an error to set a flag and \
         its variable, or both variables. An unknown variable with these prefixes is only logged.\n\n\
         In a listen URL, `0.0.0.0` and `[::]` both mean all addresses of the machine, including IPv6, as in etcd. \
         A member that listens on `0.0.0.0` and is configured to advertise only `localhost`, the default, advertises its address on the \
         network of the default route. `127.0.0.1` is advertised unchanged.\n\n\
         *etcd*: works as in etcd. *Quorate only*: etcd does not have it. *ignored*: accepted with a warning, for the reason given.\n",
    );
    for group in GROUPS {
        let _ = write!(
            out,
            "\n## {}\n\n| Flag | Variables | Default | Support | Meaning | Since |\n|---|---|---|---|---|---|\n",
            group.title
        );
        for flag in group.flags {
            let variables: Vec<String> = flag.variables().iter().map(|name| format!("`{name}`")).collect();
            let default = if has_default(flag) { format!("`{}`", flag.default) } else { String::new() };
            let (support, meaning) = match flag.standing {
                Support::Etcd | Support::Renamed(_) => ("etcd", meaning(flag)),
                Support::Ours => ("Quorate only", flag.help.to_owned()),
                Support::Inert(reason) | Support::Replaced(reason) => {
                    ("ignored", format!("{} In Quorate, {reason}.", flag.help))
                }
            };
            let _ = writeln!(
                out,
                "| `--{}` | {} | {default} | {support} | {meaning} | {} |",
                flag.name,
                variables.join(" "),
                flag.since
            );
        }
    }
    out
}
