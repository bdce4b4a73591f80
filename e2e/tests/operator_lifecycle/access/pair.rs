//! A primary and its standby in one replication group, and the operations that an application must survive.

use std::time::{Duration, Instant};

use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

use super::application::{Application, PREFIX, read};
use crate::backups::{self, NAME, NAMESPACE, SECRET};
use crate::requests;
use crate::team::plugin::Plugin;
use crate::team::remount;
use crate::team::users::{Files, declare, files};

pub const OTHER: &str = "spare";
/// A forced promotion loses at most the writes of this time, even on a busy machine.
const LAG_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub enum Operation {
    Switch,
    Failover,
    PausedRotation,
    Restore,
    HibernateStandby,
}

pub struct Pair<'a> {
    pub shop: World,
    pub plugin: Plugin<'a>,
    pub replicas: u32,
}

pub fn permissions() -> Value {
    json!({"permissions": [{"prefix": PREFIX}]})
}

pub fn source(name: &str) -> Value {
    let secret = format!("{name}-client-tls");
    json!({"endpoints": [format!("https://{name}.shop.svc:2379")], "caSecret": secret, "certificateSecret": secret})
}

impl<'a> Pair<'a> {
    /// Creates both clusters and the user `app`, but no group.
    pub async fn create(world: &'a World, replicas: u32) -> Result<Self, Error> {
        let mut spec = json!({"auth": {}, "tls": {"rotationGraceSeconds": 15}, "update": {"soakSeconds": 0}});
        let shop = backups::create(world, replicas, SECRET, spec.clone()).await?;
        shop.await_ready(NAME, replicas).await?;
        declare(&shop, "shop/main", "app", permissions(), "Granted").await?;
        (spec["standby"], spec["tls"]["client"]) =
            (source(NAME), json!({"certificates": {"caSecret": "main-client-ca"}}));
        crate::team::create(&shop, OTHER, replicas, spec).await?;
        Ok(Self { shop, plugin: Plugin::install(world)?, replicas })
    }

    pub async fn declare_group(&self) -> Outcome {
        let group = json!({"clusters": [NAME, OTHER], "service": "db"});
        self.shop.patch(NAME, json!({"spec": {"replicationGroup": group, "standby": source(OTHER)}})).await?;
        self.shop.patch(OTHER, json!({"spec": {"replicationGroup": group}})).await?;
        self.settle().await?;
        self.shop
            .await_until("the group's endpoint", async || {
                Ok(files(&self.shop, "app").await?["endpoints"] == "https://db.shop.svc:2379")
            })
            .await
    }

    /// Waits until all is well, and returns the primary and the standby.
    pub async fn settle(&self) -> Result<[&'static str; 2], Error> {
        let (shop, mut roles) = (&self.shop, [NAME, OTHER]);
        let is_settled = async || {
            if shop.status(roles[0]).await?.phase.as_deref() == Some("Standby") {
                roles.reverse();
            }
            let mut is_settled = true;
            for (name, phase) in roles.into_iter().zip(["Ready", "Standby"]) {
                remount(shop, name).await?;
                let status = shop.status(name).await?;
                let has = |reason: &str| status.conditions.iter().any(|one| one.reason == reason);
                is_settled &= status.phase.as_deref() == Some(phase)
                    && has("UsersGranted")
                    && has("AllIssued")
                    && shop.is_ready(name, self.replicas).await?
                    && shop.ready_pods(name).await?.len() == self.replicas as usize;
            }
            Ok(is_settled && self.leads_to(roles[0])?)
        };
        shop.await_until("a ready primary and its standby", is_settled).await?;
        Ok(roles)
    }

    fn leads_to(&self, name: &str) -> Result<bool, Error> {
        Ok(self.shop.object(NAMESPACE, "service/db")?["spec"]["selector"]["quorate.io/cluster"] == name)
    }

    async fn request(&self, line: String) -> Outcome {
        self.plugin.expect(&format!("{line} -n shop --timeout=8m"), true, "Complete").await.map(drop)
    }

