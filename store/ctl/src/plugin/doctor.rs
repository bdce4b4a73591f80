//! `doctor`: the checks of `quoratectl doctor`, and those of the cluster's Kubernetes objects.

use serde_json::Value;

use super::cluster::{Cluster, condition, items, text};
use super::connection::{Connection, SECRET};
use super::error::Error;
use super::redact::redact;
use super::{ctl, status};
use crate::command::doctor::{BUNDLE, finish};
use crate::doctor::{self, Finding, Report, Severity};
use crate::flags::{Flag, Kind, Parsed};
use crate::settings::{Environment, Settings};

const OUTPUT: Flag =
    Flag { name: "output", short: Some('o'), kind: Kind::Text("text"), help: "the output format: text or json" };
pub(super) const FLAGS: &[Flag] = &[BUNDLE, SECRET, OUTPUT];

/// How much of each log the support bundle holds.
const LOG_LINES: &str = "--tail=5000";

pub(super) fn run(cluster: &Cluster, parsed: &Parsed, environment: Environment) -> Result<(), Error> {
    let output = parsed.text(&OUTPUT);
    if !["text", "json"].contains(&output) {
        return Err(Error::Usage(format!("--output is {output:?}, but must be text or json")));
    }
    let mut report = examine_members(cluster, parsed, environment).unwrap_or_else(|error| {
        let (mut report, severity) = (Report::default(), if cluster.spec()["hibernated"] == true { Severity::Note } else { Severity::Error });
        let remedy = "the members must run, and you need to get the Secret and create pods/portforward. With passwords, pass --secret";
        report.add(severity, "members", format!("the members were not examined: {error}"), remedy);
        report
    });
    // The operator manages the membership.
    report.findings.retain(|finding| !["learner", "unstarted", "coverage"].contains(&finding.check));
    // The operator's conditions name the cause, so they come before the symptoms.
    let symptoms = std::mem::take(&mut report.findings);
    check_cluster(cluster, &mut report);
    for Finding { severity, check, message, remedy } in symptoms {
        let remedy = if check == "unreachable" {
            "see the cluster's conditions, and `kubectl quorate logs`".to_owned()
        } else {
            remedy
        };
        report.add(severity, check, message, remedy);
    }
    let mut list = |what: &str, listed: Result<Vec<Value>, Error>| {
        let unlisted = |error: Error| {
            report.add(
                Severity::Note,
                "access",
                format!("cannot list {what}: {error}"),
                "run the command as a user who can",
            )
        };
        listed.map_err(unlisted).ok()
    };
    let pods = list("the pods", cluster.kubectl.list(&["pods", &cluster.selector()])).unwrap_or_default();
    let users = list("the QuorateUsers", cluster.related("quorateusers")).unwrap_or_default();
    let operators =
        cluster.kubectl.list(&["pods", "--all-namespaces", "--selector=app.kubernetes.io/name=quorate-operator"]);
    let operators = list("the operator's pods", operators);
    check_related(&pods, &users, operators.as_deref(), &mut report);
    if parsed.given(&BUNDLE) {
        attach(cluster, &pods, &operators.unwrap_or_default(), &mut report);
    }
    Ok(finish(&report, output == "json", parsed.text(&BUNDLE))?)
}

fn examine_members(cluster: &Cluster, parsed: &Parsed, environment: Environment) -> Result<Report, Error> {
    let connection = Connection::arrange(cluster, parsed, false)?;
    let Settings { client, command_timeout, .. } = ctl::settings(&connection, environment)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(doctor::examine(&client, command_timeout, false))?)
}

fn check_cluster(cluster: &Cluster, report: &mut Report) {
    let spec = cluster.spec();
    if !cluster.is_observed() {
        report.add(
            Severity::Warning,
            "operator",
            "the operator has not seen the current spec",
            "check that it runs and watches this namespace",
        );
    }
    if let Some(one) = condition(&cluster.object, "Reconciling", "True") {
        let severity =
            if condition(&cluster.object, "Available", "True").is_some() { Severity::Note } else { Severity::Error };
        let message = format!("the operator is at work ({}): {}", text(&one["reason"]), text(&one["message"]));
        report.add(severity, "reconciling", message, "wait, or fix the cause that the message names");
    }
    for one in status::problems(cluster) {
        let (kind, status) = (text(&one["type"]), text(&one["status"]));
        let is_error = ["Stalled", "QuorumLost", "Degraded", "ClusterIDConsistent"].contains(&kind);
        let reason = text(&one["reason"]);
        let message = format!("{kind} is {status} ({reason}): {}", text(&one["message"]));
        let remedy = format!("follow the message; the manual's reference of conditions explains {reason}");
        report.add(if is_error { Severity::Error } else { Severity::Warning }, "condition", message, remedy);
    }
    if spec["backup"].is_null() {
        report.add(Severity::Warning, "backup", "the cluster has no spec.backup", "set a destination and a schedule");
    }
    if spec["auth"]["enabled"] != true {
        report.add(
            Severity::Note,
            "auth",
            "spec.auth does not enable authentication",
            "set spec.auth, and give each application a QuorateUser",
        );
    }
}

