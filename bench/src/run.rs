//! Measures all cells on both servers, in turn or concurrently, so that a disk or a machine that slows down slows both.

use std::cell::Cell as Slot;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::sync::{Barrier, Mutex};

use crate::arguments::{Plan, Run};
use crate::backup::Backup;
use crate::cell::{Cell, Load};
use crate::comparison::Comparison;
use crate::counts::{self, Counter};
use crate::error::{Error, Result};
use crate::grpc::Channel;
use crate::job::{Job, Work, newest_revision};
use crate::machine::{file_system_of, free_bytes, load_average, write_back};
use crate::measurement::Measurement;
use crate::report::Report;
use crate::scratch_dir::ScratchDir;
use crate::server::{Kind, Server, client_beside};
use crate::soak::cluster::{Cluster, Members};
use crate::soak::reading::Disk;
use crate::statistics::float;
use crate::suite::{FLOOR, Step, steps, with_floor};
use crate::summary::summarize;
use crate::window::{Ended, Window};
use crate::workload::{DELETIONS, Source, Workload};
use crate::{change, floor, load_generator, page, process, table};

/// Seed of all keys and values: every run asks for the same.
const SEED: u64 = 1;
/// Files that a server opens in addition to client connections.
const OTHER_FILES: u64 = 500;
/// How long a server may tidy up after large data were written. Then it is measured as it is.
const TIDY_UP_MAX: Duration = Duration::from_secs(600);

/// Runs the plan, prints its results and writes what the arguments ask for.
pub async fn run(arguments: &Run) -> Result<()> {
    let (plan, command) = (arguments.plan()?, arguments.command());
    arguments.output.check()?;
    let kinds = [if arguments.against.is_some() { Kind::Baseline } else { Kind::Etcd }, Kind::Quorate];
    let other = arguments.against.as_ref().or(arguments.servers.etcd.as_ref());
    let programs = [kinds[0].program(other)?, kinds[1].program(arguments.servers.quorate.as_ref())?];
    let needs_client = plan.cells.iter().any(|cell| cell.beside == Job::ContinuousBackup);
    let client = needs_client.then(|| client_beside(&programs[1])).transpose()?;
    let Comparison { programs, data, machine, versions } =
        Comparison::of(kinds, programs, arguments.servers.data.clone(), &command)?;
    let client = client.map(|client| data.hold("quoratectl", &client)).transpose()?;
    ensure_free_space(&plan, false, &data.0)?;
    let memory = match plan.cells.iter().any(|cell| cell.in_memory) {
        true => Some(memory_dir(&plan, arguments.memory_data.clone())?),
        false => None,
    };
    allow_open_files(&plan.cells)?;
    let dirs = [Some(&data), memory.as_ref()].map(|dir| dir.map(|dir| dir.0.clone()));
    let length = Duration::from_secs(plan.seconds);
    let ([other, quorate], kinds) = (programs, [kinds[0], kinds[1], Kind::Floor]);
    let programs = [other, quorate, data.hold(Kind::Floor.name(), &Kind::Floor.program(None)?)?];
    let (kept, starting, most) = Default::default();
    let mut bench = Bench { kinds, programs, client, dirs, length, counts: arguments.counts, kept, starting, most };

    let (summary, measurements, failures) = (Vec::new(), Vec::new(), Vec::new());
    let mut report = Report { title: plan.title, machine, versions, command, summary, measurements, failures };
    arguments.output.write_figures(&report)?;
    let steps = steps(&plan.cells, plan.rounds);
    let (steps, mut failed) = (if plan.floor { with_floor(&steps) } else { steps }, Vec::new());
    let turns = steps.chunks(if arguments.concurrently { 2 } else { 1 });
    let count = turns.len();
    for (number, turn) in (1..).zip(turns) {
        let Step { round, cell, .. } = turn[0];
        if failed.contains(&cell) {
            continue;
        }
        match bench.take(turn).await {
            Ok(done) => {
                done.iter().for_each(|done| eprintln!("{number}/{count}  {}", progress(done)));
                report.measurements.extend(done);
                report.summary = summarize(&report.measurements);
            }
            // The other rows may have taken hours.
            Err(error) => {
                let servers: Vec<&str> = turn.iter().map(|step| kinds[step.side].name()).collect();
                let failure = format!("{}, {}, round {round}: {error}", cell.name(), servers.join(" and "));
                eprintln!("{number}/{count}  failed: {failure}");
                report.failures.push(failure);
                failed.push(cell);
            }
        }
        arguments.output.write_figures(&report)?;
    }
    drop(bench);

    println!("{}", table::aligned(&page::results(&report.summary)));
    if let Some(floor) = page::floor(&report.summary) {
        println!("\n{}\n", table::aligned(&floor));
    }
    if let Some(counts) = counts::table(&report.measurements) {
        println!("\n{}\n", table::aligned(&counts));
    }
    if kinds[0] == Kind::Baseline {
        println!("\n{}\n", table::aligned(&change::within(&report.measurements)));
    }
    println!("{}", page::disturbance(&report.measurements));
    arguments.output.write_all(&report, |stem| page::render(std::slice::from_ref(&report), stem))?;
    if report.failures.is_empty() { Ok(()) } else { Err(Error::Unmeasured(report.failures)) }
}

