//! `quorate-local demo`: from nothing to a working `QuorateCluster`. Starts Kubernetes, loads the images, applies the
//! CRDs, the operator and the sample, waits, and shows a put, a linearizable get and a watch.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::runtime::conditions::{is_crd_established, is_deployment_completed};
use kube::runtime::wait::await_condition;
use kube::{Api, Client, ResourceExt};
use quorate_e2e::kubernetes::{Attached, Dialer, Relay, Tools, apply, on_path, run, workspace_program};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::ChildStdout;

use super::arguments::{Demo, default_dir};
use super::commands::{self, service_address};
use super::error::Fallible;

/// The operator and each member start in seconds, but take minutes next to a build or on an emulated machine.
const WAIT_LIMIT: Duration = Duration::from_secs(600);
const CLIENT_PORT: u16 = 2379;

/// Runs the whole demonstration; the cluster stays up after it.
pub fn run_demo(demo: &Demo, dir: &Path) -> Fallible<()> {
    let archives = ["quorate", "quorate-operator"].map(|name| demo.images.join(format!("{name}.tar")));
    if let Some(missing) = archives.iter().find(|archive| !archive.exists()) {
        return Err(format!("{} is missing: build it with scripts/image.sh", missing.display()).into());
    }
    commands::start(&demo.up, dir)?;
    let attached = Attached::open(dir)?;
    println!();
    commands::load(&archives, dir)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let client = attached.client().await?;
        let clusters = deploy(&client, &demo.sources).await?;
        for cluster in &clusters {
            await_ready(&client, cluster).await?;
        }
        let cluster = clusters.first().ok_or("the sample holds no QuorateCluster")?;
        show(&attached, &client, cluster).await
    })
}

/// Applies the CRDs, the operator and the sample. Returns the sample's clusters.
async fn deploy(client: &Client, sources: &Path) -> Fallible<Vec<DynamicObject>> {
    let start = Instant::now();
    let mut definitions: Vec<PathBuf> =
        fs::read_dir(sources.join("crds"))?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
    // The others are for kustomize.
    definitions.retain(|file| file.extension().is_some_and(|extension| extension == "yaml"));
    definitions.sort();
    for file in &definitions {
        apply(client, &fs::read_to_string(file)?).await?;
    }
    let all = Api::<CustomResourceDefinition>::all(client.clone());
    for definition in all.list(&ListParams::default()).await? {
        limited("an established CRD", await_condition(all.clone(), &definition.name_any(), is_crd_established()))
            .await??;
    }
    let operator = fs::read_to_string(sources.join("config/operator.yaml"))?;
    apply(client, &operator).await?;
    let deployments = Api::<Deployment>::all(client.clone()).list(&ListParams::default()).await?;
    for deployment in deployments {
        let api = Api::<Deployment>::namespaced(client.clone(), &deployment.namespace().unwrap_or_default());
        limited("a running operator", await_condition(api, &deployment.name_any(), is_deployment_completed()))
            .await??;
    }
    println!("{:6.1} s  the operator runs", start.elapsed().as_secs_f32());
    apply(client, &fs::read_to_string(sources.join("config/samples/quoratecluster.yaml"))?).await?;
    Ok(clusters(client, None).list(&ListParams::default()).await?.items)
}

fn clusters(client: &Client, namespace: Option<&str>) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("quorate.io", "v1alpha1", "QuorateCluster"));
    match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

/// Waits for the condition Ready, and prints the progress.
async fn await_ready(client: &Client, cluster: &DynamicObject) -> Fallible<()> {
    let start = Instant::now();
    let name = cluster.name_any();
    let api = clusters(client, cluster.namespace().as_deref());
    let printed = std::cell::RefCell::new(String::new());
    let ready = await_condition(api, &name, |cluster: Option<&DynamicObject>| {
        let Some(status) = cluster.and_then(|cluster| cluster.data.get("status")) else { return false };
        let wanted = cluster.map(|cluster| cluster.data["spec"]["replicas"].to_string()).unwrap_or_default();
        let now = progress(status, &wanted);
        if *printed.borrow() != now {
            println!("{:6.1} s  {name}: {now}", start.elapsed().as_secs_f32());
            printed.replace(now);
        }
        condition(status, "Ready").is_some_and(|ready| ready["status"] == "True")
    });
    // The members start one at a time.
    let members = cluster.data["spec"]["replicas"].as_u64().and_then(|count| u32::try_from(count).ok()).unwrap_or(1);
    within(WAIT_LIMIT * members, "a ready QuorateCluster", ready).await??;
    Ok(())
}

fn condition<'a>(status: &'a Value, kind: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind)
}

/// The progress of a cluster: its voters, joining members, and the reason for a delay.
fn progress(status: &Value, wanted: &str) -> String {
    let mut text = match status["voters"].as_u64().unwrap_or(0) {
        0 => "the first member is being bootstrapped".to_owned(),
        voters => format!("{voters} of {wanted} members vote, {} ready", status["readyReplicas"]),
    };
    if let Some(target) = status["operation"]["target"].as_str() {
        let coming = status["operation"]["type"] == "ScaleOut";
        text.push_str(&format!("; {target} is being {}", if coming { "added" } else { "removed" }));
    }
    let stalled = condition(status, "Stalled").filter(|stalled| stalled["status"] == "True");
    if let Some(message) = stalled.and_then(|stalled| stalled["message"].as_str()) {
        text.push_str(&format!("; stalled: {message}"));
    }
    text
}

