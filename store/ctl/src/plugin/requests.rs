//! `backup`, `restore`, `promote` and `restart`. Each creates a `QuorateBackup` or a `QuorateOperation` and waits for its result, so the
//! operator applies its usual checks, and an interrupted command leaves nothing half done.

use std::io::{IsTerminal, stdin};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::cluster::{Cluster, condition, text};
use super::error::Error;
use super::status;
use crate::command::standby::IGNORE_FENCE;
use crate::command::write;
use crate::flags::{Flag, Kind, Parsed, flag};
use crate::render::table::escape_controls;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// This many reads in a row may fail, as during a restart of the API server.
const READ_FAILURES_MAX: u32 = 30;
/// How long a finished operation is kept: a week.
const KEPT_SECONDS: u32 = 7 * 86_400;

const WAIT: Flag = flag("wait", Kind::Bool(true), "wait for the result");
const TIMEOUT: Flag = flag("timeout", Kind::Duration(6 * 3_600), "how long to wait; the operator continues afterwards");
const DRY_RUN: Flag = flag("dry-run", Kind::Bool(false), "print the manifest instead of creating it");
const YES: Flag = Flag { name: "yes", short: Some('y'), kind: Kind::Bool(false), help: "do not ask for confirmation" };
const NAME: Flag = flag("name", Kind::Text(""), "the name of the QuorateBackup (default a generated one)");
const FROM: Flag =
    flag("backup", Kind::Text(""), "restore this backup: a QuorateBackup, or its name in the destination");
const TO_TIME: Flag = flag("to-time", Kind::Text(""), "restore the state at this time, such as 2026-12-24T03:00:00Z");
const TO_REVISION: Flag = flag("to-revision", Kind::Int(0), "restore the state at this revision");
const TIMELINE: Flag =
    flag("timeline", Kind::Text(""), "restore from this timeline (default the current one and its ancestors)");
const ALLOW_INCOMPLETE: Flag =
    flag("allow-incomplete", Kind::Bool(false), "restore the last state before missing or corrupt objects");
const ETCD_SNAPSHOT: Flag =
    flag("etcd-snapshot", Kind::Text(""), "restore the etcd snapshot at this path in the destination");
const FORCE: Flag =
    flag("force", Kind::Bool(false), "promote a standby without its source; writes that were not replicated are lost");
const ALLOW_CLIENTS: Flag =
    flag("allow-clients", Kind::Bool(false), "promote a standby even if clients still read from its source");
const SKIP_HASH_CHECK: Flag =
    flag("skip-hash-check", Kind::Bool(false), "do not compare a standby's HashKV with its source");

const ALLOW_USER_CHANGES: Flag =
    flag("allow-user-changes", Kind::Bool(false), "promote a standby even if applications lose their access");

pub(super) const BACKUP: &[Flag] = &[NAME, WAIT, TIMEOUT, DRY_RUN];
pub(super) const RESTORE: &[Flag] =
    &[FROM, TO_TIME, TO_REVISION, TIMELINE, ALLOW_INCOMPLETE, ETCD_SNAPSHOT, YES, WAIT, TIMEOUT, DRY_RUN];
pub(super) const PROMOTE: &[Flag] =
    &[FORCE, ALLOW_CLIENTS, ALLOW_USER_CHANGES, SKIP_HASH_CHECK, IGNORE_FENCE, YES, WAIT, TIMEOUT, DRY_RUN];
pub(super) const REJOIN: &[Flag] = &[YES, WAIT, TIMEOUT, DRY_RUN];
pub(super) const RESTART: &[Flag] = &[TIMEOUT, DRY_RUN];

pub(super) fn backup(cluster: &Cluster, parsed: &Parsed) -> Result<(), Error> {
    if cluster.spec()["backup"].is_null() {
        return Err(Error::Usage(format!("{} has no backup destination: set spec.backup", cluster.name())));
    }
    let mut object = manifest(cluster, "QuorateBackup", "manual", json!({}));
    if parsed.given(&NAME) {
        object["metadata"] = json!({"name": parsed.text(&NAME), "namespace": cluster.namespace()});
    }
    if let Some(done) = submit(cluster, parsed, &object)? {
        print_line(&format!("The backup's name in the destination is {}", text(&done["status"]["name"])))?;
    }
    Ok(())
}