/// Rejects up front a plan that would fill the disk an hour into the run.
fn ensure_free_space(Plan { cells, seconds, floor, .. }: &Plan, in_memory: bool, dir: &Path) -> Result<()> {
    let written = cells.iter().filter(|cell| cell.in_memory == in_memory);
    let of_floor = |cell: &Cell| u64::from(*floor && floor::serves(cell)) * u64::from(cell.members) * cell.payload();
    let needed = written.map(|cell| cell.needed_bytes(*seconds) + of_floor(cell)).max().unwrap_or(0);
    let free = free_bytes(dir)?;
    if free < needed { Err(Error::NoRoom { path: dir.into(), free, needed }) } else { Ok(()) }
}

fn memory_dir(plan: &Plan, given: Option<PathBuf>) -> Result<ScratchDir> {
    let dir = ScratchDir::new(given.unwrap_or_else(|| "/dev/shm/quorate-bench".into()))?;
    let found = file_system_of(&dir.0)?;
    if found != "tmpfs" {
        return Err(Error::NotInMemory { path: dir.0.clone(), found });
    }
    ensure_free_space(plan, true, &dir.0)?;
    Ok(dir)
}

/// Raises the soft limit on open files, which the servers inherit, and rejects more connections than the hard limit
/// allows.
fn allow_open_files(cells: &[Cell]) -> Result<()> {
    let unknown = |errno: Errno| Error::file("/proc/self/limits")(errno.into());
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).map_err(unknown)?;
    let connections = cells.iter().map(|cell| cell.connections).max().unwrap_or(0);
    let needed = u64::from(connections) + OTHER_FILES;
    if hard < needed {
        return Err(Error::Options(format!(
            "{connections} connections need {needed} open files, and {hard} are allowed: raise the hard limit (`ulimit -Hn`) or measure with fewer --connections"
        )));
    }
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_err(unknown)
}

/// State that is kept between measurements.
struct Bench {
    /// By [`Step::side`].
    kinds: [Kind; 3],
    programs: [PathBuf; 3],
    /// `quoratectl`, if a cell needs it.
    client: Option<PathBuf>,
    /// On the disk, and in memory.
    dirs: [Option<PathBuf>; 2],
    /// The shortest window.
    length: Duration,
    /// Whether the servers' events are counted.
    counts: bool,
    /// A cluster of each server with its data, which is idle while the other is measured.
    kept: [Slot<Option<(Cell, Cluster)>>; 3],
    /// Held while a cluster starts. Two clusters that start concurrently could choose the same free port.
    starting: Mutex<()>,
    /// The other server's maximum rate, in requests per second.
    most: Vec<(Cell, f64)>,
}

impl Bench {
    /// Where the servers write.
    fn dir(&self, cell: Cell) -> &Path {
        self.dirs[usize::from(cell.in_memory)].as_ref().expect("it was made for such cells")
    }

