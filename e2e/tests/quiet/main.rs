//! Measures the cost of idle clusters: the API requests for an idle, a paused and a hibernated one, from the API
//! server's audit log, and the operator's resource usage with fifty. The operator checks a cluster less often the
//! longer it has been idle, so this takes half an hour (`make test-long`).

mod usage;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures::FutureExt;
use jiff::Timestamp;
use quorate_e2e::kubernetes::{Deadline, Request};
use quorate_e2e::scenario::{Outcome, Runner};
use quorate_fixtures::world::{self, World};
use serde_json::json;
use usage::Usage;

/// Number of single-member clusters, unless this machine lacks the memory for that many.
const CLUSTERS: u64 = 50;
/// Of a member, its pod and its share of the kubelets.
const MEMBER_BYTES: u64 = 200 << 20;
/// Number of clusters that are bootstrapped concurrently.
const AT_ONCE: usize = 10;
/// Namespaces with one cluster each, whose requests are counted.
const COUNTED: [&str; 3] = ["idle", "paused", "hibernated"];
/// How long requests are counted, and the limit of their number.
const PERIOD: Duration = Duration::from_secs(120);
const REQUESTS_MAX: u32 = 20;
/// The operator reads something of a cluster at rest every two minutes. After so long a silence that falls into the period once.
const SILENCE: Duration = Duration::from_secs(110);
/// From the last change until the operator is that silent, and to the end of the period.
const REST_LIMIT: Duration = Duration::from_secs(1_500);
/// The operator's memory limit with all these clusters.
const RESIDENT_BYTES_MAX: u64 = 100_000_000;
const PROCESSOR_PERCENT_MAX: f64 = 2.0;

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime needs only threads").block_on(scenarios())
}

async fn scenarios() -> ExitCode {
    let mut runner = Runner::from_arguments();
    let mut slot = None;
    runner.always("the_operator_starts_with_its_own_rights", start(&mut slot).boxed_local()).await;
    let Some(world) = slot else { return runner.finish() };
    runner.run("many_clusters_are_founded", found(&world).boxed_local()).await;
    runner.run("clusters_at_rest_cost_few_requests_and_little_time", rest(&world).boxed_local()).await;
    runner.always("the_cluster_stops", world.stop().boxed_local()).await;
    runner.finish()
}

async fn start(slot: &mut Option<World>) -> Outcome {
    let images = world::images()?;
    // With images of the user's, the operator is among them.
    let of_operator = match std::env::var_os("QUORATE_E2E_IMAGES") {
        Some(_) => images.clone(),
        None => quorate_fixtures::shipped_image("quorate-operator")?,
    };
    let world = slot.insert(World::start_with("quiet", images, &of_operator).await?);
    world.run_operators(1).await
}

