//! `dump-logs`, `dump-db` and `benchmark`.

use std::path::Path;
use std::process::Command;

use quorate_testkit::{Member, binary};
use serde_json::Value;

use crate::from_etcd::fingerprint;
use crate::v2::cluster;

/// The exit code, and the records. `DIR` stands for the member's data directory.
fn dump(member: &Member, command: &str) -> (i32, Vec<Value>) {
    let arguments = command.split(' ').map(|word| if word == "DIR" { member.data_dir() } else { word.into() });
    let output = Command::new(binary("quoratectl")).args(arguments).args(["-w", "json"]).output().unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");
    (
        output.status.code().unwrap(),
        serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect(),
    )
}

/// Flips a bit in each file of a directory that has this text.
fn corrupt(dir: &Path, text: &str) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) =
            bytes[..bytes.len().min(1 << 20)].windows(text.len()).position(|window| window == text.as_bytes())
        {
            bytes[at] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }
}

#[tokio::test]
async fn dumps_change_nothing_and_continue_after_corrupt_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = cluster(dir.path(), 1).await.remove(0);
    // Values that do not compress, each in its own block.
    let noise =
        || std::iter::repeat_with(|| char::from(rand::random_range(b'0'..b'z'))).take(70_000).collect::<String>();
    let values = [noise(), noise(), noise()];
    for (key, value) in ["x\n", "y", "z"].iter().zip(&values) {
        member.put(key, value).await;
    }
    assert_eq!(member.terminate(), Some(0));
    let before = fingerprint(&member.data_dir());
    let keys = |(code, records): (i32, Vec<Value>), pointer: &str| {
        let key = |record: &Value| record.pointer(pointer).or(record.get("type")).unwrap().as_str().unwrap().to_owned();
        (code, records.iter().map(key).collect::<Vec<_>>().join(" "))
    };
    let logged = || keys(dump(&member, "dump-logs -entry-type IRRPut DIR"), "/data/put/key");

    assert_eq!(keys(dump(&member, "dump-logs --entry-type ConfigChange DIR"), "/type"), (0, "conf".to_owned()));
    assert_eq!(dump(&member, "dump-logs --raw DIR").0, 0);
    assert_eq!(logged(), (0, r"v3 x\n y z".to_owned()));
    assert_eq!(keys(dump(&member, "dump-db scan-keys DIR 4"), "/key"), (0, "y z".to_owned()));
    assert_eq!(
        keys(dump(&member, "dump-db iterate-bucket DIR keys --decode --limit 2"), "/key"),
        (0, r"v3 x\n".to_owned())
    );
    assert_eq!(dump(&member, "dump-db list-bucket DIR").1.len(), 7);
    assert_eq!(fingerprint(&member.data_dir()), before);

    corrupt(&member.member_dir().join("wal"), &values[1][100..120]);
    assert_eq!(logged(), (65, r"v3 x\n corrupt z".to_owned()));
    corrupt(&member.member_dir().join("db/0000000000000001"), &values[1][100..120]);
    assert_eq!(keys(dump(&member, "dump-db scan-keys DIR 3"), "/key"), (65, r"x\n corrupt z".to_owned()));
}

#[tokio::test]
async fn each_benchmark_reports_as_many_results_as_it_was_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    let member = cluster(dir.path(), 1).await.remove(0);
    for (command, results) in [
        ("put --total=20 --key-space-size=5 --sequential-keys --prefix=p --check-hashkv --sample", 20),
        ("range p --prefix --paginate --total=20 --consistency=s", 20),
        ("range a z --stream --total=20 --target-leader", 20),
        ("txn-put --total=20 --txn-ops=3 --key-space-size=3", 20),
        ("txn-mixed --total=20", 20),
        ("stm --total=20 --isolation=ss", 20),
        ("stm --total=10 --stm-locker=lock-client", 10),
        ("stm --total=10 --stm-locker=lock-rpc", 10),
        ("lease-keepalive --total=0", 0),
        ("lease-keepalive --total=20", 20),
        ("watch --streams=2 --watch-per-stream=3 --put-total=10", 6 + 60),
        ("watch --streams=2 --watch-per-stream=3 --put-total=10 --prefix", 6 + 60),
        ("mvcc put --total=20", 20),
        ("mvcc put --total=20 --txn --txn-ops=3", 60),
        ("watch-latency --streams=2 --watchers-per-stream=3 --put-total=10", 10 + 60),
    ] {
        let mut benchmark = Command::new(binary("quoratectl"));
        benchmark.args(["benchmark", &format!("--endpoints=127.0.0.1:{}", member.client), "--clients=3", "--conns=2"]);
        let output = benchmark.args(command.split(' ')).current_dir(dir.path()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let counts =
            text.lines().filter_map(|line| line.split_once("]\t|")?.0.split_once('[')?.1.parse::<usize>().ok());
        assert_eq!(
            (output.status.success(), counts.sum::<usize>()),
            (results > 0, results),
            "{command}: {text}{:?}",
            output.stderr
        );
    }
    let mut benchmark = Command::new(binary("quoratectl"));
    let output = benchmark
        .args(["benchmark", "watch-get", "--watchers=20", &format!("--endpoints=127.0.0.1:{}", member.client)])
        .output()
        .unwrap();
    assert!(
        output.status.success() && output.stdout.starts_with(b"Get during watch summary:\n\nSummary:"),
        "{output:?}"
    );
}