    /// Measures one step, or two steps of the same cell at the same time.
    async fn take(&mut self, turn: &[Step]) -> Result<Vec<Measurement>> {
        let (rate, ready) = (self.rate(turn[0].cell).await?, Barrier::new(turn.len()));
        let [first, second] = turn else { return Ok(vec![self.measure(turn[0], rate, &ready).await?]) };
        let (first, second) =
            tokio::try_join!(self.measure(*first, rate, &ready), self.measure(*second, rate, &ready))?;
        // The other build is part of the measurement, not a disturbance.
        let without = |done: &Measurement, other: &Measurement| {
            let cores = other.cpu_us_per_operation() * other.operations_per_second / 1e6;
            Measurement { other_cores: (done.other_cores - cores).max(0.0), ..done.clone() }
        };
        Ok(vec![without(&first, &second), without(&second, &first)])
    }

    /// The request rate; none if the clients wait for their responses.
    async fn rate(&mut self, cell: Cell) -> Result<Option<u64>> {
        let part = match cell.load {
            Load::Closed => return Ok(None),
            Load::Rate(rate) => return Ok(Some(rate.into())),
            Load::Part(part) => part,
        };
        let closed = Cell { load: Load::Closed, beside: Job::Nothing, ..cell };
        let known = self.most.iter().find(|(of, _)| *of == closed).map(|(_, most)| *most);
        let most = match known {
            Some(most) => most,
            None => {
                let done = self.measure(Step { round: 0, cell: closed, side: 0 }, None, &Barrier::new(1)).await?;
                self.most.push((closed, done.operations_per_second));
                done.operations_per_second
            }
        };
        Ok(Some((most * f64::from(part) / 100.0).max(1.0) as u64))
    }

    /// The load starts when all measurements that share `ready` are prepared.
    async fn measure(&self, step: Step, rate: Option<u64>, ready: &Barrier) -> Result<Measurement> {
        let Step { cell, side, .. } = step;
        if cell.is_alone() {
            self.kept[1 - side].set(None);
            self.kept[FLOOR].set(None);
        }
        let source = Source::new(SEED).over(cell.keys, cell.value_bytes);
        let starting = self.starting.lock().await;
        let (mut cluster, start) = self.cluster(cell, side, &source).await?;
        drop(starting);
        let endpoint = cluster.members[0].endpoint();
        if cell.workload == Workload::ListDeleted {
            load_generator::delete_all(endpoint).await?;
            for _ in 1..DELETIONS {
                load_generator::prepare(endpoint, &source).await?;
                load_generator::delete_all(endpoint).await?;
            }
        }
        let mut absent = None;
        if cell.beside == Job::Return {
            let mut last = cluster.members.pop().expect("a suite gives it three members");
            last.end().await?;
            absent = Some(last);
            cluster.wait_until_serving().await?;
            load_generator::prepare(endpoint, &source).await?;
        }
        let mut members =
            Members { endpoints: cluster.members.iter().map(Server::endpoint).collect(), pids: cluster.pids() };
        // The first member of the baseline server leads.
        if side != FLOOR {
            members.put_leader_first().await?;
        }
        let since = newest_revision(&mut Channel::open(endpoint).await?).await?;
        if cell.beside.revisions() > 0 {
            load_generator::overwrite(&members, cell.beside.revisions(), &source).await?;
        }
        if cell.kept().is_some() {
            // Otherwise each round would pay for the same merge, which the end of the round breaks off.
            process::until_quiet(&members.pids, TIDY_UP_MAX).await?;
        }

        let (job, mut backup) = (cell.beside.on(self.kinds[side]), None);
        if job == Job::ContinuousBackup {
            let client = self.client.as_ref().expect("it was found for such cells");
            backup = Some(Backup::begin(client, endpoint, self.dir(cell).join("backup")).await?);
        }

        // Neither the preparation nor what the other server left to the kernel is measured.
        write_back(self.dir(cell))?;
        let counter = if self.counts { Some(Counter::attach(&members).await?) } else { None };
        ready.wait().await;
        let length = self.length;
        let end = async {
            let (began, mut ended) = (Instant::now(), Ended::default());
            if job != Job::Nothing {
                let payload = cell.payload();
                let work = Work { endpoint, since, payload, absent: absent.as_mut(), backup: backup.as_mut(), length };
                job.carry_out(work).await?;
                let job_seconds = Some(began.elapsed().as_secs_f64());
                ended = Ended { job_seconds, joined: absent.as_ref().map(Server::pid) };
            }
            tokio::time::sleep(length.saturating_sub(began.elapsed())).await;
            Ok::<_, Error>(ended)
        };
        let mut totals = None;
        let end = async {
            let Some(counter) = counter else { return end.await };
            let (ended, counts) = counter.count(end).await?;
            totals = Some(counts);
            Ok(ended)
        };
        let window = load_generator::drive(&members, (&cell, rate), &source, end).await?;
        cluster.members.extend(absent);

        let disks = cluster.members.iter().map(|member| Disk::of(&member.data()));
        let disk_bytes = disks.map(|disk| disk.log + disk.rest).sum();
        let done = reckon(self.kinds[side], step, &window)?;
        if !cell.runs_on() {
            cluster.end().await?;
        }
        if cell.kept().is_some() && !cell.spends_data() {
            self.kept[side].set(Some((cell, cluster)));
        }
        let counts = totals.map(|totals| totals.per(done.operations));
        Ok(Measurement { start_seconds: start.as_ref().map(Duration::as_secs_f64), disk_bytes, counts, ..done })
    }