async fn found(world: &World) -> Outcome {
    let clusters = CLUSTERS.min(usage::available_bytes()? / MEMBER_BYTES);
    println!("       {clusters} more clusters of one member");
    let many = world.in_namespace("many").await?;
    let names: Vec<String> = (0..clusters).map(|number| format!("c{number}")).collect();
    for names in names.chunks(AT_ONCE) {
        for name in names {
            many.create(name, 1, json!({})).await?;
        }
        for name in names {
            many.await_ready(name, 1).await?;
        }
    }
    // They come last: when the operator leaves these alone, it does so with all others.
    for (namespace, members) in COUNTED.into_iter().zip([3, 1, 1]) {
        let own = world.in_namespace(namespace).await?;
        // The profile Auto changes timers when the round trips of ten minutes ask for it, and this machine was busy. That would end a rest.
        own.create("main", members, json!({"spec": {"raft": {"profile": "LowLatency"}}})).await?;
        own.await_ready("main", members).await?;
        match namespace {
            "paused" => own.pause("main").await?,
            "hibernated" => {
                own.patch("main", json!({"spec": {"hibernated": true}})).await?;
                own.await_condition("main", "Ready", "Hibernated").await?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// How many requests there were of each kind.
type Asked = BTreeMap<String, u32>;

/// The requests that are about one namespace.
enum Count {
    /// There was none since then.
    Silent(Instant),
    Begun(Instant, Asked),
    Done(Asked),
}

impl Count {
    fn note(&mut self, request: &Request) {
        match self {
            Self::Silent(since) => *since = Instant::now(),
            Self::Begun(_, asked) => {
                let resource = request.object_ref.as_ref().map(|object| object.resource.as_str()).unwrap_or_default();
                *asked.entry(format!("{} {resource}", request.verb)).or_default() += 1;
            }
            Self::Done(_) => {}
        }
    }

    /// Makes it what it is by now.
    fn pass(&mut self) {
        match self {
            Self::Silent(since) if since.elapsed() >= SILENCE => *self = Self::Begun(Instant::now(), Asked::new()),
            Self::Begun(since, asked) if since.elapsed() >= PERIOD => *self = Self::Done(std::mem::take(asked)),
            _ => {}
        }
    }
}

async fn rest(world: &World) -> Outcome {
    let operator = usage::operator(world.cluster.layout())?;
    let mut log = world.cluster.audit_log()?;
    let mut counts = BTreeMap::from(COUNTED.map(|namespace| (namespace, Count::Silent(Instant::now()))));
    // Measured from the start of the first count; until then, from now.
    let (mut before, mut all, mut has_begun) = (Usage::of(operator)?, 0_u32, false);
    let (since, began_at) = (Instant::now(), Timestamp::now());
    let deadline = Deadline::after(REST_LIMIT, "few requests for clusters at rest", world.cluster.layout());
    // The measurements are also reported after a timeout.
    let mut in_time = Ok(());
    while in_time.is_ok() && !counts.values().all(|count| matches!(count, Count::Done(_))) {
        in_time = deadline.pause_async().await;
        for request in log.read_new()? {
            all += 1;
            if let Some(count) = counts.get_mut(request.namespace()) {
                count.note(&request);
                // Anything that ends an idle period involves a write.
                if !matches!(request.verb.as_str(), "get" | "list" | "watch") {
                    println!("       after {} s: {} {}", since.elapsed().as_secs(), request.verb, request.uri);
                }
            }
        }
        counts.values_mut().for_each(Count::pass);
        if !has_begun && counts.values().any(|count| matches!(count, Count::Begun(..))) {
            (before, all, has_begun) = (Usage::of(operator)?, 0, true);
        }
    }
    let after = Usage::of(operator)?;
    let (percent, resident) = (after.percent_since(&before), after.resident_bytes);
    let (megabytes, rate) = (resident / 1_000_000, f64::from(all) * 60.0 / after.seconds_since(&before));
    println!("       the operator: {megabytes} MB of memory, {percent:.2} % of a core, {rate:.0} requests a minute");
    let (minutes, mut wrong) = (PERIOD.as_secs_f64() / 60.0, Vec::new());
    for (namespace, count) in &counts {
        let Count::Done(asked) = count else {
            println!("       {namespace}: not at rest for long enough");
            continue;
        };
        let requests = asked.values().sum::<u32>();
        println!("       {namespace}: {requests} requests in {minutes} minutes: {asked:?}");
        // Zero would mean that the operator's requests were not the ones counted.
        if !(1..=REQUESTS_MAX).contains(&requests) {
            wrong.push(*namespace);
        }
    }
    if in_time.is_err() {
        println!("{}", world.operator_log(began_at).await?);
    }
    in_time?;
    assert!(wrong.is_empty(), "1 to {REQUESTS_MAX} requests in {minutes} minutes were expected of {wrong:?}");
    assert!(resident <= RESIDENT_BYTES_MAX, "{resident} bytes of memory");
    assert!(percent <= PROCESSOR_PERCENT_MAX, "{percent} % of a core");
    Ok(())
}
