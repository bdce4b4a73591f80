//! The subcommands of `quorate-local`, one function each.

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Service;
use kube::{Api, Client};
use quorate_e2e::image::Pack;
use quorate_e2e::kubernetes::{self, Attached, Dialer, Layout, Phase, Relay, State, Tools};

use super::arguments::Up;
use super::error::Fallible;
use super::{control, supervisor};

pub type Outcome = Fallible<ExitCode>;

/// Starts a cluster unless one is up.
pub fn start(up: &Up, dir: &Path) -> Fallible<()> {
    if let Ok(attached) = Attached::open(dir) {
        println!("A cluster of {} node(s) is up in {} already.", attached.nodes(), attached.layout().root().display());
        return Ok(());
    }
    println!("Starting a Kubernetes of {} node(s) in {}", up.nodes, dir.display());
    supervisor::start(up, dir)
}

pub fn start_and_explain(up: &Up, dir: &Path) -> Outcome {
    start(up, dir)?;
    println!(
        "\nGo on with\n  export KUBECONFIG={}\n  kubectl get nodes        or: quorate-local kubectl get nodes\n  \
         quorate-local kill 1     powers off a node (restart, partition and heal: see --help)\n  \
         quorate-local down       removes it all",
        Attached::open(dir)?.layout().kubeconfig().display()
    );
    Ok(ExitCode::SUCCESS)
}

pub fn down(dir: &Path) -> Outcome {
    let start = Instant::now();
    if kubernetes::down(dir)? {
        println!("Stopped the cluster and removed {} in {:.1} s", dir.display(), start.elapsed().as_secs_f32());
    } else {
        println!("There is no cluster in {}", dir.display());
    }
    Ok(ExitCode::SUCCESS)
}

pub fn status(dir: &Path) -> Outcome {
    let state = if dir.exists() { State::read(&Layout::open(dir)?) } else { None };
    let Some(state) = state else {
        println!("No cluster in {}. Start one with: quorate-local up", dir.display());
        return Ok(ExitCode::FAILURE);
    };
    if !state.harness.is_alive() {
        println!("The cluster's supervisor (process {}) is dead. Clean up with: quorate-local down", state.harness.pid);
        return Ok(ExitCode::FAILURE);
    }
    let phase = match &state.phase {
        Phase::Starting => "starting".to_owned(),
        Phase::Ready => "ready".to_owned(),
        Phase::Failed(why) => format!("failed: {why}"),
    };
    let attached = Attached::open(dir);
    let programs = attached.as_ref().map_or_else(|_| Ok(Vec::new()), Attached::programs)?;
    let nodes = match &attached {
        Ok(attached) => control::nodes(attached).unwrap_or_else(|_| state.nodes.to_string()),
        Err(_) => state.nodes.to_string(),
    };
    let mut text = format!(
        "Cluster     {phase}\nFolder      {}\nNodes       {nodes}\nStore       {}\nSupervisor  process {}\n",
        dir.display(),
        format!("{:?}", state.store).to_lowercase(),
        state.harness.pid
    );
    for (name, alive) in &programs {
        text.push_str(&format!("  {name:28} {}\n", if *alive { "running" } else { "dead" }));
    }
    // Ignore a closed pipe, as when piped into `head`.
    let _ = std::io::stdout().write_all(text.as_bytes());
    let whole = attached.is_ok() && programs.iter().all(|(_, alive)| *alive);
    Ok(if whole { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub fn kubeconfig(dir: &Path) -> Outcome {
    println!("{}", Attached::open(dir)?.layout().kubeconfig().display());
    Ok(ExitCode::SUCCESS)
}

pub fn kubectl(arguments: &[String], dir: &Path) -> Outcome {
    let attached = Attached::open(dir)?;
    let program = Tools::find()?.program("kubectl")?;
    attached.lan().move_thread()?;
    // This process becomes kubectl, with its terminal and its exit code.
    let kubeconfig = attached.layout().pki("admin.kubeconfig");
    Err(Command::new(program).env("KUBECONFIG", kubeconfig).args(arguments).exec().into())
}

/// Puts images onto every node.
pub fn load(archives: &[std::path::PathBuf], dir: &Path) -> Fallible<()> {
    let attached = Attached::open(dir)?;
    for archive in archives {
        let start = Instant::now();
        attached.import_image(archive)?;
        let seconds = start.elapsed().as_secs_f32();
        println!("{} is on {} node(s) ({seconds:.1} s)", archive.display(), attached.nodes());
    }
    Ok(())
}

/// How often `forward` checks whether its cluster is still running.
const FORWARD_CHECK: Duration = Duration::from_millis(500);

pub fn forward(target: &str, port: u16, dir: &Path) -> Outcome {
    let attached = Attached::open(dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let dialer = Dialer::start(attached.lan_holder())?;
        let relay = match target.parse() {
            Ok(address) => Relay::start(dialer, address, port).await?,
            Err(_) => to_service(&attached, dialer, target, port).await?,
        };
        println!("{} leads to {target}; Ctrl-C or the end of the cluster ends it", relay.local());
        let cluster_ends = async {
            while attached.is_running() {
                tokio::time::sleep(FORWARD_CHECK).await;
            }
        };
        tokio::select! {
            interrupted = tokio::signal::ctrl_c() => interrupted?,
            () = cluster_ends => println!("The cluster has ended, so {} leads nowhere any more", relay.local()),
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Forwards each connection to the Service that has this name at that time.
async fn to_service(attached: &Attached, dialer: Dialer, target: &str, port: u16) -> Fallible<Relay> {
    let (service, service_port) = target.rsplit_once(':').ok_or("the target has no port")?;
    let (name, namespace) = service.split_once('.').unwrap_or((service, "default"));
    let (name, namespace, service_port) = (name.to_owned(), namespace.to_owned(), service_port.parse::<u16>()?);
    let client = attached.client().await?;
    // Report a wrong name immediately.
    service_address(&client, &namespace, &name, service_port).await?;
    let find = move || {
        let (client, namespace, name) = (client.clone(), namespace.clone(), name.clone());
        async move {
            let found = service_address(&client, &namespace, &name, service_port).await;
            found.map_err(|error| std::io::Error::other(error.to_string()))
        }
    };
    Ok(Relay::follow(dialer, find, port).await?)
}

pub fn write_image(pack: Pack) -> Outcome {
    println!("{}", pack.write()?);
    Ok(ExitCode::SUCCESS)
}

/// Address of a Service inside the cluster.
pub async fn service_address(client: &Client, namespace: &str, name: &str, port: u16) -> Fallible<SocketAddr> {
    let service = Api::<Service>::namespaced(client.clone(), namespace).get_opt(name).await?;
    let service = service
        .ok_or_else(|| format!("there is no Service {namespace}/{name}: `kubectl get services -A` lists them"))?;
    let address = service.spec.and_then(|spec| spec.cluster_ip).unwrap_or_default();
    let address = address.parse().map_err(|_| format!("Service {namespace}/{name} has no cluster IP"))?;
    Ok(SocketAddr::new(address, port))
}