pub(super) fn restore(cluster: &Cluster, parsed: &Parsed) -> Result<(), Error> {
    let targets: Vec<&Flag> =
        [&FROM, &TO_TIME, &TO_REVISION, &ETCD_SNAPSHOT].into_iter().filter(|flag| parsed.given(flag)).collect();
    let (mut restore, what) = match targets[..] {
        [] => (json!({"backup": {}}), "the newest state in the backup destination".to_owned()),
        [target] if *target == FROM => {
            (json!({"backup": stored(cluster, parsed.text(&FROM))?}), format!("the backup {}", parsed.text(&FROM)))
        }
        [target] if *target == TO_TIME => {
            let invalid = |_| {
                Error::Usage(format!(
                    "--to-time is {:?}, but must be a time such as 2026-12-24T03:00:00Z",
                    parsed.text(&TO_TIME)
                ))
            };
            let time: jiff::Timestamp = parsed.text(&TO_TIME).parse().map_err(invalid)?;
            (json!({"backup": {"time": time}}), format!("the state at {time}"))
        }
        [target] if *target == TO_REVISION => {
            let revision = parsed.int(&TO_REVISION);
            (json!({"backup": {"revision": revision}}), format!("the state at revision {revision}"))
        }
        [_] if !parsed.given(&TIMELINE) && !parsed.given(&ALLOW_INCOMPLETE) => {
            let path = parsed.text(&ETCD_SNAPSHOT);
            (json!({"etcdSnapshot": {"path": path}}), format!("the etcd snapshot {path}"))
        }
        [_] => {
            return Err(Error::Usage("--timeline and --allow-incomplete do not apply to --etcd-snapshot".to_owned()));
        }
        _ => {
            return Err(Error::Usage(
                "pass only one of --backup, --to-time, --to-revision and --etcd-snapshot".to_owned(),
            ));
        }
    };
    if parsed.given(&TIMELINE) {
        restore["backup"]["timeline"] = json!(parsed.text(&TIMELINE));
    }
    if parsed.bool(&ALLOW_INCOMPLETE) {
        restore["backup"]["allowIncomplete"] = json!(true);
    }
    let unknown = || {
        Error::Usage(format!("{} is not bootstrapped: to start it from a backup, set spec.bootstrap", cluster.name()))
    };
    restore["clusterID"] = json!(cluster.status()["clusterID"].as_str().ok_or_else(unknown)?);
    confirm(
        cluster,
        parsed,
        &format!(
            "replaces all its data with {what}, discards all later writes, and stops its standbys until they rejoin"
        ),
    )?;
    let Some(done) = submit(cluster, parsed, &operation(cluster, "restore", restore))? else { return Ok(()) };
    poll(parsed, "the return of all members", || {
        let cluster = cluster.reread()?;
        let is_back = cluster.status()["clusterID"] != done["spec"]["restore"]["clusterID"]
            && cluster.status()["voters"] == cluster.spec()["replicas"];
        let is_ready = is_back
            && condition(&cluster.object, "Ready", "True").is_some()
            && condition(&cluster.object, "Reconciling", "True").is_none();
        Ok((status::state(&cluster), is_ready.then_some(())))
    })
}

/// The source for a name, which is that of a `QuorateBackup` or else of a backup in the cluster's destination.
fn stored(cluster: &Cluster, name: &str) -> Result<Value, Error> {
    let backups = cluster.kubectl.list(&["quoratebackups.quorate.io"])?;
    let Some(backup) = backups.iter().find(|backup| backup["metadata"]["name"] == name) else {
        return match name.contains("Z-r") {
            true => Ok(json!({"name": name})),
            false => Err(Error::Usage(format!("there is no QuorateBackup {name:?}: `kubectl get qb` lists them"))),
        };
    };
    if backup["status"]["phase"] != "Complete" {
        return Err(Error::Usage(format!(
            "QuorateBackup {name} is not complete: {}",
            text(&backup["status"]["message"])
        )));
    }
    let mut source = json!({"name": backup["status"]["name"]});
    let owner = text(&backup["spec"]["cluster"]);
    if owner != cluster.name() {
        eprintln!("Warning: {name} is a backup of the cluster {owner}, not of {}", cluster.name());
    }
    match &backup["spec"]["destination"] {
        Value::Null if owner == cluster.name() => {}
        Value::Null => {
            source["destination"] =
                Cluster::read(cluster.kubectl.clone(), owner)?.spec()["backup"]["destination"].clone()
        }
        destination => source["destination"] = destination.clone(),
    }
    Ok(source)
}

/// Makes a member the leader or, without one, a standby the primary.
pub(super) fn promote(cluster: &Cluster, parsed: &Parsed, member: Option<String>) -> Result<(), Error> {
    let options = [
        ("force", FORCE),
        ("allowClients", ALLOW_CLIENTS),
        ("allowUserChanges", ALLOW_USER_CHANGES),
        ("skipHashCheck", SKIP_HASH_CHECK),
        ("ignoreFence", IGNORE_FENCE),
    ];
    let object = match member {
        Some(_) if options.iter().any(|(_, flag)| parsed.given(flag)) => {
            return Err(Error::Usage(
                "to promote a standby, name no member; a leadership transfer takes none of its flags".to_owned(),
            ));
        }
        Some(member) => operation(cluster, "moveLeader", json!({"to": member})),
        None if cluster.status()["standby"]["phase"].as_str().is_none_or(|phase| phase == "Primary") => {
            return Err(Error::Usage(format!(
                "{0} is not a standby. To transfer leadership, name a member: kubectl quorate promote {0} {0}-0",
                cluster.name()
            )));
        }
        None => {
            let effect = if parsed.bool(&FORCE) {
                "promotes it without its source, and loses the writes that were not replicated"
            } else {
                "fences its source, and promotes it"
            };
            confirm(cluster, parsed, effect)?;
            operation(
                cluster,
                "promote",
                options.iter().filter(|(_, flag)| parsed.bool(flag)).map(|(field, _)| (*field, true)).collect(),
            )
        }
    };
    submit(cluster, parsed, &object).map(drop)
}

