//! A soak test: three members of Quorate, then three of etcd, under the load of a large Kubernetes cluster at a fixed
//! rate, for an hour or any other length. It shows whether anything grows, slows down or fails over time.
//!
//! Reading order: [`schedule`] is the timeline, [`mix`] the requests and [`keys`] their key layout. [`pressure`] makes
//! [`load`] send them over each [`connection`], timed by [`pace`], while [`watchers`] watch and [`upkeep`] compacts.
//! [`ledger`] and [`changes`] hold the acknowledged writes, against which every response, every event and, in
//! [`closing`], the final state are checked. The [`observer`] builds each [`row`], the metrics of one minute, from the
//! clients' results and a [`reading`] of each member of the [`cluster`]. [`judge`] checks them against limits, and
//! [`page`] shows them.

pub mod changes;
pub mod closing;
pub mod cluster;
pub mod connection;
pub mod judge;
pub mod keys;
pub mod ledger;
pub mod load;
pub mod mix;
pub mod observer;
pub mod pace;
pub mod page;
pub mod pressure;
pub mod reading;
pub mod row;
pub mod schedule;
pub mod upkeep;
pub mod watchers;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use self::cluster::Cluster;
use self::judge::{Soaked, Verdict};
use self::ledger::Complaints;
use self::load::Load;
use self::observer::Observer;
use self::page::Report;
use self::pressure::PART_OF_MOST;
use self::row::{HEADING, line, milliseconds};
use self::schedule::Schedule;
use self::watchers::Watchers;
use crate::arguments::Soak;
use crate::comparison::Comparison;
use crate::error::{Error, Result};
use crate::server::Kind;
use crate::table;
use crate::tasks::all_well;
use crate::window::histogram;

/// Loads each server in turn, prints a row for each minute and writes what the arguments ask for.
///
/// # Errors [`Error::OutOfBounds`] when Quorate did not sustain its performance; others when that could not be
/// determined.
pub async fn run(arguments: &Soak) -> Result<()> {
    let Comparison { programs: [quorate, etcd], data, machine, versions } =
        Comparison::prepare(&arguments.servers, [Kind::Quorate, Kind::Etcd], &arguments.command())?;
    let rate = match arguments.rate {
        Some(rate) => rate,
        None => find_rate(&etcd, &data.0, arguments).await?,
    };
    println!(
        "{rate} requests a second for {} s, after a warm-up of {} s in which the history grows to its full size",
        arguments.seconds,
        Schedule::of(arguments.seconds).warm_up.as_secs()
    );
    let mut soaked = Vec::new();
    for (kind, program) in [(Kind::Quorate, &quorate), (Kind::Etcd, &etcd)] {
        println!("{}", line(&HEADING.map(String::from)));
        soaked.push(soak(kind, program, &data.0, (rate, arguments)).await?);
        // After each server, because the next one may take an hour, and be interrupted.
        println!("\n{}", table::aligned(&page::bounds(&soaked)));
    }
    let report = Report {
        machine,
        versions,
        command: arguments.command(),
        seconds: arguments.seconds,
        etcd_seconds: seconds_of(Kind::Etcd, arguments),
        rate,
        rate_was_found: arguments.rate.is_none(),
        bounds: judge::judge(&soaked[0]),
        soaked,
    };
    arguments.output.write(&report, || page::render(&report))?;
    let broken: Vec<String> = report.bounds.iter().filter(|bound| !bound.holds()).map(Verdict::to_string).collect();
    if !broken.is_empty() {
        return Err(Error::OutOfBounds(broken));
    }
    println!("{} is within all limits", Kind::Quorate.name());
    Ok(())
}

/// For how long the load on a server counts, in seconds.
fn seconds_of(kind: Kind, arguments: &Soak) -> u64 {
    match kind {
        Kind::Quorate | Kind::Baseline | Kind::Floor => arguments.seconds,
        Kind::Etcd => arguments.etcd_seconds.unwrap_or(arguments.seconds).min(arguments.seconds),
    }
}

