//! Tests the dashboard and the alerts with a real Prometheus, which scrapes real members as `docs/monitoring.md` says.
//! Every query of the dashboard must return data, also those of public dashboards for etcd, and two alerts must fire
//! and resolve with their cause. For `troubles.yaml`, promtool simulates the causes of all alerts, and for
//! `harmless.yaml` conditions that must raise none. `tests/alerts` has real ones, which take minutes.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod operator;
mod panels;
mod public;

use std::collections::BTreeSet;
use std::process::Command;

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::{AlarmRequest, AlarmType, PutRequest, RangeRequest};
use quorate_e2e::crash::ELECTION;
use quorate_e2e::crash::cluster::Cluster;
use quorate_e2e::crash::process::{Process, server_binary};
use quorate_e2e::kubernetes::{Tools, run};
use quorate_fixtures::prometheus::files::{self, Alert};
use quorate_fixtures::prometheus::{LOOK_EVERY, Prometheus, until_nothing};
use quorate_fixtures::trial;
use quorate_testkit::{member_flags, repository};
use tokio::task::JoinHandle;

use operator::Operator;

/// Ports on the loopback address of this run, which nothing else uses.
const PROMETHEUS: u16 = 9090;
const OPERATOR: u16 = 8080;
/// The ports of a member with TLS: for clients, for metrics, and for peers (it has none).
const SECURE: [u16; 3] = [3379, 3381, 3380];

/// Alerts that depend on this machine, which may be busy or have a full disk.
const OF_THE_MACHINE: [&str; 7] = [
    "QuorateDiskFullSoon",
    "QuorateMemberSlow",
    "etcdGRPCRequestsSlow",
    "etcdHighCommitDurations",
    "etcdHighFsyncDurations",
    "etcdHighNumberOfLeaderChanges",
    "etcdMemberCommunicationSlow",
];

/// Series that a healthy cluster does not show, with the reason.
const ABSENT: [(&str, &str); 1] =
    [("CORRUPT", "an alarm is shown once it was raised, and this one is raised for damage only")];

/// Generates activity for every metric, until the task is aborted. Writes may fail, because an alarm is raised and a
/// member is killed during the run.
fn work(cluster: &Cluster, operator: Operator) -> JoinHandle<()> {
    let mut client = cluster.members[1].kv();
    tokio::spawn(async move {
        loop {
            let _ = client.put(PutRequest { key: "k".into(), value: "v".into(), ..Default::default() }).await;
            let _ = client.range(RangeRequest { key: "k".into(), ..Default::default() }).await;
            // A request without a key fails.
            let _ = client.range(RangeRequest::default()).await;
            operator.act();
            tokio::time::sleep(LOOK_EVERY).await;
        }
    })
}

/// A cluster of one member with a certificate, and a listener for metrics without TLS.
fn secure_member(host: &str, dir: &std::path::Path) -> Process {
    let [clients, metrics, peers] = SECURE;
    let mut command = Command::new(server_binary().unwrap());
    let (client, peer) = (format!("https://{host}:{clients}"), format!("http://{host}:{peers}"));
    command.args(member_flags("secure", &dir.join("secure"), &client, &peer, &peer));
    command.arg(format!("--initial-cluster=secure={peer}")).arg("--auto-tls");
    command.arg(format!("--listen-metrics-urls=http://{host}:{metrics}")).arg("--metrics=extensive");
    Process::start("secure", command, &dir.join("secure.log")).unwrap()
}

/// The scrape settings of the manual for these members, and more for another single member and an operator.
fn scrape_settings(members: &str, alone: &str, operator: &str) -> String {
    let more = format!(
        "- job_name: alone\n  static_configs: [{{targets: [{alone}], labels: {{job: quorate, cluster: alone}}}}]\n\
         - job_name: quorate-operator\n  honor_labels: true\n  static_configs: [{{targets: [{operator}]}}]\n"
    );
    files::scrape_settings(members) + &more
}

