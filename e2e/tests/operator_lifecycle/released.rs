//! Tests the upgrade from the real previous release, and the rollback to it: the operator first, then the members, then
//! back in reverse order. The cluster has a user, backups, a standby, retained history and v2 data, and an application
//! keeps a ledger. `scripts/released.sh --images` builds that release.

use std::net::SocketAddr;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::ListParams;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::{World, is_ready};
use quorate_operator::crd::backup::BackupPhase;
use quorate_testkit::{cached, repository};
use serde_json::json;
use tokio::process::Command;

use crate::access::application::{Application, PREFIX};
use crate::access::described;
use crate::access::pair::{OTHER, permissions, source};
use crate::backups::{self, Bucket, NAME, SECRET, cleaned_up};
use crate::team::plugin::Plugin;
use crate::team::users::{declare, files};
use crate::{requests, team};

const RELEASED: &str = "0.1.0";
const RELEASED_LEVEL: i64 = 9;
const THIS: &str = env!("CARGO_PKG_VERSION");
/// Each cluster and its number of members, in the order of an upgrade.
const CLUSTERS: [(&str, u32); 2] = [(OTHER, 1), (NAME, 3)];
const RESTORED: &str = "restored";

pub async fn there_and_back(world: &World) -> Outcome {
    let release = cached("released/de479461");
    for image in ["quorate.tar", "quorate-operator.tar"] {
        world.cluster.import_image(&release.join(image))?;
    }
    install(world, &release, RELEASED).await?;
    let outcome = cleaned_up(world, with_clusters(world, &release)).await;
    outcome.and(install(world, &repository(), "dev").await)
}

async fn with_clusters(world: &World, release: &Path) -> Outcome {
    let _bucket = Bucket::start(world)?;
    let mut spec = json!({
        "version": RELEASED, "auth": {}, "update": {"soakSeconds": 1}, "server": {"history": {"retention": "24h"}},
        "pods": {"env": [{"name": "ETCD_ENABLE_V2", "value": "true"}]},
    });
    let shop = backups::create(world, 3, SECRET, spec.clone()).await?;
    let work = async {
        shop.await_ready(NAME, 3).await?;
        declare(&shop, "shop/main", "app", permissions(), "Granted").await?;
        // A standby cannot be downgraded, so its upgrade must not be finalized.
        (spec["standby"], spec["update"]["finalize"]) = (source(NAME), json!("Manual"));
        spec["tls"]["client"] = json!({"certificates": {"caSecret": "main-client-ca"}});
        team::create(&shop, OTHER, 1, spec.clone()).await?;
        let mut test = Upgrade { shop: &shop, plugin: Plugin::install(world)?, stages: Vec::new() };
        Application::run(&shop, async |application| test.run(release, application).await).await
    };
    described(&shop, work.await).await
}

/// Applies the manifests of a source tree, and waits until only its operator runs.
async fn install(world: &World, sources: &Path, tag: &str) -> Outcome {
    world.install_from(sources).await?;
    let (pods, image) =
        (Api::<Pod>::namespaced(world.client.clone(), "quorate-system"), format!("quorate-operator:{tag}"));
    let is_replaced = async || {
        let pods = pods.list(&ListParams::default()).await?.items;
        let has_image =
            |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.containers[0].image == Some(image.clone()));
        Ok(!pods.is_empty() && pods.iter().all(|pod| is_ready(pod) && has_image(pod)))
    };
    world.await_until(&format!("only {image}"), is_replaced).await
}

struct Upgrade<'a> {
    shop: &'a World,
    plugin: Plugin<'a>,
    /// The stages so far. Each has written a v2 key, and a value that only the retained history has.
    stages: Vec<&'static str>,
}

