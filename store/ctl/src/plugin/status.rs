//! `status`: the operator's view of a cluster on one screen.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::cluster::{Cluster, condition, items, text};
use super::error::Error;
use crate::command::write;
use crate::flags::{Flag, Kind, Parsed, flag};
use crate::render::table::escape_controls;

pub(super) const OUTPUT: Flag = Flag { short: Some('o'), ..flag("output", Kind::Text("text"), "text or json") };

/// The conditions that report a problem, each with the status in which it does.
const PROBLEMS: [(&str, &str); 13] = [
    ("Stalled", "True"),
    ("QuorumLost", "True"),
    ("Degraded", "True"),
    ("ClusterIDConsistent", "False"),
    ("StorageHealthy", "False"),
    ("CertificatesReady", "False"),
    ("BackupHealthy", "False"),
    ("UsersReady", "False"),
    ("ProtectionReduced", "True"),
    ("Maintained", "False"),
    ("DeletionProtected", "False"),
    ("VariablesRecognized", "False"),
    ("Paused", "True"),
];

/// The cluster's conditions that report a problem. A feature that is turned off is none.
pub(super) fn problems(cluster: &Cluster) -> impl Iterator<Item = &Value> {
    let found = PROBLEMS.iter().filter_map(|(kind, status)| condition(&cluster.object, kind, status));
    found.filter(|one| one["reason"] != "NotAskedFor")
}

pub(super) fn run(cluster: &Cluster, parsed: &Parsed) -> Result<(), Error> {
    // The cluster's status is useful even without the permission to list operations.
    let operations = cluster.related("quorateoperations").unwrap_or_default();
    let output = match parsed.text(&OUTPUT) {
        "text" => render(cluster, &operations, Timestamp::now()),
        "json" => {
            let report = json!({
                "namespace": cluster.namespace(),
                "name": cluster.name(),
                "state": state(cluster),
                "problems": problems(cluster).collect::<Vec<_>>(),
                "status": cluster.status(),
                "operations": operations,
            });
            format!("{report:#}\n")
        }
        other => return Err(Error::Usage(format!("{other:?} is not an output format: use text or json"))),
    };
    Ok(write(output.as_bytes())?)
}

fn render(cluster: &Cluster, operations: &[Value], now: Timestamp) -> String {
    let (status, row) = (cluster.status(), |label: &str, text: String| vec![label.to_owned(), text]);
    let mut summary = vec![
        row("Cluster:", format!("{}/{}", cluster.namespace(), cluster.name())),
        row("ID:", cell(&status["clusterID"])),
    ];
    summary.push(row("Version:", cell(&status["version"])));
    summary.push(row("State:", state(cluster)));
    if let Some(margin) = status["quorum"]["margin"].as_i64() {
        let (healthy, needed) = (&status["quorum"]["healthy"], &status["quorum"]["needed"]);
        summary.push(row(
            "Quorum:",
            format!("{healthy} of {} voters are healthy, and {needed} are needed; margin {margin}", status["voters"]),
        ));
    }
    if let Some(phase) = status["standby"]["phase"].as_str() {
        summary.push(row(
            "Standby:",
            format!("{phase}, lag {} s {}", status["standby"]["lagSeconds"], text(&status["standby"]["message"])),
        ));
    }
    summary.extend(backups(cluster, now).into_iter().map(|(label, text)| row(label, text)));
    if let Some(kind) = status["operation"]["type"].as_str() {
        summary.push(row(
            "Operation:",
            format!("{kind} of {}: {}", text(&status["operation"]["target"]), text(&status["operation"]["message"])),
        ));
    }
    let open = operations.iter().filter(|operation| operation["status"]["finishedAt"].is_null());
    summary.extend(open.map(|one| {
        row(
            "Requested:",
            format!(
                "{} ({}): {}",
                text(&one["metadata"]["name"]),
                text(&one["status"]["phase"]),
                text(&one["status"]["message"])
            ),
        )
    }));

    let members = cluster.members().iter().map(|member| {
        let is_silent = member["version"].is_null();
        let lag = if member["appliedLag"].is_null() && !is_silent && member["message"].is_null() {
            "ok".to_owned()
        } else {
            cell(&member["appliedLag"])
        };
        let rtt = member["rttMilliseconds"].as_i64().map_or("-".to_owned(), |rtt| format!("{rtt}ms"));
        // The operator rounds sizes down to 16 MiB.
        let size = member["dbSizeBytes"]
            .as_i64()
            .map_or(if is_silent { "-" } else { "<16Mi" }.to_owned(), |bytes| format!("{}Mi", bytes >> 20));
        let [name, id, role, ready, version, volume, node] =
            ["name", "memberID", "role", "ready", "version", "capacity", "node"].map(|key| cell(&member[key]));
        let remarks = [
            member["leaderPreference"].as_str().map(str::to_owned),
            member["slow"].as_str().map(|cause| format!("slow:{cause}")),
        ];
        let role = remarks.into_iter().flatten().fold(role, |role, remark| format!("{role},{remark}"));
        vec![name, id, role, ready, lag, rtt, size, volume, version, node]
    });
    let certificates = items(&status["certificates"]).iter();
    let certificates = certificates
        .map(|one| vec![cell(&one["name"]), relative(&one["notAfter"], now), relative(&one["renewAt"], now)]);
    let problems = problems(cluster).map(|one| {
        vec![format!("{}={}", text(&one["type"]), text(&one["status"])), cell(&one["reason"]), cell(&one["message"])]
    });
    let tables = [
        columns(summary),
        table("MEMBER ID ROLE READY LAG RTT DATABASE VOLUME VERSION NODE", members),
        table("CERTIFICATE EXPIRES RENEWAL", certificates),
        table("CONDITION REASON MESSAGE", problems),
    ];
    tables.into_iter().filter(|table| !table.is_empty()).collect::<Vec<_>>().join("\n")
}