/// [`PART_OF_MOST`] percent of etcd's maximum throughput once its history has reached full size. Before that, its
/// throughput is higher than it can sustain.
async fn find_rate(program: &Path, dir: &Path, arguments: &Soak) -> Result<u64> {
    let (kind, schedule) = (Kind::Etcd, Schedule::of(arguments.seconds));
    let (warm_up, window) = (schedule.warm_up, schedule.window);
    eprintln!(
        "finding how many requests a second {} answers at most, which takes {} s: {} until its history has its full size, and {} that count",
        kind.name(),
        (warm_up + window).as_secs(),
        warm_up.as_secs(),
        window.as_secs()
    );
    let (mut observer, load, _watchers) = prepare(kind, program, dir, arguments).await?;
    let started = Instant::now();
    let mut operator = JoinSet::new();
    operator.spawn_local(upkeep::compact(load.clone(), schedule));
    let _clients = pressure::press_without_rest(&load);
    observer.wait_until(started + warm_up).await?;
    observer.row(Duration::ZERO).await.map(drop)?;
    observer.wait_until(started + warm_up + window).await?;
    let (row, latencies) = observer.row(window).await?;

    let (completed, rejected) = (latencies.len(), load.refused.take());
    report(kind, &rejected);
    if rejected.count >= completed {
        return Err(Error::NoMost { server: kind.name(), answered: completed, refused: rejected.count });
    }
    let most = row.operations_per_second as u64;
    eprintln!("{} answers {most} requests a second at most", kind.name());
    Ok((most * PART_OF_MOST / 100).max(1))
}

/// Starts the members with the initial objects, and all watchers. There is no load yet.
async fn prepare(kind: Kind, program: &Path, dir: &Path, arguments: &Soak) -> Result<(Observer, Rc<Load>, Watchers)> {
    let cluster = Cluster::start(kind, program, &dir.join(kind.name())).await?;
    let load = Load::prepare(&cluster, arguments.seed, Schedule::of(arguments.seconds).event_ttl).await?;
    let watchers = Watchers::start(&cluster, &load).await?;
    Ok((Observer::start(cluster, load.clone()).await?, load, watchers))
}

async fn soak(kind: Kind, program: &Path, dir: &Path, (rate, arguments): (u64, &Soak)) -> Result<Soaked> {
    let schedule = Schedule::of(arguments.seconds).cut(seconds_of(kind, arguments));
    let (mut observer, load, watchers) = prepare(kind, program, dir, arguments).await?;
    eprintln!("{} warms up for {} s", kind.name(), schedule.warm_up.as_secs());
    let counted_from = Instant::now() + schedule.warm_up;
    let (mut clients, mut operator) = (JoinSet::new(), JoinSet::new());
    clients.spawn_local(pressure::press(load.clone(), rate, schedule.warm_up + schedule.length));
    operator.spawn_local(upkeep::compact(load.clone(), schedule));
    operator.spawn_local(upkeep::defragment(load.clone(), schedule));
    observer.wait_until(counted_from).await?;
    let (warm_up, _) = observer.row(Duration::ZERO).await?;
    println!("{}", line(&warm_up.cells(kind)));

    let (mut rows, mut first, mut last) = (Vec::new(), histogram(), histogram());
    for number in 0..schedule.rows {
        if number + 1 < schedule.rows {
            observer.wait_until(counted_from + schedule.end_of(number)).await?;
        } else {
            // The last row has the last responses, too.
            all_well(std::mem::take(&mut clients)).await?;
        }
        let (row, latencies) = observer.row(counted_from.elapsed()).await?;
        println!("{}", line(&row.cells(kind)));
        for (part, belongs) in [
            (&mut first, number < schedule.rows_compared()),
            (&mut last, number + schedule.rows_compared() >= schedule.rows),
        ] {
            if belongs {
                part.add(&latencies).expect("all histograms have the same bounds");
            }
        }
        rows.push(row);
    }
    drop(operator);

    match closing::compare(&load, watchers).await {
        Ok(complaints) => load.wrong.borrow_mut().join(complaints),
        Err(error) => load.complain(&error),
    }
    let (rejected, wrong) = (load.refused.take(), load.wrong.take());
    report(kind, &rejected);
    report(kind, &wrong);
    let p99 = |part: &hdrhistogram::Histogram<u64>| milliseconds(part.value_at_quantile(0.99));
    Ok(Soaked {
        server: kind,
        warm_up,
        rows,
        first_p99_ms: p99(&first),
        last_p99_ms: p99(&last),
        refused: rejected,
        wrong,
    })
}

/// Prints the first complaints.
fn report(server: Kind, complaints: &Complaints) {
    for complaint in &complaints.first {
        eprintln!("{}: {complaint}", server.name());
    }
}
