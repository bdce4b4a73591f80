//! The reference of `quoratectl`, from its command table.

use quoratectl::command_tree::{ALL, Body, Command, Group};
use quoratectl::flags::{Flag, Kind};
use quoratectl::settings::GLOBAL;

use crate::markdown::{Page, code, inline};

pub(crate) fn page() -> Page {
    let mut page = Page::new("quoratectl", "store/ctl/src/command_tree.rs");
    page.block("## Global flags");
    page.block("Every command accepts these flags. Each has an environment variable: `QUORATECTL_ENDPOINTS` or `ETCDCTL_ENDPOINTS` for `--endpoints`.");
    flags(&mut page, GLOBAL);
    for group in Group::ALL {
        page.block(&format!("## {}", group.heading()));
        for command in ALL.iter().filter(|command| command.group == group) {
            section(&mut page, command.name, command);
        }
    }
    page
}

fn section(page: &mut Page, name: &str, command: &Command) {
    page.block(&format!("### {name}\n\n{}", inline(command.about)));
    let (arguments, subcommands) = match command.body {
        Body::Action(_) => (command.arguments, &[][..]),
        Body::Commands(subcommands) => ("<command>", subcommands),
    };
    let usage = format!("quoratectl {name} [options] {arguments}");
    let help = format!("{}\n\n{}", usage.trim_end(), command.details.trim());
    page.block(&format!("```text\n{}\n```", help.trim_end()));
    flags(page, command.flags);
    for subcommand in subcommands {
        section(page, &format!("{name} {}", subcommand.name), subcommand);
    }
}

fn flags(page: &mut Page, flags: &[Flag]) {
    let row = |flag: &Flag| {
        let short = flag.short.map(|short| format!(", `-{short}`")).unwrap_or_default();
        let default = match flag.kind {
            Kind::Text("") | Kind::List("") => String::new(),
            Kind::Text(text) | Kind::List(text) => code(text),
            Kind::Bool(value) => code(value),
            Kind::Int(value) => code(value),
            Kind::Duration(seconds) => format!("`{seconds}s`"),
        };
        [format!("`--{}`{short}", flag.name), default, flag.help.to_owned()]
    };
    if !flags.is_empty() {
        page.table(["Flag", "Default", "Description"], flags.iter().map(row));
    }
}