async fn show(attached: &Attached, client: &Client, cluster: &DynamicObject) -> Fallible<()> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_else(|| "default".into()));
    let tls = write_certificates(attached, client, &namespace, &name).await?;
    let target = service_address(client, &namespace, &name, CLIENT_PORT).await?;
    let relay = Relay::start(Dialer::start(attached.lan_holder())?, target, 0).await?;
    let scheme = if tls.is_empty() { "http" } else { "https" };
    let quoratectl = |arguments: &[&str]| -> Fallible<Command> {
        let mut command = Command::new(workspace_program("quoratectl")?);
        command.arg(format!("--endpoints={scheme}://{}", relay.local())).args(&tls).args(arguments);
        Ok(command)
    };
    // On a slow machine, the members may be electing a leader although they are ready. These commands can be repeated.
    let output = |arguments: &[&str]| -> Fallible<String> {
        let attempt = || -> Fallible<String> {
            Ok(run(quoratectl(arguments)?.args(["--dial-timeout=20s", "--command-timeout=20s"]))?)
        };
        attempt().or_else(|_| attempt()).or_else(|_| attempt())
    };
    println!();
    for arguments in [["put", "greeting", "hello"].as_slice(), &["get", "greeting"]] {
        println!("$ quoratectl {}\n{}", arguments.join(" "), output(arguments)?.trim_end());
    }
    println!("$ quoratectl watch greeting --rev=1 &");
    let watch = quoratectl(&["watch", "greeting", "--rev=1"])?;
    let mut watch = tokio::process::Command::from(watch).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(watch.stdout.take().ok_or("the watch has no output")?).lines();
    print_until(&mut lines, "hello").await?;
    println!("$ quoratectl put greeting \"hello again\"");
    println!("{}", output(&["put", "greeting", "hello again"])?.trim_end());
    print_until(&mut lines, "hello again").await?;
    watch.kill().await?;

    // The files in these hints belong to root, so the user's own shell cannot read them.
    let shell = if std::env::var_os("SUDO_USER").is_some() { " (in a shell of root: sudo -s)" } else { "" };
    println!("\nGo on with{shell}");
    for line in hints(attached, &format!("{name}.{namespace}"), scheme, &tls)? {
        println!("  {line}");
    }
    Ok(())
}

/// Suggested next steps as shell commands. Each works unmodified, pasted alone or in sequence.
fn hints(attached: &Attached, service: &str, scheme: &str, tls: &[String]) -> Fallible<Vec<String>> {
    let local = std::env::current_exe()?;
    let (local, root, port) = (local.display(), attached.layout().root(), free_port()?);
    let node = attached.nodes().min(2);
    let elsewhere = if default_dir().canonicalize().is_ok_and(|default| default == root) {
        String::new()
    } else {
        format!(" --state-dir {}", root.display())
    };
    let kubectl = on_path("kubectl").map_or_else(|| Tools::find()?.program("kubectl"), |_| Ok("kubectl".into()))?;
    let quoratectl = workspace_program("quoratectl")?;
    let flags = [&[format!("--endpoints={scheme}://127.0.0.1:{port}")], tls].concat().join(" ");
    Ok(vec![
        format!("export KUBECONFIG={}", attached.layout().kubeconfig().display()),
        format!("{} get qc -A", kubectl.display()),
        format!("{local} forward {service}:{CLIENT_PORT} --port {port}{elsewhere} &"),
        format!("{} {flags} get greeting", quoratectl.display()),
        format!("{local} kill {node}{elsewhere}    # powers off a node; `restart {node}` switches it on again"),
        format!("{local} down{elsewhere}    # removes it all"),
    ])
}

/// The standard client port on this machine's loopback, or a free one if that is in use.
fn free_port() -> std::io::Result<u16> {
    let listen = |port| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    Ok(listen(CLIENT_PORT).or_else(|_| listen(0))?.local_addr()?.port())
}

/// Writes a client's certificates into the state directory, and returns quoratectl's flags for them. There are none if
/// the cluster serves without TLS.
async fn write_certificates(
    attached: &Attached,
    client: &Client,
    namespace: &str,
    name: &str,
) -> Fallible<Vec<String>> {
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let Some(secret) = secrets.get_opt(&format!("{name}-client-tls")).await? else { return Ok(Vec::new()) };
    let data = secret.data.unwrap_or_default();
    let mut flags = Vec::new();
    for (flag, key) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
        let bytes = data.get(key).ok_or_else(|| format!("the Secret {name}-client-tls holds no {key}"))?;
        let path = attached.layout().pki(&format!("{namespace}-{name}-{key}"));
        quorate_e2e::kubernetes::write_secret(&path, std::str::from_utf8(&bytes.0)?)?;
        flags.push(format!("--{flag}={}", path.display()));
    }
    Ok(flags)
}

/// Prints the lines of a watch up to the one that holds `value` and nothing else.
async fn print_until(lines: &mut Lines<BufReader<ChildStdout>>, value: &str) -> Fallible<()> {
    let print = async {
        while let Some(line) = lines.next_line().await? {
            println!("{line}");
            if line == value {
                return Ok(());
            }
        }
        Err("the watch ended".into())
    };
    limited("an event of the watch", print).await?
}

async fn limited<T>(what: &str, future: impl Future<Output = T>) -> Fallible<T> {
    within(WAIT_LIMIT, what, future).await
}

async fn within<T>(timeout: Duration, what: &str, future: impl Future<Output = T>) -> Fallible<T> {
    let seconds = timeout.as_secs();
    let late = |_| format!("timed out waiting for {what} after {seconds} s: see `quorate-local kubectl get events -A`");
    Ok(tokio::time::timeout(timeout, future).await.map_err(late)?)
}
