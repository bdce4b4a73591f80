//! `revert-to-etcd`: turns the data directory of a stopped member of a mixed cluster into etcd's. Like the conversion, it is a restart to
//! Raft: the member keeps its ID, term, vote and log.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use quorate_etcd::files::{self, WalWriter};
use quorate_etcd::formats::{HardState, Metadata, Position};
use quorate_etcd::message;

use crate::config;
use crate::etcd::mixed::{Export, SnapshotError};
use crate::member::{self, Opened};
use crate::storage::datadir::{self, Directory, Mixed, Reversal};
use crate::storage::wal;

/// Bytes of the WAL that are read per batch.
const READ_BYTES: u64 = 4 << 20;
const REPLACE: &str = "remove the member from the cluster, add it again, and start etcd with an empty data directory";

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The member's --data-dir.
    #[arg(long)]
    data_dir: PathBuf,
    /// The member's --wal-dir.
    #[arg(long)]
    wal_dir: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{} has no member of Quorate; pass a member's --data-dir", .0.display())]
    Missing(PathBuf),
    #[error(
        "this member's cluster is finalized, or was never mixed, so etcd cannot continue its log: go back by a snapshot"
    )]
    NotMixed,
    #[error(
        "this member has promised not to go back, because its cluster was being finalized. If that has failed, {REPLACE}"
    )]
    Promised,
    #[error("this member was removed, has no data yet, or is quarantined: {REPLACE}")]
    Unusable,
    #[error("etcd's v2 store has been written, and this member lacks its keys: {REPLACE}")]
    V2Data,
    #[error("{0}. The member is unchanged")]
    Write(#[from] io::Error),
    #[error("{0}. The member is unchanged")]
    Export(#[from] SnapshotError),
    #[error("{source}. etcd's database file needs {bytes} bytes. The member is unchanged")]
    Database { source: Box<SnapshotError>, bytes: u64 },
    #[error("an entry of the log cannot be converted: {0}")]
    Entry(#[from] message::Error),
    #[error("the log cannot be read: {0}")]
    Read(#[from] wal::ReadError),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(transparent)]
    Open(#[from] Box<member::Error>),
}

pub(super) fn run(Arguments { data_dir, wal_dir }: &Arguments, out: &mut impl Write) -> Result<(), Error> {
    datadir::finish_reversal(data_dir, wal_dir.as_deref())?;
    if !datadir::is_etcds(data_dir) {
        // This completes a conversion that was interrupted after its commit point.
        datadir::EtcdDirectory::find(data_dir, wal_dir.as_deref())?;
        revert(data_dir, wal_dir.as_deref())?;
    }
    Ok(writeln!(out, "{} is etcd's data directory: start etcd on it with the member's flags", data_dir.display())?)
}

fn revert(data_dir: &Path, wal_dir: Option<&Path>) -> Result<(), Error> {
    if !datadir::has_member(data_dir) {
        return Err(Error::Missing(data_dir.to_owned()));
    }
    let directory = Directory::open(data_dir, wal_dir)?;
    let release = match directory.member().mixed {
        None => return Err(Error::NotMixed),
        Some(Mixed { has_promised: true, .. }) => return Err(Error::Promised),
        Some(Mixed { release, .. }) => release,
    };
    let Ok(config::Request::Serve(config)) = config::read([], []) else { unreachable!("the default flags are valid") };
    let opened = member::open(&config, &directory).map_err(Box::new)?;
    let is_removed = directory.member().tombstone.is_some() || opened.membership.is_removed(opened.identity.member_id);
    if opened.machine.etcd().is_some_and(|etcd| etcd.has_v2_data) {
        return Err(Error::V2Data);
    }
    if is_removed || opened.machine.etcd().is_none() || opened.findings.corruption.is_some() {
        return Err(Error::Unusable);
    }
    let staged = directory.begin_reversal()?;
    let written = write(&opened, &staged, &release);
    drop(opened);
    written.inspect_err(|_| drop(directory.discard_reversal()))?;
    Ok(directory.commit_reversal(staged)?)
}

/// Writes the database as a Raft snapshot at its applied index, and the entries after it as the WAL.
fn write(opened: &Opened, staged: &Reversal, release: &semver::Version) -> Result<(), Error> {
    let Opened { identity, backend, wal, machine, .. } = opened;
    let applied = machine.applied();
    let position = Position { index: applied.index, term: applied.term, conf_state: Some(machine.membership().into()) };
    let export = Export::plan(backend.live(), release, false)?;
    let (name, content) = files::snapshot_file(position.clone(), export.v2_store.clone());
    write_file(&staged.snap.join(name), |mut file| Ok(file.write_all(&content)?))?;
    let bytes = export.bytes();
    write_file(&staged.snap.join("db"), |file| {
        export.write(file).map_err(|source| Error::Database { source: source.into(), bytes })
    })?;
    write_file(&staged.wal.join(files::FIRST_SEGMENT), |file| {
        let ids = Metadata { member_id: identity.member_id, cluster_id: identity.cluster_id };
        let (mut out, log) = (WalWriter::start(BufWriter::new(file), ids, &position)?, wal.reader());
        let mut next = applied.index + 1;
        while next <= log.last_index() {
            for entry in log.entries(next, log.last_index() + 1, READ_BYTES)? {
                out.append(&message::etcd_entry(entry)?)?;
                next += 1;
            }
        }
        let state = wal.hard_state();
        // With the commit hint, because `etcd --force-new-cluster` drops the entries after the commit index.
        Ok(out.finish(HardState {
            term: state.term,
            vote: state.vote,
            commit: opened.serve_from.max(applied.index),
        })?)
    })
}

fn write_file(path: &Path, write: impl FnOnce(&File) -> Result<(), Error>) -> Result<(), Error> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    write(&file)?;
    Ok(file.sync_all()?)
}
