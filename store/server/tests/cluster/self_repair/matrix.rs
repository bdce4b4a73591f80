//! The storage fault matrix: one file of one member fails while a client writes to another member and reads from that one.
//!
//! `QUORATE_SEED` repeats a selection of cases, and `QUORATE_MATRIX_CASES` sets their number.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio_util::sync::CancellationToken;

use super::*;

/// Later cases meet what the repairs of earlier ones have left.
const CASES_PER_CLUSTER: usize = 6;

#[derive(Debug, Clone, Copy)]
struct Case {
    kind: Kind,
    fault: Fault,
    leads: bool,
    is_running: bool,
    third: Third,
}

/// What happens to the third member right after the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Third {
    Runs,
    IsDown,
    IsReplaced,
}

#[derive(Default)]
struct Ledger {
    acknowledged: BTreeMap<Vec<u8>, Vec<u8>>,
    failures: Vec<tonic::Status>,
}

/// Puts new keys, and reads each from the victim, which may fail but must not be wrong.
fn start_client(
    healthy: &Member,
    victim: &Member,
    ledger: Arc<Mutex<Ledger>>,
    stop: CancellationToken,
) -> tokio::task::JoinHandle<()> {
    let (mut writer, mut reader) = (healthy.kv(), victim.kv());
    tokio::spawn(async move {
        let mut interval = tokio::time::interval(POLL_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while stop.run_until_cancelled(interval.tick()).await.is_some() {
            let (key, value) =
                (format!("ledger/{}", rand::random::<u64>()).into_bytes(), rand::random::<[u8; 32]>().to_vec());
            if let Err(error) = writer
                .put(pb::PutRequest { key: key.clone().into(), value: value.clone().into(), ..Default::default() })
                .await
            {
                ledger.lock().unwrap().failures.push(error);
                continue;
            }
            let read = reader.range(pb::RangeRequest { key: key.clone().into(), ..Default::default() });
            if let Ok(Ok(read)) = tokio::time::timeout(POLL_INTERVAL, read).await {
                assert_eq!(read.get_ref().kvs.first().map(|kv| kv.value.to_vec()), Some(value.clone()));
            }
            ledger.lock().unwrap().acknowledged.insert(key, value);
        }
    })
}

async fn run(case: Case, dir: &Path, members: &mut [Member], ledger: &Arc<Mutex<Ledger>>, rng: &mut ChaCha8Rng) {
    leadership::lead(members, usize::from(!case.leads)).await;
    let term = members[1].until(|_| true).await.term;
    let stop = CancellationToken::new();
    let client = start_client(&members[1], &members[0], ledger.clone(), stop.clone());
    let read = |path: PathBuf| Some((path.clone(), std::fs::read(path).ok()?));
    let stale: BTreeMap<_, _> = case.kind.files(&members[0]).into_iter().filter_map(read).collect();
    members[0].put("flushed", "v").await;
    flush(&members[0]).await;
    members[0].put("not flushed", "v").await;
    if !case.is_running {
        members[0].kill();
    }
    let path = case.kind.files(&members[0]).choose(rng).unwrap().clone();
    let (stale, fraction) = (stale.get(&path).or(stale.values().next()), rng.random());
    // A running member may have deleted the file just now.
    let injected = case.fault.inject(&path, fraction, stale.map_or(&[], Vec::as_slice));
    println!("{case:?}: {} at {fraction:.3}: {injected:?}", path.file_name().unwrap().display());
    if case.third == Third::IsDown {
        members[2].kill();
    }
    if !case.is_running {
        members[0].start();
    }
    match case.third {
        Third::Runs => {}
        Third::IsDown => {
            members[0].until_phase(Phase::Running).await;
            members[2].start();
        }
        Third::IsReplaced => replace_last(dir, members).await,
    }
    until_scrubbed(&mut members[0]).await;
    stop.cancel();
    client.await.unwrap();

    let failures = std::mem::take(&mut ledger.lock().unwrap().failures);
    let elections = members[1].until(|_| true).await.term - term;
    assert!(failures.len() as u64 <= elections || case.third != Third::Runs, "{elections} elections: {failures:?}");
    assert_equal_and_ready(members).await;
    let all = pb::RangeRequest { key: "ledger/".into(), range_end: "ledger0".into(), ..Default::default() };
    let stored = members[0].kv().range(all).await.unwrap().into_inner().kvs;
    let stored: BTreeMap<_, _> = stored.iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec())).collect();
    assert!(
        ledger.lock().unwrap().acknowledged.iter().all(|(key, value)| stored.get(key) == Some(value)),
        "a write is lost"
    );
    // Lifts the limit of repairs.
    let _ = std::fs::remove_dir_all(members[0].member_dir().join("corrupt"));
}

/// Waits until the member has verified all its files, and has none left that it found corrupt.
async fn until_scrubbed(member: &mut Member) {
    member.until_serving().await;
    let passes = || member.metric("quorate_scrub_file_passes_total");
    let before = passes();
    eventually(member, || passes() >= before + 2.0).await;
    member.until_serving().await;
    let (log, wal) = (member.log(), member.member_dir().join("wal"));
    let since_start = log.rsplit("starting Quorate").next().unwrap();
    let corrupt: String = since_start.lines().filter(|line| line.contains("a WAL segment is corrupt")).collect();
    let is_left = |entry: std::fs::DirEntry| corrupt.contains(entry.path().to_str().unwrap());
    eventually(member, || {
        !std::fs::read_dir(&wal).unwrap().flatten().any(is_left) && !Kind::Segment.files(member).is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_corrupt_member_of_three_heals_without_a_command() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (is_long, seed) = (quorate_testkit::is_long_run(), quorate_testkit::seed());
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut cases = Vec::new();
    for (kind, fault) in Kind::ALL.into_iter().flat_map(|kind| Fault::ALL.map(|fault| (kind, fault))) {
        for (leads, is_running) in [(false, false), (false, true), (true, false), (true, true)] {
            let third = *[Third::Runs, Third::Runs, Third::Runs, Third::Runs, Third::IsDown, Third::IsReplaced]
                .choose(&mut rng)
                .unwrap();
            cases.push(Case { kind, fault, leads, is_running, third });
        }
    }
    cases.shuffle(&mut rng);
    cases.truncate(
        number("QUORATE_MATRIX_CASES")
            .map_or(if is_long { usize::MAX } else { 2 * CASES_PER_CLUSTER }, |count| count as usize),
    );
    for cases in cases.chunks(CASES_PER_CLUSTER) {
        let (dir, ledger) = (tempfile::tempdir().unwrap(), Arc::default());
        let mut members = filled(dir.path(), 3, &[SCRUB, UNCHECKED]).await;
        for case in cases {
            members.rotate_left(rng.random_range(0..3));
            run(*case, dir.path(), &mut members, &ledger, &mut rng).await;
        }
    }
}
