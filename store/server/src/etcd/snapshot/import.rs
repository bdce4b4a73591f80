//! Imports a state in etcd's row format into a Quorate database, from either etcd's database file or a backup.
//! `quorate_core::apply` defines the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::{Position, StateCheck};
use quorate_api::leasepb;
use quorate_api::mvccpb::KeyValue;
use quorate_bolt::{Bucket, Progress, Rows};
use quorate_core::apply::{self, AdoptError, Adopted, Applied, Limits, Machine, Turn};
use quorate_core::changes;
use quorate_core::membership::BootstrapIds;
use quorate_core::mvcc::{self, Revision};

use super::interrupt;
use crate::storage::rocksdb::Backend;
use crate::version;

/// Limits of one turn: rows, and bytes of their values.
const TURN_ROWS: usize = 4096;
const TURN_BYTES: usize = 8 << 20;
/// The database is flushed after this many bytes, so that memory use is bounded for any file.
const FLUSH_BYTES: u64 = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the snapshot is corrupt: {0}")]
    File(#[from] quorate_bolt::Error),
    #[error("the snapshot has no bucket {0:?}: it is not an etcd database")]
    BucketMissing(&'static str),
    #[error(transparent)]
    Handed(#[from] StdinError),
    #[error(
        "the restored keys have the hash {found:08x} at revision {revision}, but the cluster had {expected:08x} \
         when the backup was made: use another backup"
    )]
    Hash { revision: i64, expected: u32, found: u32 },
    #[error(
        "the restored state does not have the {what} that the cluster reported at revision {revision}: use another backup"
    )]
    Mismatch { what: &'static str, revision: i64 },
    #[error("cannot import the snapshot: {0}")]
    Adopt(#[from] AdoptError),
    #[error(
        "the snapshot has storage version {found}, but this version reads up to {}: downgrade it with `etcdutl \
         migrate` in the data directory that it came from",
        version::ETCD_CLUSTER
    )]
    Version { found: String },
    #[error(transparent)]
    State(#[from] apply::Error),
    #[error(transparent)]
    Database(#[from] quorate_core::backend::Error),
    #[error("interrupted: the partially restored data is removed")]
    Interrupted,
}

/// The HashKV that the rows up to this revision must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expected {
    pub revision: i64,
    pub hash: u32,
}

/// A source of rows in etcd's format.
pub trait Source {
    /// The value of a row in one of the small buckets `meta` and `auth`.
    ///
    /// # Errors
    /// The source cannot be read.
    fn value(&self, bucket: &'static str, key: &str) -> Result<Option<Vec<u8>>, Error>;

    /// Selects the bucket for the next rows. The order is `authRoles`, `authUsers`, `lease`, `key`.
    ///
    /// # Errors
    /// As `value`.
    fn begin(&mut self, bucket: &'static str) -> Result<(), Error>;

    /// The next key and value; `None` after the last row of the bucket.
    ///
    /// # Errors
    /// As `value`.
    fn next(&mut self) -> Result<Option<(&[u8], Bytes)>, Error>;

    /// The total number of bytes; 0 if it is not known.
    fn bytes(&self) -> u64;

    /// The TTL of leases that keys refer to but the source does not contain; 0 if such keys get no lease.
    fn lost_lease_seconds(&self) -> i64 {
        0
    }

    /// The position of the state in the change log of its cluster, if it is known.
    fn position(&self) -> Option<Position> {
        None
    }

    /// The values that the cluster reported for this state. Available after the last row.
    fn check(&self) -> Option<StateCheck> {
        None
    }

    /// The expected hash, after the last row, if it is known.
    ///
    /// # Errors
    /// As `value`.
    fn end(&mut self) -> Result<Option<Expected>, Error> {
        Ok(None)
    }
}

/// A database file of etcd.
pub struct Buckets<'s> {
    source: &'s quorate_bolt::Database<File>,
    buckets: BTreeMap<Vec<u8>, Bucket>,
    rows: Option<Rows<'s, File>>,
}

impl<'s> Buckets<'s> {
    /// # Errors
    /// The file is corrupt.
    pub fn of(source: &'s quorate_bolt::Database<File>) -> Result<Buckets<'s>, Error> {
        Ok(Buckets { source, buckets: source.buckets()?.into_iter().collect(), rows: None })
    }

    /// # Errors
    /// The bucket is missing or corrupt.
    pub fn rows(&self, name: &'static str) -> Result<Rows<'s, File>, Error> {
        let bucket = self.buckets.get(name.as_bytes()).ok_or(Error::BucketMissing(name))?;
        Ok(self.source.rows(bucket)?)
    }

    /// Whether the file comes from a copy of a mixed cluster, which must fence no other cluster.
    pub(crate) fn is_unattached(&self) -> Result<bool, Error> {
        Ok(self.value("meta", super::buckets::UNATTACHED_KEY)?.is_some())
    }
}

impl Source for Buckets<'_> {
    fn value(&self, name: &'static str, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let mut rows = self.rows(name)?;
        while let Some((found, value)) = rows.next()? {
            if found == key.as_bytes() {
                return Ok(Some(value.to_vec()));
            }
        }
        Ok(None)
    }

    fn begin(&mut self, bucket: &'static str) -> Result<(), Error> {
        self.rows = Some(self.rows(bucket)?);
        Ok(())
    }

    fn next(&mut self) -> Result<Option<(&[u8], Bytes)>, Error> {
        let Some(rows) = &mut self.rows else { return Ok(None) };
        Ok(rows.next()?.map(|(key, value)| (key, Bytes::copy_from_slice(value))))
    }

    fn bytes(&self) -> u64 {
        self.source.bytes()
    }
}

/// A revision of the bucket `meta`.
fn revision(source: &impl Source, key: &str) -> Result<Option<i64>, Error> {
    let value = source.value("meta", key)?;
    Ok(value.and_then(|value| value.first_chunk().copied()).map(i64::from_be_bytes))
}

/// Leases that had already expired when the lease rows were read, although keys were still attached to them at the
/// restored revision. Clients that hold such a key get some time to reconnect; otherwise the lease expires again.
struct LostLeases {
    seconds: i64,
    known: BTreeSet<i64>,
}

impl LostLeases {
    fn know(&mut self, key: &[u8]) {
        if let Some(id) = key.first_chunk().filter(|_| self.seconds > 0) {
            self.known.insert(i64::from_be_bytes(*id));
        }
    }

