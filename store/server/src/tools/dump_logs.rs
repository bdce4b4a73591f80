//! `quorate dump-logs`, the equivalent of `etcd-dump-logs`. An entry holds a batch of commands, and each is printed on its own line.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use quorate_api::etcdserverpb::{self as pb, request_op};
use quorate_bolt::Progress;
use quorate_core::command::{self, Command, Request};
use quorate_core::log::{Entry, EntryKind};
use quorate_core::membership::Proposed;
use quorate_core::wal_format::{Salvaged, SegmentName, salvage, segment_identity};
use serde_json::{Value, json};

use super::{Error, Format, Output, text};
use crate::storage::datadir;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    data_dir: PathBuf,
    /// The member's --wal-dir.
    #[arg(long)]
    wal_dir: Option<PathBuf>,
    /// The first index to print.
    #[arg(long, default_value_t = 0)]
    start_index: u64,
    /// The first index not to print.
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
    end_index: u64,
    /// The types of commands to print, comma-separated.
    #[arg(long, value_delimiter = ',', default_value = "Normal,ConfigChange")]
    entry_type: Vec<Type>,
    /// Also print the hard states, empty entries, and commit times.
    #[arg(long)]
    raw: bool,
    #[arg(short, long, default_value = "simple")]
    write_out: Format,
}

/// etcd-dump-logs' names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "verbatim")]
enum Type {
    ConfigChange,
    #[value(alias = "InternalRaftRequest")]
    Normal,
    #[value(name = "IRRPut")]
    Put,
    #[value(name = "IRRDeleteRange")]
    DeleteRange,
    #[value(name = "IRRTxn")]
    Txn,
    #[value(name = "IRRCompaction")]
    Compaction,
    #[value(name = "IRRLeaseGrant")]
    LeaseGrant,
    #[value(name = "IRRLeaseRevoke")]
    LeaseRevoke,
}

fn segments(dir: &Path) -> Result<Vec<(SegmentName, u64)>, Error> {
    let list = || {
        let mut segments = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            if let Some(name) = SegmentName::parse(&entry.file_name().to_string_lossy()) {
                segments.push((name, entry.metadata()?.len()));
            }
        }
        segments.sort();
        Ok(segments)
    };
    list().map_err(|source| Error::Read { path: dir.to_owned(), source })
}

pub(super) fn run(arguments: &Arguments, output: &mut Output) -> Result<(), Error> {
    output.format = arguments.write_out;
    let dir = arguments.wal_dir.clone().unwrap_or_else(|| datadir::default_log_of(&arguments.data_dir));
    let segments = segments(&dir)?;
    let is_redirected = !std::io::stdout().is_terminal();
    let mut progress = is_redirected.then(|| Progress::new("reading", segments.iter().map(|(_, bytes)| bytes).sum()));
    let (mut read_bytes, mut previous, mut is_empty) = (0, None::<SegmentName>, true);
    for (name, bytes) in segments {
        if let Some(previous) = previous.replace(name).filter(|previous| previous.seq.checked_add(1) != Some(name.seq))
        {
            output.corrupt(format!("segments are missing between {previous} and {name}"))?;
        }
        let file = std::fs::read(dir.join(name.to_string()));
        if file.as_ref().is_ok_and(|file| segment_identity(file).is_none()) {
            output.corrupt(format!("{name} does not start with the header of a WAL segment of Quorate"))?;
        }
        match file {
            Ok(file) => salvage(&file.into(), |part| {
                is_empty = false;
                print(arguments, name, part, output)
            })?,
            Err(error) => output.corrupt(format!("cannot read {name}: {error}"))?,
        }
        read_bytes += bytes;
        progress.iter_mut().for_each(|progress| progress.at(read_bytes));
    }
    if is_empty && !output.has_corruption { Err(Error::Missing { path: dir, what: "WAL" }) } else { Ok(()) }
}