impl Upgrade<'_> {
    async fn run(&mut self, release: &Path, application: &Application<'_>) -> Outcome {
        let shop = self.shop;
        self.check("released", application).await?;
        self.replace_operator(&repository(), "dev", "new-operator", application).await?;
        self.set_version(THIS).await?;
        self.await_finalized().await?;
        self.check("upgraded", application).await?;

        self.ctl(&format!("downgrade enable {RELEASED}")).await?;
        let is_allowed = async || Ok(shop.status(NAME).await?.versions.iter().any(|version| version == "0.1"));
        shop.await_until("the released version in status.versions", is_allowed).await?;
        self.set_version(RELEASED).await?;
        self.check("downgraded", application).await?;
        self.replace_operator(release, RELEASED, "old-operator", application).await?;

        self.replace_operator(&repository(), "dev", "new-operator-again", application).await?;
        self.set_version(THIS).await?;
        self.ctl("downgrade cancel").await?;
        self.await_finalized().await?;
        self.check("upgraded-again", application).await?;
        self.restore().await
    }

    /// Replacing the operator restarts no member.
    async fn replace_operator(
        &mut self,
        sources: &Path,
        tag: &str,
        stage: &'static str,
        application: &Application<'_>,
    ) -> Outcome {
        let shop = self.shop;
        let pods = async || Ok::<_, Error>([shop.pod_uids(NAME).await?, shop.pod_uids(OTHER).await?]);
        let before = pods().await?;
        install(shop, sources, tag).await?;
        self.check(stage, application).await?;
        assert_eq!(pods().await?, before, "{stage}");
        Ok(())
    }

    async fn set_version(&self, version: &str) -> Outcome {
        for (name, replicas) in CLUSTERS {
            let members = self.shop.member_ids(name).await?;
            self.shop.patch(name, json!({"spec": {"version": version}})).await?;
            self.shop.await_ready(name, replicas).await?;
            for member in self.shop.status(name).await?.members {
                assert_eq!(member.version.as_deref(), Some(version), "{}", member.name);
            }
            assert_eq!(self.shop.member_ids(name).await?, members, "no member of {name} was replaced");
        }
        Ok(())
    }

    async fn await_finalized(&self) -> Outcome {
        let is_finalized = async || Ok(self.shop.status(NAME).await?.feature_level > Some(RELEASED_LEVEL));
        self.shop.await_until("a finalized upgrade", is_finalized).await
    }

    /// The running operator manages users and backups, and the data of all stages is intact.
    async fn check(&mut self, stage: &'static str, application: &Application<'_>) -> Outcome {
        println!("       {stage}");
        let shop = self.shop;
        declare(shop, "shop/main", stage, permissions(), "Granted").await?;
        self.ctl(&format!("put config {stage}.")).await?;
        self.ctl("put config newest").await?;
        self.v2(&format!("{stage}?value=v2-{stage}."), "PUT").await?;
        self.stages.push(stage);
        application.check().await?;

        let header: serde_json::Value = serde_json::from_str(&self.ctl("get config --write-out=json").await?)?;
        self.ctl(&format!("compaction --physical {}", header["header"]["revision"])).await?;
        let (history, v2_keys) = (self.ctl("log config --patch").await?, self.v2("?quorum=true", "GET").await?);
        for stage in &self.stages {
            assert!(history.contains(&format!("{stage}.")), "{stage}: {history}");
            assert!(v2_keys.contains(&format!("v2-{stage}.")), "{stage}: {v2_keys}");
        }
        self.await_copy(OTHER).await?;
        backups::ask(shop, stage).await?;
        backups::await_phase(shop, stage, BackupPhase::Complete).await?;
        backups::await_healthy(shop, "True", "Verified").await?;
        for (name, replicas) in CLUSTERS {
            shop.await_ready(name, replicas).await?;
        }
        Ok(())
    }

    /// Waits until a cluster has all keys that the application has written so far.
    async fn await_copy(&self, name: &str) -> Outcome {
        let written = self.shop.session(NAME, 0).await?.keys_below(PREFIX).await?;
        let mut copy = self.shop.session(name, 0).await?;
        let is_copied = async || Ok(copy.keys_below(PREFIX).await?.is_superset(&written));
        self.shop.await_until(&format!("the application's keys in {name}"), is_copied).await
    }

    /// The destination that both releases have written to is restored, and the standby's upgrade is finalized.
    async fn restore(&self) -> Outcome {
        let shop = self.shop;
        let written = shop.session(NAME, 0).await?.keys_below(PREFIX).await?;
        backups::ask(shop, "last").await?;
        backups::await_phase(shop, "last", BackupPhase::Complete).await?;
        let bootstrap = json!({"backup": {"destination": backups::with_backups(json!({}))["backup"]["destination"]}});
        team::create(shop, RESTORED, 1, json!({"auth": {}, "bootstrap": bootstrap})).await?;
        assert!(shop.session(RESTORED, 0).await?.keys_below(PREFIX).await?.is_superset(&written));
        requests::done(shop, "finalize", json!({"cluster": OTHER, "finalizeUpgrade": {"version": THIS}})).await?;
        self.await_copy(OTHER).await
    }

    async fn ctl(&self, arguments: &str) -> Result<String, Error> {
        self.plugin.expect(&format!("ctl -n shop {NAME} {arguments}"), true, "").await
    }

    /// Sends a request for a path below `/v2/keys/`, as the administrator.
    async fn v2(&self, path: &str, method: &str) -> Result<String, Error> {
        let (dir, address) = (tempfile::tempdir()?, self.shop.pod_address(&format!("{NAME}-0")).await?);
        for (name, content) in files(self.shop, &format!("{NAME}-client-tls")).await? {
            std::fs::write(dir.path().join(name), content)?;
        }
        let relay = self.shop.cluster.forward(SocketAddr::new(address, 2379), 0).await?;
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--max-time", "60"]);
        curl.args(["--cacert", "ca.crt", "--cert", "tls.crt", "--key", "tls.key", "--request", method]);
        let output = curl.arg(format!("https://{}/v2/keys/{path}", relay.local())).current_dir(&dir).output().await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        if output.status.success() { Ok(text) } else { Err(format!("{method} {path}: {text}").into()) }
    }
}