    fn grant(&mut self, turn: &mut Turn<'_>, value: &Bytes) -> Result<(), Error> {
        if self.seconds == 0 {
            return Ok(());
        }
        // A value that is not a `KeyValue` is rejected right after this, with its key in the error.
        let id = KeyValue::decode(value.clone()).map_or(0, |kv| kv.lease);
        if id == 0 || !self.known.insert(id) {
            return Ok(());
        }
        let lease = leasepb::Lease { id, ttl: self.seconds, remaining_ttl: 0 };
        Ok(turn.adopt_lease(&id.to_be_bytes(), lease.encode_to_vec().into())?)
    }
}

/// Fills an empty database with the state of `source`, as the first state of a new cluster, makes it durable, and returns it.
///
/// # Errors
/// The source is corrupt or cannot be converted, or the database fails.
pub fn adopt(
    source: &mut impl Source,
    database: &Backend,
    ids: &BootstrapIds,
    bump: u64,
    mark_compacted: bool,
) -> Result<Machine, Error> {
    let mut progress = Progress::new("restoring", source.bytes());
    let mut machine = load(source, database, bump, mark_compacted, |bytes| progress.at(bytes))?;
    // Apply the entries that start the log of every member of a bootstrapped cluster.
    const FIRST_TERM: u64 = 1;
    for (index, change) in (1..).zip(ids.changes()) {
        turn(database, &mut machine, |turn| Ok(turn.change(index, FIRST_TERM, change.encode())?))?;
    }
    database.flush_or_fail()?;
    Ok(machine)
}

/// Fills an empty database with the state of `source`, without members or a log position. `progress` gets the bytes that were read of the
/// current bucket.
///
/// # Errors
/// Same as [`adopt`].
pub fn load(
    source: &mut impl Source,
    database: &Backend,
    bump: u64,
    mark_compacted: bool,
    mut progress: impl FnMut(u64),
) -> Result<Machine, Error> {
    reject_newer_version(source)?;
    let mut machine = Machine::open(&database.live())?;
    if let Some(revision) = revision(source, "finishedCompactRev")? {
        turn(database, &mut machine, |turn| Ok(turn.adopt_compaction(revision)?))?;
    }
    let mut last = Revision::default();
    let mut lost = LostLeases { seconds: source.lost_lease_seconds(), known: BTreeSet::new() };
    for name in ["authRoles", "authUsers", "lease", "key"] {
        source.begin(name)?;
        let (mut read_bytes, mut is_read) = (0, false);
        while !is_read {
            turn(database, &mut machine, |turn| {
                let began = read_bytes;
                for _ in 0..TURN_ROWS {
                    let Some((key, value)) = source.next()? else {
                        is_read = true;
                        break;
                    };
                    read_bytes += key.len() + value.len();
                    adopt_row(turn, name, (key, value), &mut last, &mut lost)?;
                    if read_bytes - began >= TURN_BYTES {
                        break;
                    }
                }
                Ok(())
            })?;
            progress(read_bytes as u64);
        }
    }
    if let Some(Expected { revision, hash: expected }) = source.end()? {
        let found = mvcc::hash_kv(&database.live(), &machine.state(), revision)?.hash;
        if found != expected {
            return Err(Error::Hash { revision, expected, found });
        }
    }
    let is_enabled = source.value("auth", "authEnabled")?.is_some_and(|enabled| enabled == [1]);
    let auth_revision = source.value("auth", "authRevision")?.and_then(|value| value.first_chunk().copied());
    let auth_revision = auth_revision.map_or(0, u64::from_be_bytes);
    turn(database, &mut machine, |turn| Ok(turn.adopt_auth(is_enabled, auth_revision)?))?;
    if let Some(check) = source.check()
        && let Some(what) = changes::mismatch(&database.live(), &machine, &check)?
    {
        return Err(Error::Mismatch { what, revision: check.revision });
    }
    turn(database, &mut machine, |turn| {
        turn.adopt_timeline(source.position());
        Ok(())
    })?;
    let scheduled_compaction = revision(source, "scheduledCompactRev")?.unwrap_or(0);
    turn(database, &mut machine, |turn| Ok(turn.adopt_end(Adopted { scheduled_compaction, bump, mark_compacted })?))?;
    Ok(machine)
}

/// Imports a row of this bucket. `last` is the revision of the previous row.
fn adopt_row(
    turn: &mut Turn<'_>,
    bucket: &str,
    (key, value): (&[u8], Bytes),
    last: &mut Revision,
    lost: &mut LostLeases,
) -> Result<(), Error> {
    match bucket {
        "authRoles" => turn.adopt_role(key, value)?,
        "authUsers" => turn.adopt_user(key, value)?,
        "lease" => {
            lost.know(key);
            turn.adopt_lease(key, value)?;
        }
        _ => {
            lost.grant(turn, &value)?;
            turn.adopt_version(last, key, value)?;
        }
    }
    Ok(())
}

/// Applies one turn and writes it.
pub fn turn(
    database: &Backend,
    machine: &mut Machine,
    adopt: impl FnOnce(&mut Turn<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    if interrupt::is_received() {
        return Err(Error::Interrupted);
    }
    let view = database.live();
    let mut turn = machine.turn(&view, Limits::default());
    adopt(&mut turn)?;
    let Applied { batch, .. } = turn.finish();
    database.write_or_fail(&batch)?;
    if database.unflushed_bytes() >= FLUSH_BYTES {
        database.flush_or_fail()?;
    }
    Ok(())
}

/// Rejects a newer storage version, which may contain data that this version does not know.
pub fn reject_newer_version(source: &impl Source) -> Result<(), Error> {
    // etcd versions before 3.6 do not record a storage version.
    let Some(found) = source.value("meta", "storageVersion")? else { return Ok(()) };
    let found = String::from_utf8_lossy(&found).into_owned();
    let numbers = |version: &str| -> Option<(u64, u64)> {
        let mut parts = version.split('.').map(str::parse);
        Some((parts.next()?.ok()?, parts.next()?.ok()?))
    };
    match numbers(&found) {
        Some(found) if Some(found) <= numbers(version::ETCD_CLUSTER) => Ok(()),
        _ => Err(Error::Version { found }),
    }
}

impl From<mvcc::Error> for Error {
    fn from(error: mvcc::Error) -> Error {
        Error::State(error.into())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum StdinError {
    #[error("the state on standard input is incomplete: see the error of the process that sent it")]
    Ended,
    #[error("cannot read the state from standard input: {0}")]
    Read(std::io::Error),
    #[error("standard input is not a state from `quoratectl backup restore`, or is from a newer version: {0}")]
    Block(&'static str),
    #[error("rows of bucket {0:?} are out of order in the state on standard input")]
    Order(String),
}