pub(super) fn rejoin(cluster: &Cluster, parsed: &Parsed) -> Result<(), Error> {
    confirm(cluster, parsed, "saves its data as an export, and replaces it with that of the current primary")?;
    submit(cluster, parsed, &operation(cluster, "rejoin", json!({}))).map(drop)
}

/// Restarts a member, or all voters one at a time with the leader last.
pub(super) fn restart(cluster: &Cluster, parsed: &Parsed, member: Option<String>) -> Result<(), Error> {
    let mut voters: Vec<&Value> = cluster.members().iter().rev().filter(|member| member["voter"] == true).collect();
    // While a member is down, no other one may restart.
    voters.sort_by_key(|member| (member["ready"] == true, member["role"] == "Leader"));
    let pods = member
        .map_or_else(|| voters.iter().map(|member| text(&member["name"]).to_owned()).collect(), |member| vec![member]);
    if pods.is_empty() {
        return Err(Error::Usage(format!("{} has no members to restart", cluster.name())));
    }
    pods.iter()
        .try_for_each(|pod| submit(cluster, parsed, &operation(cluster, "restart", json!({"member": pod}))).map(drop))
}

fn manifest(cluster: &Cluster, kind: &str, purpose: &str, mut spec: Value) -> Value {
    spec["cluster"] = json!(cluster.name());
    let metadata = json!({"generateName": format!("{}-{}-", cluster.name(), purpose.to_lowercase()), "namespace": cluster.namespace()});
    json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
}

fn operation(cluster: &Cluster, task: &str, parameters: Value) -> Value {
    manifest(cluster, "QuorateOperation", task, json!({task: parameters, "ttlSecondsAfterFinished": KEPT_SECONDS}))
}

fn confirm(cluster: &Cluster, parsed: &Parsed, effect: &str) -> Result<(), Error> {
    if parsed.bool(&YES) || parsed.bool(&DRY_RUN) {
        return Ok(());
    }
    let warning = format!("this command acts on the cluster {}/{}: it {effect}", cluster.namespace(), cluster.name());
    if !stdin().is_terminal() {
        return Err(Error::Usage(format!("{warning}. Pass --yes to confirm")));
    }
    eprint!("Warning: {warning}.\nType the cluster's name to continue: ");
    let mut input = String::new();
    stdin().read_line(&mut input)?;
    if input.trim() == cluster.name() { Ok(()) } else { Err(Error::NotConfirmed) }
}

/// Creates an object, and returns it once it is complete; `None` if the command does not wait.
fn submit(cluster: &Cluster, parsed: &Parsed, object: &Value) -> Result<Option<Value>, Error> {
    if parsed.bool(&DRY_RUN) {
        write(format!("{object:#}\n").as_bytes())?;
        return Ok(None);
    }
    let name = cluster.kubectl.create(object)?;
    print_line(&format!("{name} created"))?;
    if !parsed.bool(&WAIT) {
        return Ok(None);
    }
    let done = poll(parsed, &name, || {
        let live = cluster.kubectl.get(&[&name])?;
        let message = Some(text(&live["status"]["message"]))
            .filter(|message| !message.is_empty())
            .unwrap_or("waiting for the operator")
            .to_owned();
        match text(&live["status"]["phase"]) {
            "Failed" | "Deleted" => Err(Error::Failed { object: name.clone(), message }),
            phase => Ok((format!("{phase}: {message}"), (phase == "Complete").then(|| live.clone()))),
        }
    });
    done.map(Some)
}

/// Calls `check` until it has a result, and prints its message whenever that changes.
fn poll<T>(
    parsed: &Parsed,
    what: &str,
    mut check: impl FnMut() -> Result<(String, Option<T>), Error>,
) -> Result<T, Error> {
    let (started, mut shown, mut failures) = (Instant::now(), String::new(), 0);
    loop {
        match check() {
            Ok((message, result)) => {
                if message != shown {
                    print_line(&message)?;
                }
                (shown, failures) = (message, 0);
                if let Some(result) = result {
                    return Ok(result);
                }
            }
            Err(Error::Kubectl(message))
                if failures < READ_FAILURES_MAX
                    && !message.contains("(NotFound)")
                    && !message.contains("(Forbidden)") =>
            {
                failures += 1
            }
            Err(error) => return Err(error),
        }
        if started.elapsed() >= parsed.duration(&TIMEOUT) {
            return Err(Error::Timeout(what.to_owned()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn print_line(line: &str) -> Result<(), Error> {
    Ok(write(format!("{}\n", escape_controls(line)).as_bytes())?)
}