    /// A cluster with the data of a cell that serves, and how long it took to start, unless it was running.
    async fn cluster(&self, cell: Cell, side: usize, source: &Source) -> Result<(Cluster, Option<Duration>)> {
        // A cluster with different data is dropped here, which frees its disk space.
        let kept = self.kept[side].take().filter(|(of, _)| of.kept() == cell.kept());
        let began = Instant::now();
        if let Some((_, mut cluster)) = kept {
            if cell.runs_on() {
                return Ok((cluster, None));
            }
            cluster.start_again().await?;
            return Ok((cluster, Some(began.elapsed())));
        }
        let kind = self.kinds[side];
        let dir = self.dir(cell).join(kind.name());
        let mut cluster = Cluster::of(cell.shape(), kind, &self.programs[side], &dir).await?;
        let start = began.elapsed();
        load_generator::prepare(cluster.members[0].endpoint(), source).await?;
        // After this, the members have applied everything that was written.
        cluster.wait_until_serving().await?;
        if cell.kept().is_some() {
            let seconds = began.elapsed().saturating_sub(start).as_secs_f64();
            eprintln!("{} loaded {} MB in {seconds:.1} s", kind.name(), cell.payload() / 1_000_000);
        }
        Ok((cluster, Some(start)))
    }
}

fn reckon(server: Kind, Step { round, cell, .. }: Step, window: &Window) -> Result<Measurement> {
    let operations = window.latencies.len();
    if operations == 0 {
        return Err(Error::NoOperations { server: server.name(), seconds: window.length.as_secs() });
    }
    let (before, after) = &window.server;
    let each = |total: u64| float(total) / float(operations);
    let latency = |quantile| float(window.latencies.value_at_quantile(quantile)) / 1000.0;
    let seconds = window.length.as_secs_f64();
    let cores = |cpu_us: u64| float(cpu_us) / 1e6 / seconds;
    let ours = after.cpu_us() - before.cpu_us() + window.loader_cpu_us;
    Ok(Measurement {
        server,
        cell,
        round,
        seconds,
        operations,
        operations_per_second: float(operations) / seconds,
        p50_us: latency(0.5),
        p99_us: latency(0.99),
        p999_us: latency(0.999),
        slowest_us: Some(latency(1.0)),
        user_us_per_operation: each(after.user_us - before.user_us),
        system_us_per_operation: each(after.system_us - before.system_us),
        written_bytes_per_operation: each(after.written_bytes - before.written_bytes),
        peak_rss_bytes: after.peak_rss_bytes,
        start_seconds: None,
        disk_bytes: 0,
        refused: window.refused,
        job_seconds: window.job_seconds,
        counts: None,
        loader_cores: cores(window.loader_cpu_us),
        // The clocks tick apart, so that on a quiet machine the rest may come out below nothing.
        other_cores: cores(window.machine_cpu_us.saturating_sub(ours)),
        load_average: load_average()?,
    })
}

