//! Takes the screenshots of `docs/monitoring.md`: a real Prometheus scrapes real members, which lose their leader and
//! later have to share their disk, and `e2e/pictures` draws the dashboard with Grafana's own components. `make
//! pictures` sets the output directory with QUORATE_PICTURES; without it, this is only a trial run.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Weak};

use quorate_e2e::chaos::longlived::LongLived;
use quorate_e2e::crash::ELECTION;
use quorate_e2e::kubernetes::run;
use quorate_fixtures::prometheus::{Prometheus, files, until_nothing};
use quorate_fixtures::trial;

/// The port of Prometheus on the loopback address of this run, which nothing else uses.
const PORT: u16 = 9090;

/// The seconds of the run between which the leader is away.
const AWAY: [u32; 2] = [140, 180];
/// Between these times, another writer loads the members' disk heavily.
const BUSY: [u32; 2] = [220, 260];
/// The size of each of that writer's writes: large enough to delay the members noticeably.
const BLOCK_BYTES: usize = 16 << 20;
/// The length of the run in seconds, and how many of them the screenshots show. The first minute is left out, because
/// rates are taken over a minute, and up to one more at the end, because screenshots end in the middle of a minute.
const LASTS: u32 = 360;
const SHOWN: u32 = 240;

/// Scrapes each member under the name that its pod would have, as the `PodMonitor` does.
fn scrape_settings(members: &[String]) -> String {
    let mut settings = "scrape_configs:\n- job_name: quorate\n  static_configs:\n".to_owned();
    for (number, member) in members.iter().enumerate() {
        settings += &format!("  - {{targets: ['{member}'], labels: {{cluster: main, instance: main-{number}}}}}\n");
    }
    settings
}

/// Waits until all members, including those that are down, have been scraped for the given number of seconds.
async fn scraped(prometheus: &Prometheus, seconds: u32) {
    let query = format!("min(count_over_time(up[1h])) >= {seconds}");
    until_nothing(&format!("{seconds} s are recorded"), || {
        if prometheus.has_values(&query) { vec![] } else { vec![query.as_str()] }
    })
    .await;
}

/// Repeatedly overwrites and syncs the same part of a file for as long as `wanted` is alive, so it also stops when a
/// test fails.
fn keep_disk_busy(file: &File, wanted: &Weak<()>) {
    let block = vec![0; BLOCK_BYTES];
    while wanted.strong_count() > 0 {
        file.write_all_at(&block, 0).unwrap();
        file.sync_data().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dashboard_shows_how_a_cluster_loses_its_leader() {
    let mut cluster = trial::three_members(ELECTION).await;
    let members: Vec<String> = trial::endpoints(&cluster).into_iter().map(str::to_owned).collect();
    let dir = tempfile::tempdir().unwrap();
    let _clients = LongLived::start(&members, None).unwrap();
    let address = format!("{}:{PORT}", members[0].split(':').next().unwrap());
    let prometheus = Prometheus::start(dir.path(), &address, &scrape_settings(&members), "groups: []").await;

    scraped(&prometheus, AWAY[0]).await;
    cluster.members[0].kill();
    scraped(&prometheus, AWAY[1]).await;
    cluster.members[0].start().unwrap();
    scraped(&prometheus, BUSY[0]).await;
    let file = File::create(dir.path().join("busy")).unwrap();
    let wanted = Arc::new(());
    let held = Arc::downgrade(&wanted);
    let program = tokio::task::spawn_blocking(move || keep_disk_busy(&file, &held));
    scraped(&prometheus, BUSY[1]).await;
    drop(wanted);
    program.await.unwrap();
    scraped(&prometheus, LASTS).await;

    let pictures = std::env::var_os("QUORATE_PICTURES").map_or_else(|| dir.path().join("pictures"), PathBuf::from);
    let mut take = Command::new("node");
    take.arg(trial::built("pictures/built/take.js")).arg(files::DASHBOARD.path());
    take.args([format!("http://{address}"), SHOWN.to_string()]).arg(&pictures);
    // It fails if a panel has no data.
    println!("{}", run(&mut take).unwrap());
}
