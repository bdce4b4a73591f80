//! `quorate snapshot restore`: creates a data directory whose member starts with the state of a snapshot file, or of a
//! backup on standard input.
//!
//! The Raft log starts after that state, as it does after a snapshot from a leader, so a member that joins later always
//! receives the state. Every member of the new cluster is restored from the same file with the same member list. The
//! cluster id is derived from the restored state, so the others reject a member that was started empty or restored from
//! another file.

use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use prost::Message;
use quorate_core::apply::{AdoptError, Machine};
use quorate_core::log::{HardState, SnapshotMeta};
use quorate_core::membership::{self, BootstrapIds};
use quorate_core::mvcc;
use quorate_core::wal_format::{Group, SnapshotMarker};
use sha2::{Digest, Sha256};

use super::arguments::{self, Arguments, USAGE};
use super::import::{self, Buckets, adopt};
use super::stdin::StdinState;
use super::{interrupt, source};
use crate::config::{self, Config};
use crate::storage::datadir::{self, Admission, Directory, Identity, Origin, Seed};
use crate::storage::rocksdb::{self, Backend, OpenError};
use crate::storage::wal::{self, Wal};
use crate::sys::volume::Volume;

/// etcdutl's exit code for wrong arguments.
const BAD_ARGUMENTS: u8 = 128;
/// This exit code tells `quoratectl backup verify` that the backup itself is corrupt.
const CORRUPT_BACKUP: u8 = 65;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Arguments(#[from] arguments::Error),
    #[error(
        "unknown command {0:?} for \"quorate snapshot\": the only command is restore; see also `quoratectl \
         snapshot save` and `quoratectl snapshot status`"
    )]
    Command(String),
    #[error(transparent)]
    Source(#[from] source::Error),
    #[error(transparent)]
    Handed(#[from] import::StdinError),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Adopt(#[from] import::Error),
    #[error(transparent)]
    Log(#[from] wal::Error),
    #[error("cannot listen for signals: {0}")]
    Signals(std::io::Error),
    #[error("cannot read the snapshot: {0}")]
    Read(std::io::Error),
    #[error("{} was restored from {restored}; not from {wanted}: move it away, or use another --data-dir", .path.display())]
    OtherSource { path: PathBuf, restored: String, wanted: String },
    #[error("{} was restored before, but its {missing} is missing: move it away, or use another --data-dir", .path.display())]
    Incomplete { path: PathBuf, missing: &'static str },
    #[error(
        "no space for the restored state in {}: it needs up to {needed} bytes, and {free} are free; free space, \
         or use a directory on a larger disk",
        .path.display()
    )]
    NoSpace { path: PathBuf, needed: u64, free: u64 },
}

impl Error {
    /// Whether the database has run out of space. Other errors of this kind already contain their file and its size.
    fn is_no_space(&self) -> bool {
        match self {
            Error::Open(error) => error.is_no_space(),
            Error::Adopt(import::Error::Database(error)) => rocksdb::is_no_space(&error.reason),
            _ => false,
        }
    }
}

/// Runs `quorate snapshot …`, whose arguments follow the word `snapshot`.
pub fn command(arguments: impl IntoIterator<Item = String>) -> ExitCode {
    match run(arguments) {
        Ok(text) => {
            // The reader may have closed the pipe.
            let _ = writeln!(std::io::stdout(), "{}", text.trim_end());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("Error: {error}");
            match error {
                Error::Arguments(_) | Error::Command(_) => ExitCode::from(BAD_ARGUMENTS),
                Error::Adopt(
                    import::Error::Hash { .. }
                    | import::Error::Mismatch { .. }
                    | import::Error::Adopt(AdoptError::Malformed { .. })
                    | import::Error::Handed(import::StdinError::Order(_)),
                ) => ExitCode::from(CORRUPT_BACKUP),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

fn run(arguments: impl IntoIterator<Item = String>) -> Result<String, Error> {
    let mut arguments = arguments.into_iter();
    match arguments.next().as_deref() {
        None | Some("-h" | "--help" | "help") => Ok(USAGE.to_owned()),
        Some("restore") => match arguments::parse(arguments)? {
            Some(arguments) => restore(&arguments),
            None => Ok(USAGE.to_owned()),
        },
        Some(other) => Err(Error::Command(other.to_owned())),
    }
}

/// Runs the restore and returns the message to print.
fn restore(arguments: &Arguments) -> Result<String, Error> {
    let Arguments { file, skip_hash_check, .. } = arguments;
    let origin = describe_request(arguments);
    if file.as_os_str() == arguments::STANDARD_INPUT {
        return into_directory(arguments, &origin, &mut StdinState::open(std::io::stdin().lock())?);
    }
    let database = source::open(file, *skip_hash_check)?;
    let origin = format!("{}, {origin}", describe_file(file).map_err(Error::Read)?);
    into_directory(arguments, &origin, &mut Buckets::of(&database)?)
}

/// Everything but the file that determines the result. `quoratectl backup restore` describes its source itself, because the bump that it
/// chooses may differ between two runs. Restored members store this text, so it must not change. The JSON report of that command follows on
/// a separate line, and is not compared.
fn describe_request(Arguments { config, bump_revision, .. }: &Arguments) -> String {
    let source = std::env::var(quorate_api::backup::RESTORE_SOURCE_VARIABLE)
        .unwrap_or_else(|_| format!("bumped by {bump_revision}"));
    let mut members: Vec<String> = bootstrap_ids(config)
        .members
        .iter()
        .map(|member| format!("{}={}", member.name, member.peer_urls.join("+")))
        .collect();
    members.sort();
    let log = config.wal_dir.as_ref().map(|log| format!(", with the WAL in {}", log.display())).unwrap_or_default();
    let (source, report) = split_report(&source);
    format!("{source}, for the members {}{log}{report}", members.join(","))
}

fn split_report(origin: &str) -> (&str, &str) {
    origin.split_at(origin.rfind("\n{").unwrap_or(origin.len()))
}

/// Identifies a snapshot by its first pages, which have its transaction id, and by its end, which has its checksum.
fn describe_file(path: &Path) -> std::io::Result<String> {
    const END_BYTES: u64 = 1 << 20;
    let (file, mut hash) = (std::fs::File::open(path)?, Sha256::new());
    let length = file.metadata()?.len();
    let mut bytes = vec![0; length.min(END_BYTES) as usize];
    for offset in [0, length.saturating_sub(END_BYTES)] {
        file.read_exact_at(&mut bytes, offset)?;
        hash.update(&bytes);
    }
    Ok(format!("the snapshot {} of {length} bytes", hex::encode(&hash.finalize()[..8])))
}

fn into_directory(arguments: &Arguments, origin: &str, source: &mut impl import::Source) -> Result<String, Error> {
    let config = &arguments.config;
    // From here on, an interrupted restore leaves files to remove.
    interrupt::listen().map_err(Error::Signals)?;
    let log = config.wal_dir.as_deref();
    let directory = if arguments.once {
        match Directory::admitted(&config.data_dir)?.filter(|identity| is_restored_as(identity, config)) {
            Some(Identity { member_id, .. }) => {
                let (wanted, _) = split_report(origin);
                match Directory::restore_source(&config.data_dir)?.as_deref().map(split_report) {
                    Some((restored, report)) if restored == wanted => {
                        if let Some(missing) = Directory::missing_data(&config.data_dir, log)? {
                            return Err(Error::Incomplete { path: config.data_dir.clone(), missing });
                        }
                        if !report.is_empty() {
                            eprintln!("The directory holds the state of an earlier restore:{report}");
                        }
                    }
                    Some((restored, _)) => {
                        return Err(Error::OtherSource {
                            path: config.data_dir.clone(),
                            restored: restored.to_owned(),
                            wanted: wanted.to_owned(),
                        });
                    }
                    None => eprintln!("Warning: an earlier version restored this member, and did not record from what"),
                }
                return Ok(format!("Member {member_id:x} was restored before; its data directory is unchanged"));
            }
            None => Directory::begin_restore_anew(&config.data_dir, log)?,
        }
    } else {
        Directory::begin_restore(&config.data_dir, log)?
    };
    match directory.set_restore_source(origin).map_err(Error::from).and_then(|()| fill(arguments, source, &directory)) {
        Ok(text) => {
            directory.end_restore()?;
            Ok(text)
        }
        Err(error) => {
            directory.give_up_restore();
            if !error.is_no_space() {
                return Err(error);
            }
            let path = config.data_dir.clone();
            // A member needs space for its log besides the rows.
            let free = Volume::of(&path).map_or(0, |volume| volume.free_bytes);
            Err(Error::NoSpace { needed: source.bytes() + wal::SEGMENT_BYTES, free, path })
        }
    }
}

/// The cluster that the flags describe.
fn bootstrap_ids(config: &Config) -> BootstrapIds {
    let config::BootstrapMode::New { members, token } = &config.founding else {
        unreachable!("the flags of a restore always describe a new cluster");
    };
    let named: Vec<_> = members
        .iter()
        .map(|member| (member.name.clone(), member.peer_urls.iter().map(ToString::to_string).collect(), String::new()))
        .collect();
    membership::bootstrap_ids(&named, token)
}

/// Whether a restore with these flags can have created this identity. The member id depends only on the flags, so the
/// cluster that is being rolled back usually has the same one. But a restore always derives a new cluster id.
fn is_restored_as(identity: &Identity, config: &Config) -> bool {
    let ids = bootstrap_ids(config);
    identity.cluster_id != ids.cluster_id && ids.by_name(&config.name).is_some_and(|own| own.id == identity.member_id)
}

fn fill(arguments: &Arguments, source: &mut impl import::Source, directory: &Directory) -> Result<String, Error> {
    let Arguments { config, bump_revision, mark_compacted, .. } = arguments;
    let ids = bootstrap_ids(config);
    let name = directory.database()?;
    let database = Backend::open(&directory.databases().join(&name), rocksdb::Options::of_this_machine())?;
    datadir::sync_directory(&directory.databases())?;
    datadir::labels::set_owner(database.path(), &directory.member().disk_id);
    let adopted = adopt(source, &database, &ids, *bump_revision, *mark_compacted);
    if adopted.is_err() {
        // The database is closed without writing data that is not needed any more.
        database.abandon();
    }
    let machine = adopted?;
    let applied = machine.applied();
    let meta = SnapshotMeta { index: applied.index, term: applied.term, conf_state: machine.conf_state() };
    begin_log(directory, &SnapshotMarker { meta, directory: name })?;
    let state = machine.state();
    let hash = mvcc::hash_kv(&database.live(), &state, 0).map_err(import::Error::from)?;
    let restored = format!("restored {} {:08x} {}", state.revision, hash.hash, digest(&machine));
    let identity = identity(&ids, &config.name, &restored);
    let seeds = ids.members.into_iter().map(|member| Seed {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_urls,
        learner: false,
        disk_id: String::new(),
    });
    directory.bind(&identity, Admission { origin: Origin::Admitted, members: seeds.collect() }, None)?;
    directory.note_log_begun()?;
    let (path, id, cluster) = (config.data_dir.display(), identity.member_id, identity.cluster_id);
    Ok(format!("Restored revision {} into {path}, for member {id:x} of cluster {cluster:x}", state.revision))
}

/// Hashes the state that the key hash does not cover: leases, users, roles and the last compaction. Members that differ
/// in these would diverge, because some would apply a request that the others reject.
fn digest(machine: &Machine) -> String {
    let (auth, leases) = (machine.auth(), machine.leases());
    let mut hash = Sha256::new();
    hash.update(machine.compact_revision().to_be_bytes());
    hash.update((leases.len() as u64).to_be_bytes());
    for (id, lease) in leases {
        hash.update(id.to_be_bytes());
        hash.update(lease.ttl_seconds.to_be_bytes());
    }
    hash.update([u8::from(auth.is_enabled())]);
    hash.update(auth.revision().to_be_bytes());
    auth.roles()
        .filter_map(|name| auth.to_role(name))
        .for_each(|role| hash.update(role.encode_length_delimited_to_vec()));
    auth.users()
        .filter_map(|name| auth.to_user(name))
        .for_each(|user| hash.update(user.encode_length_delimited_to_vec()));
    hex::encode(hash.finalize())
}

/// Derives the cluster id from the members and their initial state.
fn identity(ids: &BootstrapIds, name: &str, state: &str) -> Identity {
    let own = ids.by_name(name).expect("it was checked that this member is in the list");
    let first = ids.members.first().map_or(0, |member| member.id);
    let cluster_id = membership::recovered_cluster_id(ids.cluster_id, first, state);
    Identity::new(cluster_id, own.id, name)
}

/// Writes the log's first group, which records that the database contains everything up to the restored state.
fn begin_log(directory: &Directory, marker: &SnapshotMarker) -> Result<(), Error> {
    let (mut wal, _) = Wal::open(directory.log(), wal::Options::new(directory.disk_id()?), 0)?;
    let SnapshotMeta { index, term, .. } = marker.meta;
    let hard_state = Some(HardState { term, vote: 0, commit: index });
    let number = wal.last_group() + 1;
    wal.append(Group { number, commit: index, hard_state, entries: &[], marker: Some(marker) })?;
    Ok(())
}
