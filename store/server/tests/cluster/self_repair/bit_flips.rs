//! Flips one random bit in the data directory of a stopped follower, and compares what Quorate and etcd serve after the restart.
//!
//! `QUORATE_SEED` repeats the values and the random choices. The files also depend on timing.

use std::os::unix::fs::FileExt;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::files::BLOCK_BYTES;
use super::*;

const LONG_TRIALS: usize = 40;
const KEYS: usize = 128;
const VALUE_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Correct,
    /// The follower has exited, or does not serve within the timeout.
    Unavailable,
    Wrong,
}

/// The blocks that contain data, by file and offset. Both servers preallocate far more than they have written.
fn used_blocks(dir: &Path) -> Vec<(PathBuf, usize)> {
    let mut blocks = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        if kind.is_dir() {
            blocks.extend(used_blocks(&path));
        } else if kind.is_file() {
            let bytes = std::fs::read(&path).unwrap();
            let used =
                bytes.as_chunks::<BLOCK_BYTES>().0.iter().enumerate().filter(|(_, block)| **block != [0; BLOCK_BYTES]);
            blocks.extend(used.map(|(number, _)| (path.clone(), number * BLOCK_BYTES)));
        }
    }
    blocks.sort();
    blocks
}

fn flip_random_bit(member: &Member, rng: &mut ChaCha8Rng) {
    let (path, start) = used_blocks(&member.data_dir()).choose(rng).unwrap().clone();
    let (offset, bit) = ((start + rng.random_range(0..BLOCK_BYTES)) as u64, rng.random_range(0..8));
    let (file, mut byte) = (std::fs::File::options().read(true).write(true).open(&path).unwrap(), [0]);
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset).unwrap();
    println!("flipped bit {bit} at {offset} of {}", path.file_name().unwrap().display());
}

async fn trial(start: fn(&mut Member), rng: &mut ChaCha8Rng) -> Outcome {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(start);
    for key in 0..KEYS {
        let noise: String = (0..VALUE_BYTES / 16).map(|_| format!("{:016x}", rng.random::<u64>())).collect();
        members[0].put(&format!("k{key}"), &noise).await;
    }
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let expected = members[0].kv().range(all.clone()).await.unwrap().into_inner().kvs;
    assert_eq!(expected.len(), KEYS);

    let status = members[0].maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner();
    let follower = &mut members[usize::from(status.leader == status.header.unwrap().member_id)];
    follower.until_serving().await;
    // Both servers then have every value in their WAL and in their database.
    flush(follower).await;
    follower.terminate();
    flip_random_bit(follower, rng);
    start(follower);
    let deadline = Instant::now() + TIMEOUT;
    while follower.is_running() && Instant::now() < deadline {
        match follower.kv().range(all.clone()).await {
            Ok(response) if response.get_ref().kvs == expected => return Outcome::Correct,
            Ok(_) => return Outcome::Wrong,
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
    println!("{}", follower.log_tail());
    Outcome::Unavailable
}

#[tokio::test]
async fn a_follower_serves_correct_data_after_any_bit_flip() {
    let (is_long, seed) = (quorate_testkit::is_long_run(), quorate_testkit::seed());
    let (mut rng, mut of_quorate, mut of_etcd) = (ChaCha8Rng::seed_from_u64(seed), Vec::new(), Vec::new());
    for _ in 0..if is_long { LONG_TRIALS } else { 1 } {
        of_quorate.push(trial(Member::start, &mut rng).await);
        if is_long {
            of_etcd.push(trial(|member| member.start_etcd(&[]), &mut rng).await);
        }
    }
    let summary = |outcomes: &[Outcome]| {
        let [correct, unavailable, wrong] = [Outcome::Correct, Outcome::Unavailable, Outcome::Wrong]
            .map(|kind| outcomes.iter().filter(|outcome| **outcome == kind).count());
        format!("{correct} correct, {unavailable} unavailable, {wrong} wrong")
    };
    // scripts/test-long.sh records this line.
    println!("bit flips: Quorate {}; etcd {}", summary(&of_quorate), summary(&of_etcd));
    assert!(of_quorate.iter().all(|outcome| *outcome == Outcome::Correct), "{of_quorate:?}");
}
