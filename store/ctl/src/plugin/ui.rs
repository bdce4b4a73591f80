//! `ui`: the web console, with port-forwarding, credentials, and the cluster's `QuorateBackup` objects.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::cluster::{Cluster, text};
use super::connection::{Connection, SECRET};
use super::ctl;
use super::error::Error;
use crate::command::ui::{ALLOW_WRITES, PORT, port};
use crate::console::{self, BackupRow, Backups};
use crate::flags::{Flag, Parsed};
use crate::settings::Environment;

pub(super) const FLAGS: &[Flag] = &[PORT, ALLOW_WRITES, SECRET];

/// Each new connection starts a `kubectl port-forward`.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);

pub(super) fn run(cluster: Cluster, parsed: &Parsed, environment: Environment) -> Result<(), Error> {
    let connection = Connection::arrange(&cluster, parsed, false)?;
    let settings = ctl::settings(&connection, environment)?;
    let settings = console::Settings {
        title: format!("{}/{}", cluster.namespace(), cluster.name()),
        client: settings.client,
        timeout: settings.command_timeout.max(TIMEOUT_MIN),
        port: port(parsed)?,
        allows_writes: parsed.bool(&ALLOW_WRITES),
        backups: Some(backups(Arc::new(cluster))),
    };
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(console::serve(settings))?)
}

fn backups(cluster: Arc<Cluster>) -> Backups {
    Box::new(move || {
        let cluster = cluster.clone();
        Box::pin(async move {
            let list = move || cluster.related("quoratebackups").map_err(|error| error.to_string());
            let objects = tokio::task::spawn_blocking(list).await.map_err(|error| error.to_string())??;
            Ok(objects.iter().map(row).collect())
        })
    })
}

fn row(backup: &Value) -> BackupRow {
    let (metadata, status) = (&backup["metadata"], &backup["status"]);
    BackupRow {
        name: status["name"].as_str().unwrap_or(text(&metadata["name"])).to_owned(),
        time: status["time"].as_str().or(metadata["creationTimestamp"].as_str()).map(str::to_owned),
        revision: status["revision"].as_i64(),
        bytes: status["bytes"].as_u64(),
        state: status["phase"].as_str().unwrap_or("Pending").to_owned(),
    }
}
