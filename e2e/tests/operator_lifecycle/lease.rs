//! Two operators and one lease: only one of them acts; one that was paused does not act on old knowledge when it continues; and a dead one
//! is replaced. At the end the cluster has one member.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use quorate_e2e::kubernetes::workspace_program;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use serde_json::json;

/// An operator exits if a busy machine stalls the API server for two thirds of its lease.
const LEASE_SECONDS: &str = "60";
/// For the operator that is paused as soon as it leads.
const SHORT_LEASE_SECONDS: &str = "20";
const LEASE: &str = "e2e-operators";

pub async fn rivals(world: &World) -> Outcome {
    world.without_operator(compete(world)).await
}

async fn compete(world: &World) -> Outcome {
    let mut first = Operator::start(world, "first", LEASE_SECONDS)?;
    world.await_until("the first operator leading", async || Ok(holder(world).await? == "first")).await?;
    let mut second = Operator::start(world, "second", SHORT_LEASE_SECONDS)?;
    second.await_log(world, "another replica leads").await?;

    // Only one operator acts.
    world.patch("main", json!({"spec": {"limits": {"maxTxnOps": 100}}})).await?;
    first.await_log(world, "SetLimits").await?;
    world.await_ready("main", 3).await?;
    assert_eq!(second.acts()?, 0, "the second one waits");

    // The first operator is paused while there is no work. The second takes over when the lease has expired.
    first.signal(Signal::SIGSTOP)?;
    let acts = first.acts()?;
    world.await_until("the second operator leading", async || Ok(holder(world).await? == "second")).await?;
    second.signal(Signal::SIGSTOP)?;
    // There is work that no operator has done yet. The first operator resumes and still believes that it leads. It
    // learns of the work before anything else.
    let replicas = world.statefulset_replicas("main").await?;
    world.scale("main", 1).await?;
    first.signal(Signal::SIGCONT)?;
    let ended = first.wait(world).await?;
    assert_eq!(ended.code(), Some(1), "it ends by itself and says that it failed: {ended}");
    assert_eq!(first.acts()?, acts, "it acted after its lease was over:\n{}", first.log()?);
    assert!(first.log()?.contains("the lease was not renewed in time"), "{}", first.log()?);
    assert_eq!(world.statefulset_replicas("main").await?, replicas);
    assert_eq!(world.status("main").await?.voters, 3);

    // The second operator is killed, and a third one takes over.
    second.signal(Signal::SIGKILL)?;
    assert_eq!(second.wait(world).await?.signal(), Some(9));
    let mut third = Operator::start(world, "third", LEASE_SECONDS)?;
    world.await_ready("main", 1).await?;
    assert_eq!(holder(world).await?, "third");
    // An operator that shuts down gracefully releases the lease immediately.
    third.signal(Signal::SIGTERM)?;
    assert_eq!(third.wait(world).await?.code(), Some(0));
    assert_eq!(holder(world).await?, "");
    Ok(())
}

async fn holder(world: &World) -> Result<String, Error> {
    let leases: Api<Lease> = Api::default_namespaced(world.client.clone());
    let lease = leases.get_opt(LEASE).await?;
    Ok(lease.and_then(|lease| lease.spec?.holder_identity).unwrap_or_default())
}

/// An operator as a process of this machine, in the cluster's network.
struct Operator {
    child: Child,
    log: std::path::PathBuf,
}

impl Operator {
    fn start(world: &World, identity: &str, lease_seconds: &str) -> Result<Self, Error> {
        let program = workspace_program("quorate-operator")?;
        let layout = world.cluster.layout();
        let (log, kubeconfig) = (layout.log(&format!("operator-{identity}")), layout.pki("admin.kubeconfig"));
        let file = std::fs::File::create(&log)?;
        let start = || {
            let mut command = Command::new(&program);
            command
                .args(["--identity", identity, "--lease-namespace", "default", "--lease-name", LEASE])
                .args(["--lease-seconds", lease_seconds, "--metrics-address", "0.0.0.0:0"])
                .args(["--namespaces", "default"])
                .env("KUBECONFIG", &kubeconfig)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(file);
            Ok(command.spawn())
        };
        let child = world.cluster.in_lan(start)??;
        Ok(Self { child, log })
    }

    fn signal(&self, signal: Signal) -> Result<(), Error> {
        Ok(quorate_harness::signal(Pid::from_raw(i32::try_from(self.child.id())?), signal)?)
    }

    async fn wait(&mut self, world: &World) -> Result<std::process::ExitStatus, Error> {
        let mut ended = None;
        world
            .await_until("the end of an operator", async || {
                ended = self.child.try_wait()?;
                Ok(ended.is_some())
            })
            .await?;
        ended.ok_or_else(|| "it was seen to end".into())
    }

    fn log(&self) -> Result<String, Error> {
        Ok(std::fs::read_to_string(&self.log)?)
    }

    async fn await_log(&mut self, world: &World, text: &str) -> Result<(), Error> {
        let is_logged = async || match self.child.try_wait()? {
            Some(status) => Err(format!("the operator has exited with {status}").into()),
            None => Ok(self.log()?.contains(text)),
        };
        let logged = world.await_until(&format!("an operator logging {text:?}"), is_logged).await;
        logged.map_err(|error| format!("{error}\n{}", self.log().unwrap_or_default()).into())
    }

    /// The number of actions that it performed according to its log.
    fn acts(&self) -> Result<usize, Error> {
        Ok(self.log()?.lines().filter(|line| line.contains(r#""message":"done""#)).count())
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        // It has normally ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
