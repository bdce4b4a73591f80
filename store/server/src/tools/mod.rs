//! Commands that need this binary's storage engine. `quoratectl` delegates most of them here. Those that only read the data directory of a
//! stopped member take no lock.

mod benchmark_mvcc;
mod dump_db;
mod dump_logs;
mod revert;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use serde_json::Value;

use crate::etcd::conversion;
use crate::storage::rocksdb;

/// The first arguments that select a tool.
pub const COMMANDS: [&str; 4] = ["dump-logs", "dump-db", "export-v2", "benchmark-mvcc"];
/// One more such argument. The length of `COMMANDS` is part of its released type.
pub const REVERT: &str = "revert-to-etcd";

/// The exit code if the output is incomplete, because some data is corrupt.
const CORRUPT: u8 = 65;

#[derive(Debug, Parser)]
#[command(name = "quorate")]
enum Command {
    /// Prints the records of a member's WAL, in the order in which they were written.
    DumpLogs(dump_logs::Arguments),
    /// Prints the rows of a member's database.
    DumpDb(dump_db::Arguments),
    /// Prints the v2 keys and directories in the data directory of an etcd 3.4 or 3.5, as JSON lines.
    ExportV2 {
        data_dir: PathBuf,
        /// etcd's --wal-dir.
        #[arg(long)]
        wal_dir: Option<PathBuf>,
    },
    /// Turns the data directory of a stopped member of a mixed cluster back into etcd's.
    RevertToEtcd(revert::Arguments),
    /// Measures puts in a scratch database.
    #[command(hide = true)]
    BenchmarkMvcc(benchmark_mvcc::Arguments),
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot read {}: {source}", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} has no {what} of Quorate; pass a member's --data-dir", .path.display())]
    Missing { path: PathBuf, what: &'static str },
    #[error(transparent)]
    Open(#[from] rocksdb::OpenError),
    #[error(transparent)]
    Rows(#[from] quorate_core::mvcc::Error),
    #[error(transparent)]
    Etcd(#[from] conversion::Error),
    #[error(transparent)]
    Revert(#[from] revert::Error),
    #[error("cannot create a scratch database in the working directory: {0}")]
    Scratch(io::Error),
    #[error(transparent)]
    Apply(#[from] quorate_core::apply::Error),
    #[error(transparent)]
    Backend(#[from] quorate_core::backend::Error),
    #[error(transparent)]
    Rejected(#[from] quorate_api::Error),
    #[error("cannot write the output: {0}")]
    Write(#[from] io::Error),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One line with tab-separated fields for each record.
    Simple,
    /// One JSON object for each record.
    Json,
}

/// Standard output.
struct Output {
    out: BufWriter<io::StdoutLock<'static>>,
    format: Format,
    has_corruption: bool,
}

impl Output {
    fn record(&mut self, fields: &[(&str, Value)]) -> Result<(), Error> {
        let texts = fields.iter().map(|(name, value)| match (self.format, value) {
            (Format::Json, value) => format!("\"{name}\":{value}"),
            (Format::Simple, Value::String(text)) => text.clone(),
            (Format::Simple, value) => value.to_string(),
        });
        Ok(match self.format {
            Format::Json => writeln!(self.out, "{{{}}}", texts.collect::<Vec<_>>().join(",")),
            Format::Simple => writeln!(self.out, "{}", texts.collect::<Vec<_>>().join("\t")),
        }?)
    }

    /// Reports unreadable data. The command continues after it.
    fn corrupt(&mut self, reason: impl ToString) -> Result<(), Error> {
        self.has_corruption = true;
        self.record(&[("type", "corrupt".into()), ("reason", reason.to_string().into())])
    }
}

/// Bytes as printable ASCII, so that users' data cannot control a terminal or break a line.
fn text(bytes: &[u8]) -> Value {
    bytes.escape_ascii().to_string().into()
}

/// Runs one of [`COMMANDS`]. `arguments` start with its name.
pub fn command(arguments: impl Iterator<Item = String>) -> ExitCode {
    // etcd-dump-logs has Go's flags, which start with one dash.
    let arguments = arguments.map(|argument| match argument.strip_prefix('-') {
        Some(name) if name.len() > 2 && name.starts_with(char::is_alphabetic) && !name.starts_with("w=") => {
            format!("-{argument}")
        }
        _ => argument,
    });
    let mut output = Output { out: BufWriter::new(io::stdout().lock()), format: Format::Simple, has_corruption: false };
    let ended = match Command::parse_from(std::iter::once("quorate".to_owned()).chain(arguments)) {
        Command::DumpLogs(arguments) => dump_logs::run(&arguments, &mut output),
        Command::DumpDb(arguments) => dump_db::run(&arguments, &mut output),
        Command::BenchmarkMvcc(arguments) => benchmark_mvcc::run(&arguments, &mut output),
        Command::RevertToEtcd(arguments) => revert::run(&arguments, &mut output.out).map_err(Error::from),
        Command::ExportV2 { data_dir, wal_dir } => export_v2(&data_dir, wal_dir.as_deref(), &mut output),
    };
    match ended.and(output.out.flush().map_err(Error::Write)) {
        Ok(()) if output.has_corruption => ExitCode::from(CORRUPT),
        Ok(()) => ExitCode::SUCCESS,
        // The reader has seen enough, as in `| head`.
        Err(Error::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error}");
            if matches!(error, Error::Open(_) | Error::Rows(_)) { ExitCode::from(CORRUPT) } else { ExitCode::FAILURE }
        }
    }
}

fn export_v2(data: &std::path::Path, wal: Option<&std::path::Path>, output: &mut Output) -> Result<(), Error> {
    let store = conversion::v2_store(data, wal)?;
    if store.has_authentication() {
        eprintln!("{}", quorate_v2::AUTH_NOT_IMPORTED);
    }
    for node in store.user_nodes() {
        if [node.path.as_bytes(), node.value.as_deref().unwrap_or_default()]
            .map(str::from_utf8)
            .iter()
            .any(Result::is_err)
        {
            eprintln!(
                "Warning: \"{}\" has bytes that are not UTF-8. They become U+FFFD, as in etcd's responses and snapshots.",
                node.path.as_bytes().escape_ascii()
            );
        }
        // Without the remaining TTL, the output does not depend on the time.
        output.out.write_all(&quorate_v2::json::line(&quorate_v2::json::Node {
            ttl: 0,
            ..quorate_v2::json::Node::of(&node, 0)
        }))?;
    }
    Ok(())
}
