//! `snapshot save|status|restore`: the snapshot commands of etcdctl and etcdutl. A member sends its state as an etcd
//! database file.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_api::etcdserverpb::SnapshotRequest;
use quorate_bolt::Progress;
use tokio::time::{Instant, timeout_at};
use tonic::Request;

use super::{Context, connect, text, write};
use crate::Error;
use crate::client::Client;
use crate::flags::{Flag, Kind, flag};
use crate::settings::{COMMAND_TIMEOUT, LOCK_TIMEOUT};
use crate::snapshot;

pub const DETAILS: &str = "\
save writes the state of one endpoint to a file that etcdutl can also read.
status describes such a file.
restore creates a data directory from it, for a member of a new cluster. It runs `quorate snapshot restore`, so the server binary must be
next to this one or in the PATH.";

pub const RESTORE: &[Flag] = &[
    flag("data-dir", Kind::Text(""), "path to the output data directory (NAME.etcd if none given)"),
    flag("wal-dir", Kind::Text(""), "path to the WAL directory (use --data-dir if none given)"),
    flag("name", Kind::Text(""), "human-readable name for this member (default \"default\")"),
    flag("initial-cluster", Kind::Text(""), "members of the new cluster (default this member alone)"),
    flag("initial-cluster-token", Kind::Text(""), "token for the new cluster (default \"etcd-cluster\")"),
    flag("initial-advertise-peer-urls", Kind::Text(""), "this member's peer URLs (default \"http://localhost:2380\")"),
    flag("skip-hash-check", Kind::Bool(false), "ignore the integrity hash (required if copied from a data directory)"),
    flag("bump-revision", Kind::Int(0), "how much to increase the latest revision after restore"),
    flag("mark-compacted", Kind::Bool(false), "mark the latest revision as compacted (used with --bump-revision)"),
    flag("initial-memory-map-size", Kind::Int(0), "has no effect: nothing is mapped into memory"),
];

/// The server binary, which creates data directories.
pub(crate) const SERVER: &str = "quorate";

/// The file is synced after this many bytes. A single sync at the end would stall the disk for a member on the same
/// machine.
const SYNC_BYTES: usize = 1 << 20;
/// The member's deadline is this much later than the command's, so that the command times out first, with its own
/// error.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

pub async fn save(context: &Context) -> Result<(), Error> {
    let [file] = context.args() else { return Err(Error::Arguments("snapshot save expects one argument <filename>")) };
    let path = text(file);
    let part = PathBuf::from(format!("{path}.part"));
    let saved = fetch(context, &part).await.and_then(|version| {
        std::fs::rename(&part, &path)?;
        Ok(version)
    });
    let version = saved.map_err(|error| {
        // The file may never have been created.
        let _ = std::fs::remove_file(&part);
        Error::Save(Box::new(error))
    })?;
    let version = if version.is_empty() { String::new() } else { format!("Server version {version}\n") };
    Ok(write(format!("Snapshot saved at {path}\n{version}").as_bytes())?)
}

/// Writes the endpoint's state durably to a file, and returns its storage version.
async fn fetch(context: &Context, part: &Path) -> Result<String, Error> {
    let settings = &context.settings;
    if settings.endpoints.len() != 1 {
        return Err(Error::SaveFromMany(settings.endpoints.join(" ")));
    }
    let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(part);
    let mut file = opened.map_err(|source| Error::SaveFile { path: part.display().to_string(), source })?;
    let until = Instant::now() + settings.command_timeout;
    let client = connect(&settings.client.clone().for_transfer(), until).await?;
    // The transfer has no timeout unless the user set one.
    let is_limited = context.parsed.given(&COMMAND_TIMEOUT);
    let timeout = is_limited.then(|| until.saturating_duration_since(Instant::now()) + DEADLINE_MARGIN);
    let receive = receive(&client, &mut file, timeout);
    let (version, bytes) = match is_limited {
        true => timeout_at(until, receive).await.unwrap_or(Err(Error::DeadlineExceeded))?,
        false => receive.await?,
    };
    if !quorate_bolt::has_hash(bytes) {
        return Err(Error::NoChecksum(bytes));
    }
    file.sync_all()?;
    Ok(version)
}

/// Requests the state and writes it as it arrives. Returns its version and length. The member paces the transfer to
/// finish within `timeout`.
pub(crate) async fn receive(
    client: &Client,
    file: &mut File,
    timeout: Option<Duration>,
) -> Result<(String, u64), Error> {
    let mut request = Request::new(SnapshotRequest {});
    if let Some(timeout) = timeout {
        request.set_timeout(timeout);
    }
    let mut pieces = client.maintenance().snapshot(request).await?.into_inner();
    let (mut version, mut bytes, mut unsynced) = (String::new(), 0, 0);
    let mut progress = None;
    while let Some(piece) = pieces.message().await? {
        file.write_all(&piece.blob)?;
        bytes += piece.blob.len() as u64;
        unsynced += piece.blob.len();
        if unsynced >= SYNC_BYTES {
            file.sync_data()?;
            unsynced = 0;
        }
        // The first piece announces the total size.
        progress.get_or_insert_with(|| Progress::new("saving", bytes + piece.remaining_bytes)).at(bytes);
        version = piece.version;
    }
    Ok((version, bytes))
}

pub fn status(context: &Context) -> Result<(), Error> {
    let [file] = context.args() else { return Err(Error::Arguments("snapshot status requires exactly one argument")) };
    let file = snapshot::open(text(file), context.parsed.duration(&LOCK_TIMEOUT))?;
    context.print(&snapshot::Status::read(file)?)
}

/// Replaces this process with the server binary.
pub fn restore(context: &Context) -> Result<(), Error> {
    let program = server_program().ok_or(Error::NoServer(SERVER))?;
    let mut command = Command::new(&program);
    command.args(["snapshot", "restore"]);
    for flag in RESTORE.iter().filter(|flag| context.parsed.given(flag)) {
        let value = match flag.kind {
            Kind::Bool(_) => context.parsed.bool(flag).to_string(),
            Kind::Int(_) => context.parsed.int(flag).to_string(),
            _ => context.parsed.text(flag).to_owned(),
        };
        command.arg(format!("--{}={value}", flag.name));
    }
    command.args(context.args().iter().map(text));
    // `exec` returns only on failure.
    Err(Error::Server { program: program.display().to_string(), source: command.exec() })
}

pub(crate) fn server_program() -> Option<PathBuf> {
    let own_dir = std::env::current_exe().ok().and_then(|this| Some(this.parent()?.to_owned()));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = own_dir.into_iter().chain(std::env::split_paths(&path));
    dirs.find_map(|dir| Some(dir.join(SERVER)).filter(|program| is_executable(program)))
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}