fn progress(done: &Measurement) -> String {
    format!(
        "round {}  {:<44} {:<8} {:>7.0} op/s  p99 {:>8.2} ms  CPU {:>6.1} µs/op  others took {:.1} cores",
        done.round,
        done.cell.name(),
        done.server.name(),
        done.operations_per_second,
        done.p99_us / 1000.0,
        done.cpu_us_per_operation(),
        done.other_cores,
    )
}

#[cfg(test)]
mod tests {
    use hdrhistogram::Histogram;

    use super::*;
    use crate::process::Usage;

    fn window(latencies_us: &[u64]) -> Window {
        let mut latencies = Histogram::new(3).unwrap();
        latencies_us.iter().for_each(|latency| latencies.record(latency * 1000).unwrap());
        let before = Usage { user_us: 1_000_000, system_us: 500_000, written_bytes: 4096, peak_rss_bytes: 7 };
        let after = Usage { user_us: 1_000_400, system_us: 500_200, written_bytes: 8192, peak_rss_bytes: 9 };
        Window {
            length: Duration::from_secs(2),
            latencies,
            refused: 0,
            job_seconds: None,
            server: (before, after),
            loader_cpu_us: 1_000_000,
            machine_cpu_us: 3_000_600,
        }
    }

    fn step() -> Step {
        Step { round: 1, cell: Cell::default(), side: 1 }
    }

    #[test]
    fn costs_are_those_of_the_window_spread_over_its_operations() {
        let measured = reckon(Kind::Quorate, step(), &window(&[100, 200, 300, 400])).unwrap();
        assert_eq!(measured.operations, 4);
        let exact = [
            (measured.operations_per_second, 2.0),
            (measured.user_us_per_operation, 100.0),
            (measured.system_us_per_operation, 50.0),
            (measured.written_bytes_per_operation, 1024.0),
            (measured.loader_cores, 0.5),
            (measured.other_cores, 1.0),
        ];
        for (found, expected) in exact {
            assert!((found - expected).abs() < 1e-9, "{found} is not {expected}: {measured:?}");
        }
        assert!((measured.p50_us - 200.0).abs() < 1.0, "{measured:?}");
        assert!((measured.p99_us - 400.0).abs() < 1.0, "{measured:?}");
        assert!(measured.slowest_us.is_some_and(|slowest| (slowest - 400.0).abs() < 1.0), "{measured:?}");
        assert_eq!(measured.peak_rss_bytes, 9);
    }

    #[test]
    fn a_window_without_a_response_is_an_error() {
        assert!(matches!(
            reckon(Kind::Etcd, step(), &window(&[])),
            Err(Error::NoOperations { server: "etcd", seconds: 2 })
        ));
    }

    #[test]
    fn a_plan_that_would_fill_the_disk_is_rejected_before_it_starts() {
        let dir = tempfile::tempdir().unwrap();
        let endless = Cell { keys: 1 << 50, value_bytes: 1, ..Cell::default() };
        let plan = Plan { title: String::new(), cells: vec![endless], rounds: 1, seconds: 1, floor: false };
        let rejection = ensure_free_space(&plan, false, dir.path()).unwrap_err().to_string();
        assert!(rejection.contains("--gigabytes"), "{rejection}");
        ensure_free_space(&plan, true, dir.path()).unwrap();
    }

    #[test]
    fn more_connections_than_the_open_file_limit_are_rejected_before_anything_starts() {
        allow_open_files(&[Cell::default()]).unwrap();
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        let most = allow_open_files(&[Cell { connections: u16::MAX, ..Cell::default() }]);
        assert_eq!(most.is_ok(), hard >= u64::from(u16::MAX) + OTHER_FILES, "{most:?}");
    }
}
