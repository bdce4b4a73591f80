//! Runs scenarios that share something expensive to set up, and reports them like cargo's own test harness. Test
//! targets that use it set `harness = false`. Each scenario's duration is shown with the CPU utilization during it,
//! which shows whether it was working or waiting.
//!
//! cargo-nextest runs each test in a separate process, so it sees a whole target as the one test `scenarios`.

use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::time::Instant;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use quorate_harness::Processors;

pub type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Scenarios with their names; each starts when the one before it has ended.
pub type Lane<'a> = Vec<(&'static str, LocalBoxFuture<'a, Outcome>)>;

/// The name of a whole target in cargo-nextest, and the prefix of the names of its parts.
const SUITE: &str = "scenarios";

/// The results of one test target.
#[derive(Debug)]
pub struct Runner {
    filter: Option<String>,
    /// The part that cargo-nextest has selected.
    part: Option<&'static str>,
    start: Instant,
    passed: usize,
    failed: Vec<&'static str>,
    filtered: usize,
}

impl Runner {
    /// Reads the command line that cargo passes. Flags are ignored. The first other argument selects scenarios by name. With `--list`,
    /// prints the target's name and exits.
    pub fn from_arguments() -> Self {
        Self::with_parts(&[])
    }

    /// Like `from_arguments`, for a target whose parts cargo-nextest schedules separately, as `scenarios::PART`.
    pub fn with_parts(parts: &[&'static str]) -> Self {
        let has_flag = |flag: &str| std::env::args().any(|argument| argument == flag);
        let name = |part: &str| format!("{SUITE}::{part}");
        if has_flag("--list") {
            let names =
                if parts.is_empty() { vec![SUITE.to_owned()] } else { parts.iter().copied().map(name).collect() };
            names.iter().filter(|_| !has_flag("--ignored")).for_each(|name| println!("{name}: test"));
            std::process::exit(0);
        }
        let argument = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
        let part = parts.iter().copied().find(|part| argument == Some(name(part)));
        let filter = argument.filter(|argument| part.is_none() && argument != SUITE);
        println!();
        Self { filter, part, start: Instant::now(), passed: 0, failed: Vec::new(), filtered: 0 }
    }

    /// The only part that is to run, or `None` for all.
    pub fn part(&self) -> Option<&'static str> {
        self.part
    }

    /// Whether a scenario of this name is selected: it contains one of the parts that the argument lists, with commas between them.
    pub fn wants(&self, name: &str) -> bool {
        self.filter.as_deref().is_none_or(|filter| filter.split(',').any(|part| name.contains(part)))
    }

    /// Runs one scenario. A panic counts as its failure, and the next scenario still runs.
    pub async fn run(&mut self, name: &'static str, scenario: LocalBoxFuture<'_, Outcome>) {
        self.side_by_side(vec![vec![(name, scenario)]]).await;
    }

    /// Runs several lanes at the same time. Their scenarios must not disturb each other.
    pub async fn side_by_side(&mut self, lanes: Vec<Lane<'_>>) {
        let all: usize = lanes.iter().map(Vec::len).sum();
        let mut selected = Vec::new();
        for mut lane in lanes {
            lane.retain(|(name, _)| self.wants(name));
            selected.push(lane);
        }
        let ended = join_all(selected.into_iter().map(one_by_one)).await.concat();
        self.filtered += all - ended.len();
        ended.into_iter().for_each(|(name, passed)| self.note(name, passed));
    }

    /// Runs a scenario even if it is not selected, because others depend on it or because it cleans up after them.
    pub async fn always(&mut self, name: &'static str, scenario: LocalBoxFuture<'_, Outcome>) {
        let passed = carry_out(name, scenario).await;
        self.note(name, passed);
    }

    fn note(&mut self, name: &'static str, passed: bool) {
        if passed {
            self.passed += 1;
        } else {
            self.failed.push(name);
        }
    }

    /// Prints the results. The exit code says whether all scenarios passed.
    pub fn finish(self) -> ExitCode {
        let result = if self.failed.is_empty() { "ok" } else { "FAILED" };
        println!(
            "\ntest result: {result}. {} passed; {} failed; 0 ignored; 0 measured; {} filtered out; finished in {:.2}s\n",
            self.passed,
            self.failed.len(),
            self.filtered,
            self.start.elapsed().as_secs_f32()
        );
        if self.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Runs the scenarios of a lane. Returns which of them passed.
async fn one_by_one(lane: Lane<'_>) -> Vec<(&'static str, bool)> {
    let mut ended = Vec::new();
    for (name, scenario) in lane {
        ended.push((name, carry_out(name, scenario).await));
    }
    ended
}

/// Runs one scenario and prints its result. Returns whether it passed.
async fn carry_out(name: &'static str, scenario: LocalBoxFuture<'_, Outcome>) -> bool {
    let (start, before) = (Instant::now(), Processors::now().unwrap_or_default());
    let failure = match AssertUnwindSafe(scenario).catch_unwind().await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(format!("{error}")),
        // The panic's message has been printed already.
        Err(_) => Some("panicked".to_owned()),
    };
    let busy = Processors::now().ok().and_then(|now| now.busy_percent_since(before)).unwrap_or_default();
    let took = format!("{:.1} s, processors busy for {busy:.0} %", start.elapsed().as_secs_f32());
    match &failure {
        None => println!("test {name} ... ok ({took})"),
        Some(failure) => println!("test {name} ... FAILED ({took})\n{failure}"),
    }
    failure.is_none()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn lanes_run_concurrently_and_their_scenarios_one_at_a_time() {
        let filter = Some("wanted".to_owned());
        let mut runner =
            Runner { filter, part: None, start: Instant::now(), passed: 0, failed: Vec::new(), filtered: 0 };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let waits = async move { Outcome::Ok(receiver.await?) };
        let fails = async { Outcome::Err("as it should".into()) };
        let sends = async move { Outcome::Ok(sender.send(()).map_err(|()| "nobody waits")?) };
        let lanes: Vec<Lane<'_>> = vec![
            vec![("wanted: waits", waits.boxed_local())],
            vec![
                ("wanted: fails", fails.boxed_local()),
                ("other", async { Outcome::Err("it is not selected".into()) }.boxed_local()),
                ("wanted: tells", sends.boxed_local()),
            ],
        ];
        tokio::time::timeout(Duration::from_secs(60), runner.side_by_side(lanes))
            .await
            .expect("no lane waits indefinitely");
        assert_eq!((runner.passed, runner.failed, runner.filtered), (2, vec!["wanted: fails"], 1));
    }
}
