//! Tests `kubectl quorate`, as the real kubectl runs it.

use std::process::Stdio;

use quorate_e2e::kubernetes::{Tools, workspace_program};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::users::{declare, files};

const NAME: &str = "tool";

/// A directory with kubectl and the plugin, which is also the working directory.
pub struct Plugin<'a> {
    world: &'a World,
    dir: TempDir,
}

impl<'a> Plugin<'a> {
    pub fn install(world: &'a World) -> Result<Self, Error> {
        let dir = tempfile::tempdir()?;
        std::os::unix::fs::symlink(workspace_program("quoratectl")?, dir.path().join("kubectl-quorate"))?;
        std::os::unix::fs::symlink(Tools::find()?.program("kubectl")?, dir.path().join("kubectl"))?;
        Ok(Self { world, dir })
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.dir.path().join("kubectl"));
        command.arg("quorate").args(line.split(' ')).current_dir(&self.dir).stdin(Stdio::null()).kill_on_drop(true);
        command
            .env("PATH", self.dir.path())
            .env("KUBECONFIG", self.world.cluster.kubeconfig())
            .env("ETCDCTL_ENDPOINTS", "127.0.0.1:1");
        command
    }

    /// Starts a console, and returns its responses to these paths.
    async fn console(&self, paths: &[&str]) -> Result<String, Error> {
        let mut console = self.command("ui tool --port=0").stdout(Stdio::piped()).spawn()?;
        let (mut url, mut responses) = (String::new(), String::new());
        BufReader::new(console.stdout.as_mut().ok_or("there is no output")?).read_line(&mut url).await?;
        let (address, token) =
            url.trim().trim_start_matches("http://").split_once("/#token=").ok_or("there is no URL")?;
        for path in paths {
            let headers = format!("Host: {address}\r\nAuthorization: Bearer {token}\r\nConnection: close");
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await?;
            stream.read_to_string(&mut responses).await?;
        }
        Ok(responses)
    }

    /// Whether the command succeeded, and both its outputs.
    pub async fn run(&self, line: &str) -> Result<(bool, String), Error> {
        let output = self.command(line).output().await?;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    }

    /// Runs a command that must succeed or fail, and print a text.
    pub async fn expect(&self, line: &str, succeeds: bool, text: &str) -> Result<String, Error> {
        let (has_succeeded, output) = self.run(line).await?;
        if has_succeeded == succeeds && output.contains(text) {
            Ok(output)
        } else {
            Err(format!("kubectl quorate {line}: {output}").into())
        }
    }
}

pub async fn operates(world: &World) -> Outcome {
    let pods = json!({"env": [{"name": "EXAMPLE_TOKEN", "value": "hidden-token"}]});
    let server = json!({"history": {"retention": "1h"}, "auditLog": true});
    super::create(world, NAME, 3, json!({"auth": {}, "pods": pods, "logLevel": "debug", "server": server})).await?;
    declare(
        world,
        NAME,
        "by-password",
        json!({"permissions": [{"prefix": "/own/"}], "authentication": "Password"}),
        "Granted",
    )
    .await?;
    let (plugin, load) = (Plugin::install(world)?, Load::below("plugin/", world.service_session(NAME).await?));
    println!("{}", plugin.expect("status tool", true, "margin 1").await?);
    let report: serde_json::Value = serde_json::from_str(&plugin.expect("status tool -o json", true, "").await?)?;
    assert_eq!(report["status"]["quorum"]["margin"], 1);
    plugin.expect("ctl tool put /key hidden-value -n default", true, "OK").await?;
    plugin.expect("ctl tool --member=2 -- get /key", true, "hidden-value").await?;
    assert_eq!(plugin.expect("ctl tool endpoint health --cluster", true, "").await?.matches("is healthy").count(), 3);
    plugin.expect("ctl tool snapshot save snapshot.db", true, "").await?;
    plugin.expect("ctl tool --secret=by-password put /own/key 1", true, "OK").await?;
    plugin.expect("ctl tool --secret=by-password get /key", false, "permission denied").await?;
    plugin.expect("ctl tool log /own/key", true, "/by-password/").await?;
    plugin.expect("ctl tool history status", true, "1h").await?;
    let responses = plugin.console(&["/api/tree?key=/own/", "/api/cluster", "/api/backups"]).await?;
    assert!(responses.matches("200 OK").count() == 3 && responses.contains("/own/key"), "{responses}");
    println!("{responses}");
    plugin.expect("logs tool", true, "[pod/tool-2/quorate]").await?;
    plugin.expect("backup tool", false, "set spec.backup").await?;
    plugin.expect("promote tool", false, "not a standby").await?;

    println!("{}", plugin.expect("doctor tool --bundle=support.tar.gz", true, "no spec.backup").await?);
    let bundle = Command::new("tar").args(["-xOzf", "support.tar.gz"]).current_dir(&plugin.dir).output().await?;
    let (bundle, password) =
        (String::from_utf8(bundle.stdout)?, files(world, "by-password").await?["password"].clone());
    assert!(["EXAMPLE_TOKEN", "etcd_server_has_leader", "StatefulSet"].iter().all(|text| bundle.contains(text)));
    assert_eq!(["hidden-", "PRIVATE KEY", &password].into_iter().find(|secret| bundle.contains(secret)), None);

    plugin.expect("promote tool 2", true, "tool-2 is the leader").await?;
    let before = world.pod_uids(NAME).await?;
    plugin.expect("restart tool", true, "tool-2 serves again").await?;
    assert!(world.pod_uids(NAME).await?.iter().all(|uid| !before.contains(uid)));
    load.stop().await.check_kept(&mut world.session(NAME, 0).await?).await?;
    world.cluster.kubectl(["delete", "quorateuser/by-password"])?;
    world.delete(NAME).await
}