/// `operators` is `None` if they could not be listed.
fn check_related(pods: &[Value], users: &[Value], operators: Option<&[Value]>, report: &mut Report) {
    if operators.is_some_and(|pods| pods.iter().all(|pod| condition(pod, "Ready", "True").is_none())) {
        let message = "no pod of the operator is ready, so the status may be outdated and nothing is repaired";
        report.add(
            Severity::Error,
            "operator",
            message,
            "see `kubectl get pods --all-namespaces --selector=app.kubernetes.io/name=quorate-operator`",
        );
    }
    for pod in pods {
        let name = text(&pod["metadata"]["name"]);
        for container in items(&pod["status"]["containerStatuses"]) {
            let last = &container["lastState"]["terminated"];
            let Some(reason) = last["reason"].as_str().filter(|_| last["exitCode"] != 0) else { continue };
            let (container, restarts) = (text(&container["name"]), &container["restartCount"]);
            let message = format!(
                "container {container} of {name} has restarted {restarts} times, last at {} ({reason})",
                text(&last["finishedAt"])
            );
            let remedy = match reason {
                "OOMKilled" => "raise its memory limit in spec.pods".to_owned(),
                _ => format!("read `kubectl logs {name} --container={container} --previous`"),
            };
            report.add(Severity::Warning, "restarts", message, remedy);
        }
    }
    for user in users {
        if let Some(stalled) = condition(user, "Stalled", "True") {
            let message =
                format!("QuorateUser {} is not ready ({})", text(&user["metadata"]["name"]), text(&stalled["reason"]));
            report.add(Severity::Warning, "user", message, text(&stalled["message"]));
        }
    }
}

/// Adds the Kubernetes objects and the logs. A part that cannot be read holds the error instead.
fn attach(cluster: &Cluster, pods: &[Value], operators: &[Value], report: &mut Report) {
    let (kubectl, name) = (&cluster.kubectl, cluster.name());
    let is_about_it = |event: &Value| {
        let object = text(&event["involvedObject"]["name"]);
        let object = object.strip_prefix("data-").or(object.strip_prefix("wal-")).unwrap_or(object);
        object.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    let mut lists = vec![("quoratecluster", Ok(vec![cluster.object.clone()])), ("pods", Ok(pods.to_vec()))];
    lists.extend(
        ["quorateoperations", "quoratebackups", "quoratebackupschedules", "quorateusers"]
            .map(|kind| (kind, cluster.related(kind))),
    );
    let children = [
        "statefulsets",
        "persistentvolumeclaims",
        "services",
        "poddisruptionbudgets",
        "networkpolicies",
        "jobs",
        "deployments",
    ];
    lists.extend(children.map(|kind| (kind, kubectl.list(&[kind, &cluster.selector()]))));
    lists.push(("events", kubectl.list(&["events"]).map(|events| events.into_iter().filter(is_about_it).collect())));
    let record = kubectl.get(&[&format!("configmap/{name}-latch")]);
    lists.push(("record", record.and_then(|map| Ok(vec![serde_json::from_str(text(&map["data"]["latch.json"]))?]))));
    for (kind, listed) in lists {
        let mut listed = listed.map_or_else(|error| Value::from(error.to_string()), Value::from);
        redact(&mut listed);
        report.attach(format!("kubernetes/{kind}.json"), format!("{listed:#}\n"));
    }

    let log = |arguments: &[&str]| kubectl.read(&[&["logs", LOG_LINES], arguments].concat());
    for pod in pods.iter().map(|pod| text(&pod["metadata"]["name"])) {
        report.attach(
            format!("logs/{pod}.log"),
            log(&[pod, "--container=quorate"]).unwrap_or_else(|error| error.to_string()),
        );
        if let Ok(previous) = log(&[pod, "--container=quorate", "--previous"]) {
            report.attach(format!("logs/{pod}.previous.log"), previous);
        }
    }
    let qualified = format!("{}/{name}", cluster.namespace());
    for metadata in operators.iter().map(|pod| &pod["metadata"]) {
        let (pod, namespace) = (text(&metadata["name"]), format!("--namespace={}", text(&metadata["namespace"])));
        // The other lines are about other teams' clusters.
        let is_own = |line: &&str| line.split([' ', '"', '=', ',', '{', '}']).any(|word| word == qualified);
        let own = log(&[pod, &namespace]).map(|log| log.split_inclusive('\n').filter(is_own).collect());
        report.attach(format!("logs/{pod}.log"), own.unwrap_or_else(|error| error.to_string()));
    }
}