fn print(arguments: &Arguments, segment: SegmentName, part: Salvaged, output: &mut Output) -> Result<(), Error> {
    let mut line = |term: u64, index: u64, kind: &str, data: Value| {
        output.record(&[("term", term.into()), ("index", index.into()), ("type", kind.into()), ("data", data)])
    };
    let is_wanted = |kind: Type| arguments.entry_type.contains(&kind);
    let unreadable = match part {
        Salvaged::Corrupt(bytes) => format!("bytes {} to {} of {segment} are not a record", bytes.start, bytes.end),
        Salvaged::Snapshot(meta) => return line(meta.term, meta.index, "snapshot", json!({})),
        Salvaged::HardState(state) if arguments.raw => {
            return line(state.term, state.commit, "state", json!({ "vote": format!("{:x}", state.vote) }));
        }
        Salvaged::Entry(Entry { index, term, kind, data })
            if (arguments.start_index..arguments.end_index).contains(&index) =>
        {
            let printed = match kind {
                EntryKind::Membership if !is_wanted(Type::ConfigChange) => return Ok(()),
                EntryKind::Membership => quorate_core::replica::change_payload(&data)
                    .map_err(|error| error.to_string())
                    .and_then(|payload| Proposed::decode(payload).map_err(|error| error.to_string()))
                    .map(|proposed| line(term, index, "conf", json!({ "change": format!("{:x?}", proposed.change) }))),
                EntryKind::Normal if data.is_empty() && arguments.raw => return line(term, index, "norm", json!({})),
                EntryKind::Normal => command::decode(data).map_err(|error| error.to_string()).map(|commands| {
                    let shown = commands
                        .iter()
                        .filter(|command| arguments.raw || !matches!(command.request, Request::CommitTime { .. }));
                    let mut wanted =
                        shown.map(describe).filter(|(kind, _)| is_wanted(Type::Normal) || is_wanted(*kind));
                    wanted.try_for_each(|(_, data)| line(term, index, "norm", data))
                }),
            };
            match printed {
                Ok(written) => return written,
                Err(error) => format!("entry {index} cannot be decoded: {error}"),
            }
        }
        Salvaged::HardState(_) | Salvaged::Entry(_) => return Ok(()),
    };
    output.corrupt(unreadable)
}

/// Omits password hashes and tokens.
fn describe(command: &Command) -> (Type, Value) {
    let (kind, mut data) = match &command.request {
        Request::Put(request) => (Type::Put, put(request)),
        Request::DeleteRange(request) => (Type::DeleteRange, range("delete_range", &request.key, &request.range_end)),
        Request::Txn(request) => (Type::Txn, txn(request)),
        Request::Compact(request) => (Type::Compaction, json!({ "compaction": { "revision": request.revision } })),
        Request::LeaseGrant(grant) => {
            (Type::LeaseGrant, json!({ "lease_grant": { "id": format!("{:x}", grant.id), "ttl": grant.ttl } }))
        }
        Request::LeaseRevoke { id, expiry } => {
            (Type::LeaseRevoke, json!({ "lease_revoke": { "id": format!("{id:x}"), "expired": expiry.is_some() } }))
        }
        Request::Auth(change) => {
            (Type::Normal, json!({ "auth": { "change": change.name(), "subject": change.subject() } }))
        }
        Request::Standby(step) => (Type::Normal, json!({ "standby": { "term": step.term } })),
        other => (Type::Normal, json!({ "other": format!("{other:?}") })),
    };
    data["member"] = format!("{:x}", command.id.member).into();
    if !command.user.is_empty() {
        data["user"] = text(command.user.as_bytes());
    }
    (kind, data)
}

fn put(put: &pb::PutRequest) -> Value {
    json!({ "put": { "key": text(&put.key), "value": text(&put.value), "lease": format!("{:x}", put.lease) } })
}

fn range(name: &str, key: &[u8], range_end: &[u8]) -> Value {
    json!({ name: { "key": text(key), "range_end": text(range_end) } })
}

fn txn(request: &pb::TxnRequest) -> Value {
    let operation = |op: &pb::RequestOp| match &op.request {
        Some(request_op::Request::RequestRange(request)) => range("range", &request.key, &request.range_end),
        Some(request_op::Request::RequestPut(request)) => put(request),
        Some(request_op::Request::RequestDeleteRange(request)) => {
            range("delete_range", &request.key, &request.range_end)
        }
        Some(request_op::Request::RequestTxn(nested)) => txn(nested),
        None => Value::Null,
    };
    let compare = |compare: &pb::Compare| {
        let target = compare.target_union.as_ref().map(|target| format!("{target:?}"));
        json!({ "key": text(&compare.key), "range_end": text(&compare.range_end), "result": compare.result().as_str_name(), "target": target })
    };
    let [success, failure] =
        [&request.success, &request.failure].map(|ops| ops.iter().map(operation).collect::<Value>());
    json!({ "txn": { "compare": request.compare.iter().map(compare).collect::<Value>(), "success": success, "failure": failure } })
}
