//! Rolling restarts, as in an upgrade or a change of flags: one member at a time, and all serve before the next
//! restart. The clients outlive every member. Their watches, sessions and locks must not end, and no event may be
//! missing, repeated or stale.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_harness::{Interrupt, Interrupted};

use super::Error;
use super::clients::in_clients_network;
use super::cluster::{Cluster, Network};
use super::longlived::judge::{Summary, Treatment, judge};
use super::plan::Plan;
use crate::history::Violation;

/// Pause between two restarts. In it clients connect to the restarted member again.
const BETWEEN: Duration = Duration::from_millis(500);

/// The results of a run of restarts.
#[derive(Debug, Default)]
pub struct Report {
    pub members: usize,
    pub lasted: Duration,
    /// Members that were ended by SIGTERM.
    pub terminated: u64,
    /// Members that were ended by SIGKILL.
    pub killed: u64,
    /// The longest time from a start until all members served.
    pub slowest: Duration,
    pub clients: Summary,
    pub violations: Vec<Violation>,
    /// The directory with the members' logs, if there was a violation.
    pub logs: Option<PathBuf>,
    /// Set if the run was asked to stop. Then the records of the clients are not judged.
    pub interrupted: Option<Interrupted>,
}

/// Restarts the members in turn for the given time, alternately with SIGTERM and SIGKILL, and at least until each had both. `progress` gets a line
/// for every restart.
///
/// # Errors
/// The harness failed.
pub fn run(
    members: usize,
    duration: Duration,
    interrupt: &Interrupt,
    progress: impl Fn(String) + Send + Sync + 'static,
) -> Result<Report, Error> {
    if ![3, 5].contains(&members) {
        return Err(Error::Members(members));
    }
    let interrupt = interrupt.clone();
    in_clients_network(move |clients| async move {
        let plan = Plan { members, duration, seed: 1, tls: true, kinds: Vec::new(), go_clients: true };
        let mut cluster = Cluster::start(&plan, clients, Network::Shared, &[])?;
        let mut report = Report { members, ..Report::default() };
        match interrupt.or(under_clients(&mut cluster, duration, &mut report, &progress)).await {
            Err(interrupted) => report.interrupted = Some(interrupted),
            Ok(done) => done?,
        }
        if !report.violations.is_empty() {
            report.logs = Some(cluster.keep_logs()?);
        }
        Ok(report)
    })
}

async fn under_clients(
    cluster: &mut Cluster,
    duration: Duration,
    report: &mut Report,
    progress: &(impl Fn(String) + Send + Sync),
) -> Result<(), Error> {
    if let Err(violation) = cluster.all_back().await {
        report.violations.push(violation);
        return Ok(());
    }
    let clients = cluster.long_lived()?;
    let started = Instant::now();
    for turn in 0.. {
        report.lasted = started.elapsed();
        if report.lasted >= duration && turn >= 2 * cluster.members.len() {
            break;
        }
        // The number of members is odd, so each member gets both signals over time.
        let (index, gently) = (turn % cluster.members.len(), turn % 2 == 0);
        match restart(cluster, index, gently).await? {
            Ok(took) => {
                report.slowest = report.slowest.max(took);
                let (name, signal) = (cluster.members[index].name(), if gently { "SIGTERM" } else { "SIGKILL" });
                progress(format!(
                    "{:7.2} s  {signal} to {name}, all served {took:.1?} later",
                    report.lasted.as_secs_f64()
                ));
            }
            Err(violation) => {
                // If the cluster does not serve, its clients cannot show anything more.
                report.violations.push(violation);
                return Ok(());
            }
        }
        *(if gently { &mut report.terminated } else { &mut report.killed }) += 1;
        tokio::time::sleep(BETWEEN).await;
    }
    let (summary, violations) = judge(&clients.end().await, Treatment::Restarts);
    report.clients = summary;
    report.violations.extend(violations);
    Ok(())
}

/// Ends a member, starts it again and waits until all members serve. Returns how long that took.
async fn restart(cluster: &mut Cluster, index: usize, gently: bool) -> Result<Result<Duration, Violation>, Error> {
    if gently {
        if let Err(violation) = cluster.terminate(index).await {
            return Ok(Err(violation));
        }
    } else {
        cluster.members[index].kill();
    }
    cluster.members[index].start()?;
    Ok(cluster.all_back().await)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for violation in &self.violations {
            writeln!(f, "VIOLATION {violation}")?;
        }
        if let Some(logs) = &self.logs {
            writeln!(f, "the members' logs are in {}", logs.display())?;
        }
        match self.interrupted {
            None => writeln!(f, "Go clients: {}", self.clients)?,
            Some(interrupted) => writeln!(f, "{interrupted}: what clients saw is not judged")?,
        }
        write!(
            f,
            "rolling: {} members, {} s: {} restarts by SIGTERM, {} by SIGKILL; all served {:.1} s after a start at the latest; {} violations",
            self.members,
            self.lasted.as_secs(),
            self.terminated,
            self.killed,
            self.slowest.as_secs_f64(),
            self.violations.len(),
        )
    }
}
