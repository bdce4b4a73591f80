//! Flux's source controller and kustomize controller, as processes on this machine. They have dedicated accounts, and
//! the manifests of `docs/kubernetes.md` configure what they sync.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;

use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use quorate_e2e::crash::process::Process;
use quorate_e2e::kubernetes::{Tools, write_secret};
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::repository::Repository;

const SOURCE: &str = "source-controller";
const KUSTOMIZE: &str = "kustomize-controller";
/// The name of both objects in the manual.
const NAME: &str = "quorate";
/// The manual's values, and this test's replacements, which avoid waiting for minutes.
pub const SOONER: [(&str, &str); 3] =
    [("interval: 1m", "interval: 1s"), ("interval: 10m", "interval: 2s"), ("retryInterval: 2m", "retryInterval: 1s")];

/// The address at which the source controller serves its artifacts: a loopback address that no other process uses, so
/// that a port which is free stays free until the controller takes it.
const ARTIFACTS: Ipv4Addr = Ipv4Addr::new(127, 0, 90, 90);

pub struct Flux {
    kustomizations: Api<DynamicObject>,
    _processes: [Process; 2],
    /// Kubeconfigs, and the controllers' state.
    _dir: TempDir,
}

impl Flux {
    /// Starts the controllers, and has them follow the repository.
    pub async fn follow(world: &World, repository: &Repository) -> Result<Self, Error> {
        world.cluster.apply(include_str!("rights.yaml")).await?;
        let (tools, dir) = (Tools::find()?, tempfile::tempdir()?);
        for name in [SOURCE, KUSTOMIZE] {
            let program = tools.program(name).map_err(|_| format!("no {name}: run `scripts/setup.sh --for long`"))?;
            // Both call their role so.
            let manifests = fs::read_to_string(program.with_extension("yaml"))?.replace("manager-role", name);
            world.cluster.apply(&manifests).await?;
        }
        world.cluster.kubectl(["wait", "--for=condition=Established", "--timeout=300s", "--all", "crd"])?;

        let address = TcpListener::bind((ARTIFACTS, 0))?.local_addr()?;
        let storage = dir.path().join("artifacts");
        fs::create_dir(&storage)?;
        let mut source = Command::new(tools.program(SOURCE)?);
        source.arg(format!("--storage-path={}", storage.display()));
        source.arg(format!("--storage-addr={address}")).arg(format!("--storage-adv-addr={address}"));
        let kustomize = Command::new(tools.program(KUSTOMIZE)?);
        let processes = [start(world, dir.path(), SOURCE, source)?, start(world, dir.path(), KUSTOMIZE, kustomize)?];

        let manifests = SOONER.iter().fold(manual()?, |text, (original, sooner)| text.replace(original, sooner));
        let manifests = manifests.replace("https://git.example.org/clusters.git", &repository.url());
        world.cluster.apply(&manifests).await?;
        let kind = GroupVersionKind::gvk("kustomize.toolkit.fluxcd.io", "v1", "Kustomization");
        let kustomizations = Api::default_namespaced_with(world.client.clone(), &ApiResource::from_gvk(&kind));
        Ok(Self { kustomizations, _processes: processes, _dir: dir })
    }

    /// Waits until Flux has applied this revision, and found all its objects healthy.
    pub async fn await_applied(&self, world: &World, revision: &str) -> Result<(), Error> {
        world
            .await_until(&format!("{revision} applied"), async || {
                Ok(self.status().await?["lastAppliedRevision"] == *revision)
            })
            .await
    }

    /// Waits until Flux has timed out waiting for this revision. Returns its message.
    pub async fn await_failed(&self, world: &World, revision: &str) -> Result<String, Error> {
        let mut output = String::new();
        world
            .await_until(&format!("{revision} failed"), async || {
                let status = self.status().await?;
                let failed = |one: &&Value| one["type"] == "Ready" && one["reason"] == "HealthCheckFailed";
                let failed = status["conditions"].as_array().and_then(|all| all.iter().find(failed));
                output = failed.and_then(|one| one["message"].as_str()).unwrap_or_default().to_owned();
                Ok(status["lastAttemptedRevision"] == *revision && !output.is_empty())
            })
            .await?;
        Ok(output)
    }

    async fn status(&self) -> Result<Value, Error> {
        Ok(self.kustomizations.get(NAME).await?.data["status"].take())
    }
}

/// Starts a controller with its account.
fn start(world: &World, dir: &Path, name: &str, mut command: Command) -> Result<Process, Error> {
    let token = world.cluster.kubectl(["create", "token", name, "--namespace=flux-system", "--duration=2h"])?;
    let mut config: Value = serde_yaml::from_str(&fs::read_to_string(world.cluster.kubeconfig())?)?;
    config["users"][0]["user"] = json!({"token": token.trim()});
    let kubeconfig = dir.join(format!("{name}.kubeconfig"));
    write_secret(&kubeconfig, &config.to_string())?;
    command.args(["--metrics-addr=0", "--health-addr=0"]).env("KUBECONFIG", kubeconfig).env("TMPDIR", dir);
    Ok(Process::start(name, command, &world.cluster.layout().log(name))?)
}

/// The manifests in the manual.
fn manual() -> Result<String, Error> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/kubernetes.md"))?;
    let blocks = page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
    let mut blocks = blocks.filter(|block| block.contains("kind: GitRepository"));
    Ok(blocks.next().ok_or("the manual has no manifests for Flux")?.to_owned())
}