/// One line that says what the cluster is doing.
pub(super) fn state(cluster: &Cluster) -> String {
    let kinds = [("Stalled", "True"), ("Reconciling", "True"), ("Ready", "True"), ("Ready", "False")];
    match kinds.iter().find_map(|(kind, status)| condition(&cluster.object, kind, status)) {
        Some(one)
            if cluster.is_observed()
                && let Some(phase) = cluster.status()["phase"].as_str() =>
        {
            // Routine work does not change the phase.
            let one = condition(&cluster.object, "Ready", "True")
                .filter(|_| matches!(phase, "Ready" | "Standby"))
                .unwrap_or(one);
            format!("{phase}: {}", text(&one["message"]))
        }
        // An earlier operator reports no phase.
        Some(one) if cluster.is_observed() => {
            format!(
                "{}{}: {}",
                if one["status"] == "False" { "Not " } else { "" },
                text(&one["type"]),
                text(&one["message"])
            )
        }
        _ => "the operator has not seen the current spec; if this persists, check that it runs".to_owned(),
    }
}

fn backups(cluster: &Cluster, now: Timestamp) -> Vec<(&'static str, String)> {
    let status = cluster.status();
    if cluster.spec()["backup"].is_null() {
        return vec![("Backups:", "not configured (spec.backup)".to_owned())];
    }
    let describe = |backup: &Value| match backup["name"].as_str() {
        Some(name) => format!("{name}, {}", relative(&backup["time"], now)),
        None => "none".to_owned(),
    };
    let continuous = match status["continuousBackup"]["behindSeconds"].as_i64() {
        None => "not running".to_owned(),
        Some(0) => "at most 10 s behind".to_owned(),
        Some(seconds) => format!("up to {seconds} s behind"),
    };
    vec![
        ("Last backup:", describe(&status["lastBackup"])),
        ("First backup:", describe(&status["firstBackup"])),
        ("Continuous backup:", continuous),
    ]
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// A time such as "in 59d" or "3m ago".
fn relative(time: &Value, now: Timestamp) -> String {
    let Ok(time) = text(time).parse::<Timestamp>() else { return "-".to_owned() };
    let seconds = time.duration_since(now).as_secs();
    let (length, unit) = [(86_400, 'd'), (3_600, 'h'), (60, 'm')]
        .into_iter()
        .find(|(length, _)| seconds.abs() >= 2 * length)
        .unwrap_or((1, 's'));
    let amount = seconds.abs() / length;
    if seconds > 0 { format!("in {amount}{unit}") } else { format!("{amount}{unit} ago") }
}

/// A table in kubectl's style; empty without rows.
fn table(headings: &str, rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: Vec<Vec<String>> =
        std::iter::once(headings.split(' ').map(str::to_owned).collect()).chain(rows).collect();
    if rows.len() > 1 { columns(rows) } else { String::new() }
}

fn columns(rows: Vec<Vec<String>>) -> String {
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let line = |row: &Vec<String>| {
        let cells: String = row
            .iter()
            .enumerate()
            .map(|(column, cell)| format!("{:1$}  ", escape_controls(cell), width(column)))
            .collect();
        format!("{}\n", cells.trim_end())
    };
    rows.iter().map(line).collect()
}