async fn alarm(cluster: &Cluster, action: AlarmAction) {
    let member = &cluster.members[1];
    let request = || AlarmRequest { action: action.into(), member_id: 1, alarm: AlarmType::Nospace.into() };
    member.call("alarm", async || member.maintenance().alarm(request()).await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dashboard_is_full_and_alerts_fire_and_resolve_with_their_cause() {
    let mut cluster = trial::three_members(ELECTION).await;
    let members = trial::endpoints(&cluster).join(", ");
    let host = members.split(':').next().unwrap().to_owned();
    let dir = tempfile::tempdir().unwrap();
    let _secure = secure_member(&host, dir.path());
    let work = work(&cluster, Operator::serve(format!("{host}:{OPERATOR}").parse().unwrap()));
    let settings = scrape_settings(&members, &format!("{host}:{}", SECURE[1]), &format!("{host}:{OPERATOR}"));
    let address = format!("{host}:{PROMETHEUS}");
    let prometheus = Prometheus::start(dir.path(), &address, &settings, &files::hasty_alerts()).await;

    let own = files::dashboard_queries().into_iter().map(|query| ("our dashboard", query));
    let mut queries: Vec<_> = own.chain(public::queries()).collect();
    until_nothing("every query of our and of public dashboards has an answer", || {
        queries.retain(|(_, query)| !prometheus.has_values(query));
        queries.clone()
    })
    .await;
    let others = || {
        let alerts = prometheus.alerts().into_iter();
        alerts.filter(|alert| !OF_THE_MACHINE.contains(&alert.as_str())).collect::<Vec<_>>()
    };
    until_nothing("a healthy cluster raises no alert", others).await;

    let missing = |alert: &str| if prometheus.alerts().contains(alert) { vec![] } else { vec![alert.to_owned()] };
    let firing = |alert: &str| if prometheus.alerts().contains(alert) { vec![alert.to_owned()] } else { vec![] };
    alarm(&cluster, AlarmAction::Activate).await;
    until_nothing("an alarm is an alert", || missing("QuorateNoSpace")).await;
    alarm(&cluster, AlarmAction::Deactivate).await;
    until_nothing("which ends with it", || firing("QuorateNoSpace")).await;

    let mut series: BTreeSet<String> = BTreeSet::new();
    files::alerts().iter().for_each(|alert| series.extend(prometheus.series_of(&alert.expr)));
    assert!(series.len() > 20, "{series:#?}");
    series.retain(|one| !ABSENT.iter().any(|(word, _)| one.contains(word)));
    // A member that is busy can miss a scrape, and has no values then.
    until_nothing("every series that an alert asks for is shown", || {
        series.retain(|one| !prometheus.has_values(one));
        series.iter().cloned().collect()
    })
    .await;

    cluster.members[0].kill();
    until_nothing("a member that is down is an alert", || missing("etcdMembersDown")).await;
    cluster.members[0].start().unwrap();
    until_nothing("which ends when the member is back", || firing("etcdMembersDown")).await;
    work.abort();
}

#[test]
fn every_alert_fires_for_its_fault_and_no_other() {
    let promtool = Tools::find().unwrap().program("promtool").unwrap();
    let [problems, harmless] =
        ["troubles", "harmless"].map(|name| repository().join(format!("e2e/tests/monitoring/{name}.yaml")));
    run(Command::new(&promtool).args(["check", "rules", "--lint=all", "--lint-fatal"]).arg(files::ALERTS.path()))
        .unwrap();
    run(Command::new(&promtool).args(["test", "rules"]).args([&problems, &harmless])).unwrap();
    let text = std::fs::read_to_string(problems).unwrap();
    let untried: Vec<_> = files::alerts().into_iter().map(|alert| alert.name).collect();
    let untried: Vec<_> = untried.iter().filter(|name| !text.contains(&format!("alertname=\"{name}\""))).collect();
    assert!(untried.is_empty(), "troubles.yaml has no trouble for {untried:?}");
}

#[test]
fn every_alert_has_a_real_fault_in_the_long_tests() {
    let tests = repository().join("e2e/tests");
    let members = std::fs::read_dir(tests.join("alerts")).unwrap().map(|entry| entry.unwrap().path());
    let sources = members.chain([tests.join("operator_lifecycle/alerts.rs")]);
    let text: String = sources.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let names = files::alerts().into_iter().map(|alert| format!("\"{}\"", alert.name));
    let untried: Vec<String> = names.filter(|name| !text.contains(name)).collect();
    assert!(untried.is_empty(), "no member or operator is broken for {untried:?}");
}

#[test]
fn every_alert_says_what_is_wrong_and_leads_to_its_section_of_the_manual() {
    let manual = files::manual();
    let sections: BTreeSet<&str> = manual.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let alerts = files::alerts();
    for Alert { name, summary, description, runbook, .. } in &alerts {
        assert!(sections.contains(name.as_str()), "docs/monitoring.md has no section {name}");
        let anchor = name.to_lowercase();
        assert_eq!(*runbook, format!("https://github.com/quorate/quorate/blob/main/docs/monitoring.md#{anchor}"));
        assert!(summary.ends_with('.') && description.ends_with('.'), "{name}: {summary} {description}");
        // Clusters in two namespaces may have one name.
        let is_clear = !description.contains("$labels.cluster") || description.contains("$labels.namespace");
        assert!(is_clear, "{name}: {description}");
    }
    let named: BTreeSet<&str> = alerts.iter().map(|alert| alert.name.as_str()).collect();
    assert_eq!(sections, named, "sections of the third level are alerts");
}
