//! Tests of failed snapshot transfers: interrupted transfers, snapshots that raft ignores, and silent peers.

use quorate_core::apply::AppliedIndex;
use quorate_core::backend::{Family, WriteBatch};
use quorate_core::log::Index;
use quorate_core::membership::{Change, Member, Membership};
use quorate_core::mvcc::APPLIED_KEY;
use tempfile::TempDir;
use tokio::io::duplex;

use super::*;
use crate::peer::tests::{peers, until};
use crate::storage::rocksdb::Options;
use crate::storage::snapshot::FileEntry;
use crate::storage::wal::{self, Wal};

/// Far longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A member's snapshot transport, with its directories on this volume and a very short silence timeout.
fn member(volume: &TempDir) -> Snapshots {
    let options = wal::Options { segment_bytes: 64 << 10, ..wal::Options::new([7; 16]) };
    let (log, _) = Wal::open(&volume.path().join("log"), options, 0).unwrap();
    let peers = peers(1, &Membership::default(), Inbox::default());
    Snapshots(Arc::new(Shared {
        directory: Directory::open(&volume.path().join("data"), None).unwrap(),
        inbox: peers.local().inbox.clone(),
        peers,
        runtime: Handle::current(),
        schedule: Schedule {
            pressure: None,
            bytes_per_second: None,
            log: log.reader(),
            keep_wanted_bytes: 0,
            stall: crate::peer::Stall::default(),
        },
        silence_max: Duration::from_millis(50),
        term: watch::Sender::new(0),
        state: Mutex::default(),
    }))
}

/// The number of entries in the databases directory.
fn databases(snapshots: &Snapshots) -> usize {
    std::fs::read_dir(snapshots.0.directory.databases()).unwrap().count()
}

fn open_rows(volume: &TempDir) -> Backend {
    let options = Options { memory_bytes: 16 << 20, compaction_threads: 1, write_bytes_per_second: 1 << 30 };
    Backend::open(&volume.path().join("rows"), options).unwrap()
}

/// A snapshot of this database, at this entry.
fn build(directory: &Directory, rows: &Backend, index: Index) -> Outgoing {
    let (mut batch, mut membership) = (WriteBatch::default(), Membership::default());
    let member = Member { id: 1, name: "m1".into(), peer_urls: vec!["http://p".into()], ..Member::default() };
    membership.apply(1, Change::AddVoter(member));
    membership.store(&[1], &mut batch);
    for family in Family::ALL {
        batch.put(family, APPLIED_KEY, AppliedIndex { index, term: 3 }.encode());
    }
    rows.write(&batch).unwrap();
    Outgoing::build(rows, directory).unwrap()
}

/// Receives another member's state at this index. `rows` is that member's database.
fn receive(snapshots: &Snapshots, rows: &Backend, index: Index) -> Received {
    let directory = &snapshots.0.directory;
    let outgoing = build(directory, rows, index);
    let mut incoming = Incoming::begin(directory, outgoing.manifest().clone()).unwrap();
    for chunk in outgoing.chunks(incoming.progress()) {
        incoming.write(&chunk.unwrap()).unwrap();
    }
    incoming.finish().unwrap()
}

#[tokio::test]
async fn a_partial_snapshot_is_deleted_when_the_transfer_is_not_resumed() {
    let volume = TempDir::new().unwrap();
    let directory = Directory::open(&volume.path().join("data"), None).unwrap();
    let databases = || std::fs::read_dir(directory.databases()).unwrap().count();
    let before = databases();
    let file = FileEntry { name: "000001.sst".to_owned(), bytes: 1, checksum: None };
    let manifest = Manifest { meta: SnapshotMeta::default(), members: Vec::new(), files: vec![file] };
    let mut partial = Some(Incoming::begin(&directory, manifest).unwrap());
    assert_eq!(databases(), before + 1);
    let (sender, mut incoming) = mpsc::channel(1);
    let deleted = async {
        let deadline = Instant::now() + TIMEOUT;
        while databases() > before && Instant::now() < deadline {
            tokio::task::yield_now().await;
        }
        drop(sender);
    };
    let (next, ()) = tokio::join!(next(&mut incoming, &mut partial, Duration::ZERO), deleted);
    assert!(next.is_none() && partial.is_none());
    assert_eq!(databases(), before);
}

/// For example when the leader changes during the transfer.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_raft_ignores_is_deleted_immediately_and_the_next_one_is_kept() {
    let volume = TempDir::new().unwrap();
    let rows = open_rows(&volume);
    let snapshots = member(&volume);
    let before = databases(&snapshots);
    let (former, next) = (receive(&snapshots, &rows, 7), receive(&snapshots, &rows, 9));
    let (former_meta, next_meta) = (former.meta().clone(), next.meta().clone());
    snapshots.keep(former);
    snapshots.keep(next);
    assert_eq!(databases(&snapshots), before + 4, "each has its manifest beside it");
    snapshots.give_up(&former_meta);
    until("its files are deleted", || databases(&snapshots) == before + 2).await;
    snapshots.give_up(&former_meta);
    assert!(snapshots.take_received(&next_meta).is_some());
}

/// A process with a stalled disk sends nothing while its machine keeps the connection open, and another member becomes
/// the leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_silent_sender_is_dropped_in_favor_of_the_next() {
    let volume = TempDir::new().unwrap();
    let (sender, incoming) = mpsc::channel(2);
    tokio::spawn(member(&volume).receive_all(incoming));
    let ((hangs, _open), (next, mut other_end)) = (duplex(64), duplex(64));
    for stream in [hangs, next] {
        assert!(sender.send(IncomingSnapshot { from: 2, stream: Box::new(stream) }).await.is_ok());
    }
    // An empty message is not a snapshot, so this connection is closed as soon as it is handled.
    other_end.write_u32(0).await.unwrap();
    let ended = tokio::time::timeout(TIMEOUT, other_end.read_u8()).await;
    assert!(ended.expect("its turn does not come").is_err());
}

/// The next leader's snapshot would have to wait for this transfer to finish.
#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_stops_sending_its_snapshot() {
    let volume = TempDir::new().unwrap();
    let (rows, snapshots) = (open_rows(&volume), member(&volume));
    let built = build(&snapshots.0.directory, &rows, 7);
    let (stream, _other_end) = duplex(64);
    let mut stream: Stream = Box::new(stream);
    let sent = snapshots.send_files(&mut stream, &built, Progress { file: 0, offset: 0 });
    let sent = tokio::time::timeout(TIMEOUT, sent).await;
    assert!(matches!(sent, Ok(Err(Error::NotNeeded))), "{sent:?}");
}

#[tokio::test]
async fn a_receiver_that_never_starts_times_out() {
    let (stream, mut other_end) = duplex(64);
    let mut stream: Stream = Box::new(stream);
    assert!(matches!(begun(&mut stream, Duration::from_millis(10)).await, Err(Error::NotBegun)));
    other_end.write_u32(3).await.unwrap();
    other_end.write_u64(5).await.unwrap();
    assert_eq!(begun(&mut stream, TIMEOUT).await.unwrap(), Progress { file: 3, offset: 5 });
}