    async fn hibernate(&self, name: &str, hibernated: bool) -> Outcome {
        self.shop.patch(name, json!({"spec": {"hibernated": hibernated}})).await?;
        self.shop.await_until("hibernation", async || Ok(self.shop.pods_of(name).await?.is_empty() == hibernated)).await
    }

    /// Waits until all members of both clusters allow or deny a user.
    async fn await_access(&self, files: &Files, is_allowed: bool) -> Outcome {
        let has_changed = async || {
            for pod in [self.shop.pods_of(NAME).await?, self.shop.pods_of(OTHER).await?].concat() {
                let Some(address) = pod.status.and_then(|status| status.pod_ip) else { return Ok(false) };
                let result = read(&self.shop, address.parse()?, files).await;
                if !result.map_or_else(
                    |error| !is_allowed && error.to_string().contains("permission denied"),
                    |()| is_allowed,
                ) {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        self.shop.await_until("a change of access", has_changed).await
    }

    async fn revoke(&self, application: &Application<'_>, former: Files) -> Outcome {
        self.shop.cluster.kubectl(["delete", "--namespace=shop", "--cascade=foreground", "quorateuser/former"])?;
        self.await_access(&former, false).await?;
        application.revoked.replace(Some((former, self.shop.clone())));
        Ok(())
    }

    /// Each operation revokes another user at its worst moment, and runs `fault` right after that.
    pub async fn perform(
        &self,
        operation: Operation,
        application: &Application<'_>,
        fault: impl AsyncFnOnce() -> Outcome,
    ) -> Outcome {
        let (shop, [primary, standby]) = (&self.shop, self.settle().await?);
        declare(shop, &format!("shop/{standby}"), "former", permissions(), "Granted").await?;
        let former = files(shop, "former").await?;
        self.await_access(&former, true).await?;
        let revoke = async {
            self.revoke(application, former).await?;
            fault().await
        };
        let switch = async {
            self.request(format!("promote {standby} --yes --allow-clients")).await?;
            shop.await_until("the Service's move", async || self.leads_to(standby)).await
        };
        match operation {
            Operation::Switch => {
                switch.await?;
                revoke.await?;
            }
            Operation::Failover => {
                let started = Instant::now();
                self.hibernate(primary, true).await?;
                application.forget_since(started - LAG_MAX);
                self.request(format!("promote {standby} --yes --force")).await?;
                application.check().await?;
                revoke.await?;
                self.hibernate(primary, false).await?;
                shop.await_said(primary, "Reconciling", &["kubectl quorate rejoin"]).await?;
                self.request(format!("rejoin {primary} --yes")).await?;
            }
            Operation::PausedRotation => {
                revoke.await?;
                let pause = async {
                    shop.await_condition(NAME, "CertificatesReady", "Rotating").await?;
                    shop.pause(primary).await?;
                    let is_complete = async || {
                        remount(shop, NAME).await.and(remount(shop, OTHER).await)?;
                        Ok(shop
                            .condition(NAME, "CertificatesReady")
                            .await?
                            .is_some_and(|one| one.reason == "AllIssued"))
                    };
                    shop.await_until("the rotation", is_complete).await?;
                    shop.resume(primary).await
                };
                tokio::try_join!(
                    requests::done(shop, "rotate", json!({"cluster": NAME, "rotateCA": {"ca": "Client"}})),
                    pause
                )?;
            }
            Operation::Restore => {
                // Only this cluster has backups.
                if primary != NAME {
                    switch.await?;
                }
                let (started, backup) = (Instant::now(), format!("b{}", jiff::Timestamp::now().as_second()));
                self.request(format!("backup main --name={backup}")).await?;
                revoke.await?;
                self.request(format!("restore main --yes --backup={backup}")).await?;
                application.forget_since(started);
                self.request(format!("rejoin {OTHER} --yes")).await?;
            }
            Operation::HibernateStandby => {
                self.hibernate(standby, true).await?;
                revoke.await?;
                self.hibernate(standby, false).await?;
            }
        }
        self.settle().await?;
        application.check().await
    }
}
