//! `top`: shows which users, clients and prefixes cause the load and the stored size. Quorate only.

use std::fmt::Write;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use quorate_api::admin::Grouping;

use super::{Context, write};
use crate::Error;
use crate::client::members::Members;
use crate::flags::{Flag, Kind, flag};
use crate::go::number::size;
use crate::history::usage::{self, Rank, Report, Row};

pub(crate) const DETAILS: &str = "\
Samples the calls of all members, and sums them by user, by client address and by key prefix. With a prefix, it shows only that part of
the keys. A call counts for the prefix of its first key; watch events and calls without a key count for (no key).
On a terminal it repeats until it is interrupted. It needs the root role.";

const DEPTH: Flag = flag("depth", Kind::Int(2), "number of path segments by which keys are grouped");
const INTERVAL: Flag = flag("interval", Kind::Duration(2), "length of each sample, at most 60s");
const SORT: Flag = flag("sort", Kind::Text("requests"), "sort by requests, bytes, watchers or stored");
const LIMIT: Flag = flag("limit", Kind::Int(10), "number of rows in each table; 0 shows all");
const ONCE: Flag = flag("once", Kind::Bool(false), "print one sample and exit, even on a terminal");
pub(crate) const FLAGS: &[Flag] = &[DEPTH, INTERVAL, SORT, LIMIT, ONCE];

/// Summing the sizes reads the metadata of every key, so it is repeated less often.
const SIZES_INTERVAL: Duration = Duration::from_secs(30);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let (parsed, is_json) = (&context.parsed, super::history::is_json(context)?);
    let prefix = match context.args() {
        [] => Default::default(),
        [prefix] => prefix.clone(),
        _ => return Err(Error::Arguments("top takes at most one argument: a key prefix")),
    };
    let depth = parsed.int(&DEPTH).try_into().map_err(|_| Error::Arguments("--depth takes 0 or more"))?;
    let limit = parsed.int(&LIMIT).try_into().map_err(|_| Error::Arguments("--limit takes 0 or more"))?;
    let (grouping, rank, period) =
        (Grouping { prefix, depth }, Rank::parse(parsed.text(&SORT))?, parsed.duration(&INTERVAL));
    let (cluster, members) = (context.failover(), Members::default());
    let repeats = std::io::stdout().is_terminal() && !parsed.bool(&ONCE) && !is_json;
    let (mut sizes, mut sized_at) = (usage::sizes(&cluster, &grouping).await?, Instant::now());
    loop {
        let mut report = usage::sample((&cluster, &members), &grouping, period, &sizes).await?;
        report.rank(rank, limit);
        let text = if is_json { format!("{}\n", serde_json::json!(report)) } else { tables(&report, period) };
        write(format!("{}{text}", if repeats { CLEAR_SCREEN } else { "" }).as_bytes())?;
        if !repeats {
            return Ok(());
        }
        if sized_at.elapsed() >= SIZES_INTERVAL {
            (sizes, sized_at) = (usage::sizes(&cluster, &grouping).await?, Instant::now());
        }
    }
}

fn tables(report: &Report, period: Duration) -> String {
    let mut text = format!("Members: {}, sampled for {period:?}\n", report.members);
    report.warnings.iter().for_each(|warning| _ = writeln!(text, "Warning: {warning}"));
    let tables = [
        ("USER", "(anonymous)", &report.users),
        ("CLIENT", "(unknown)", &report.clients),
        ("PREFIX", "(no key)", &report.prefixes),
    ];
    for (title, unnamed, rows) in tables {
        let stored = |keys: &str, bytes: &str| {
            if title == "PREFIX" { format!("{keys:>10} {bytes:>9}") } else { format!("{:20}", "") }
        };
        let _ = writeln!(
            text,
            "\n{:>10} {:>10} {:>9} {:>9} {}  {title}",
            "REQUESTS/S",
            "RECEIVED/S",
            "SENT/S",
            "WATCHERS",
            stored("KEYS", "STORED")
        );
        for Row {
            name,
            requests_per_second,
            received_bytes_per_second,
            sent_bytes_per_second,
            watchers,
            keys,
            stored_bytes,
        } in rows
        {
            let name = name.as_deref().map_or(unnamed, |name| if name.is_empty() { "(top level)" } else { name });
            let [received, sent] = [received_bytes_per_second, sent_bytes_per_second].map(|bytes| size(*bytes as u64));
            let stored = stored(&keys.unwrap_or(0).to_string(), &size(stored_bytes.unwrap_or(0)));
            let _ =
                writeln!(text, "{requests_per_second:>10.1} {received:>10} {sent:>9} {watchers:>9} {stored}  {name}");
        }
    }
    text
}
