//! The processes of one run: three members of the store with TLS, a kube-apiserver, and kwok.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::json;

use super::api::Api;
use crate::error::{Error, Result};
use crate::server::{Kind, cached_tool, free_addresses};
use crate::soak::cluster::{Cluster, Shape};
use crate::tool::Tool;

/// The kubelet's default. kwok renews each lease every quarter of this, as the kubelet does.
pub(super) const LEASE_SECONDS: u64 = 40;
/// Concurrent requests of each of kwok's controllers. With its default of 4, the rate of lease renewals would depend on
/// the API's latency.
const WORKERS: u32 = 64;
const START_LIMIT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);

/// The programs that run on the store.
pub(super) struct Programs {
    api_server: PathBuf,
    kwok: PathBuf,
    /// kwok's own rules for nodes and pods, which `scripts/tools.sh` puts next to its binary.
    stages: PathBuf,
}

impl Programs {
    pub fn find() -> Result<Self> {
        let find = |name| cached_tool(name, "run `make setup` and `scripts/tools.sh kwok`");
        let kwok = find("kwok")?;
        Ok(Self { api_server: find("kube-apiserver")?, stages: kwok.with_file_name("stages.yaml"), kwok })
    }

    /// The version that the API server prints.
    pub fn version(&self) -> Result<String> {
        let output = std::process::Command::new(&self.api_server).arg("--version").output();
        Ok(String::from_utf8_lossy(&output.map_err(Error::file(&self.api_server))?.stdout).trim().to_owned())
    }
}

/// Dropping it kills all its processes.
pub(super) struct ControlPlane<'a> {
    programs: &'a Programs,
    dir: PathBuf,
    api_flags: Vec<String>,
    pub api: Api,
    pub api_server: Option<Tool>,
    pub kwok: Option<Tool>,
    pub store: Cluster,
}

impl<'a> ControlPlane<'a> {
    /// Starts the store and the API server.
    pub async fn start(programs: &'a Programs, kind: Kind, program: &Path, dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir).map_err(Error::file(dir))?;
        // A relative path in a kubeconfig would be resolved from that file's directory.
        let dir = &dir.canonicalize().map_err(Error::file(dir))?;
        let write = |name: &str, content: &str| -> Result<String> {
            let file = dir.join(name);
            fs::write(&file, content).map_err(Error::file(&file))?;
            Ok(file.display().to_string())
        };
        // All servers listen on one IP address, so they share one self-signed certificate.
        let issued = rcgen::generate_simple_self_signed([free_addresses(1)?[0].ip().to_string()])?;
        let certificate = write("server.crt", &issued.cert.pem())?;
        let key = write("server.key", &issued.signing_key.serialize_pem())?;
        let public_key = write("server.pub", &issued.signing_key.public_key_pem())?;
        let tls = [format!("--cert-file={certificate}"), format!("--key-file={key}")];
        let store =
            Cluster::with_flags(Shape { is_secure: true, ..Shape::default() }, kind, program, dir, &tls).await?;

        let address = free_addresses(1)?[0];
        let token = token()?;
        let tokens = write("tokens.csv", &format!("{token},admin,admin,system:masters\n"))?;
        write("kubeconfig", &kubeconfig(address, &certificate, &token))?;
        let options = json!({
            "nodeLeaseDurationSeconds": LEASE_SECONDS,
            "nodeLeaseParallelism": WORKERS,
            "nodePlayStageParallelism": WORKERS,
            "podPlayStageParallelism": WORKERS,
            "podsOnNodeSyncParallelism": WORKERS,
        });
        let settings =
            json!({"apiVersion": "config.kwok.x-k8s.io/v1alpha1", "kind": "KwokConfiguration", "options": options});
        write("kwok.yaml", &settings.to_string())?;
        let endpoints: Vec<String> = store.members.iter().map(|member| member.endpoint().url()).collect();
        let api_flags = vec![
            format!("--etcd-servers={}", endpoints.join(",")),
            format!("--etcd-cafile={certificate}"),
            format!("--bind-address={}", address.ip()),
            format!("--secure-port={}", address.port()),
            // The API server cannot advertise a loopback address.
            "--endpoint-reconciler-type=none".to_owned(),
            format!("--advertise-address={}", address.ip()),
            format!("--tls-cert-file={certificate}"),
            format!("--tls-private-key-file={key}"),
            format!("--token-auth-file={tokens}"),
            "--authorization-mode=RBAC".to_owned(),
            "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
            format!("--service-account-signing-key-file={key}"),
            format!("--service-account-key-file={public_key}"),
            "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
        ];
        let api = Api::new(address, &token)?;
        let mut plane = Self { programs, dir: dir.into(), api_flags, api, api_server: None, kwok: None, store };
        plane.start_api_server(&["/readyz".to_owned(), "/api/v1/namespaces/kube-node-lease".to_owned()]).await?;
        Ok(plane)
    }

    /// Starts the API server, and waits until it serves all these paths.
    pub async fn start_api_server(&mut self, paths: &[String]) -> Result<()> {
        let tool = Tool::spawn("kube-apiserver", &self.programs.api_server, &self.api_flags, &self.dir)?;
        let (tool, began) = (self.api_server.insert(tool), Instant::now());
        for path in paths {
            while let Err(error) = self.api.get(path).await {
                tool.check()?;
                if began.elapsed() > START_LIMIT {
                    return Err(error);
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Starts kwok, which acts as the kubelet of every node.
    pub fn start_kwok(&mut self) -> Result<()> {
        let flags = [
            format!("--kubeconfig={}", self.dir.join("kubeconfig").display()),
            format!("--config={}", self.dir.join("kwok.yaml").display()),
            format!("--config={}", self.programs.stages.display()),
            "--manage-all-nodes".to_owned(),
            "--cidr=10.0.0.0/8".to_owned(),
            "--v=WARN".to_owned(),
        ];
        self.kwok = Some(Tool::spawn("kwok", &self.programs.kwok, &flags, &self.dir)?);
        Ok(())
    }

    /// Fails if a process has exited.
    pub fn check(&mut self) -> Result<()> {
        self.store.members.iter_mut().try_for_each(|member| member.check())?;
        self.api_server.iter_mut().chain(&mut self.kwok).try_for_each(Tool::check)
    }
}

/// A random token, which keeps other local users out of the API server.
fn token() -> Result<String> {
    Ok(crate::process::read("/proc/sys/kernel/random/uuid")?.trim().to_owned())
}

fn kubeconfig(address: SocketAddr, certificate: &str, token: &str) -> String {
    let cluster = json!({"server": format!("https://{address}"), "certificate-authority": certificate});
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "bench", "cluster": cluster}],
        "users": [{"name": "bench", "user": {"token": token}}],
        "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
        "current-context": "bench",
    });
    config.to_string()
}
