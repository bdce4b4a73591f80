//! An application that reconnects five times a second with the Secret of its `QuorateUser`, and keeps a ledger. A revoked user tries to
//! read just as often.

use std::cell::RefCell;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Service;
use kube::Api;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use tokio::time::timeout;

use crate::team::users::{Files, connect_to, files};
use crate::trial::ticks;

pub const PREFIX: &str = "/app/";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The Secret is reloaded after this time, which is within the scenarios' grace period.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

pub struct Application<'a> {
    /// The namespace of the user `app`.
    world: &'a World,
    ledger: RefCell<Vec<(String, Instant)>>,
    /// Credentials that must not work, and the namespace whose pods they are tried against.
    pub revoked: RefCell<Option<(Files, World)>>,
}

impl<'a> Application<'a> {
    /// Runs `work`. Fails on a denial, a TLS failure, a lost write or a read by the revoked user.
    pub async fn run(world: &'a World, work: impl AsyncFnOnce(&Self) -> Outcome) -> Outcome {
        let application = Self { world, ledger: RefCell::default(), revoked: RefCell::default() };
        let work = async {
            application.check().await?;
            work(&application).await?;
            application.check().await
        };
        let outcome = tokio::select! {
            outcome = work => outcome,
            failure = application.write() => failure,
            failure = application.read_as_revoked() => failure,
        };
        println!("       {} acknowledged writes, each on a new connection", application.ledger.borrow().len());
        outcome
    }

    /// The Secret, and the address of the Service that it names.
    async fn load(&self) -> Result<(Files, IpAddr), Error> {
        let files = files(self.world, "app").await?;
        let host: Vec<&str> = files["endpoints"].trim_start_matches("https://").split('.').collect();
        let service = Api::<Service>::namespaced(self.world.client.clone(), host[1]).get(host[0]).await?;
        Ok((files, service.spec.and_then(|spec| spec.cluster_ip).unwrap_or_default().parse()?))
    }

    async fn write(&self) -> Outcome {
        let (mut ticks, mut loaded, mut loaded_at) = (ticks(), self.load().await?, Instant::now());
        for number in 0..u64::MAX {
            ticks.tick().await;
            if loaded_at.elapsed() > RELOAD_INTERVAL {
                (loaded, loaded_at) = (self.load().await?, Instant::now());
            }
            let key = format!("{PREFIX}{number}");
            let put = async { connect_to(self.world, loaded.1, &loaded.0).await?.put_once(&key, "x").await };
            match timeout(REQUEST_TIMEOUT, put).await.map(|put| put.map_err(|error| format!("{error:?}"))) {
                Ok(Ok(_)) => self.ledger.borrow_mut().push((key, Instant::now())),
                Ok(Err(error))
                    if ["permission denied", "user name", "ertificate", "Alert"]
                        .iter()
                        .any(|text| error.contains(text)) =>
                {
                    return Err(format!("the application has lost its access: {error}").into());
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn read_as_revoked(&self) -> Outcome {
        let (mut ticks, mut addresses) = (ticks(), Vec::new());
        loop {
            ticks.tick().await;
            let Some((files, world)) = self.revoked.borrow().clone() else { continue };
            if addresses.is_empty() {
                let pods = world.pods().list(&kube::api::ListParams::default().labels("quorate.io/serving")).await?;
                addresses = pods.into_iter().filter_map(|pod| pod.status?.pod_ip?.parse().ok()).collect();
            }
            if let Some(address) = addresses.pop()
                && read(&world, address, &files).await.is_ok()
            {
                return Err(format!("a revoked user has read at {address}").into());
            }
        }
    }

    /// Drops the writes that an operation may discard.
    pub fn forget_since(&self, start: Instant) {
        self.ledger.borrow_mut().retain(|(_, at)| *at < start);
    }

    /// Waits for further writes, and checks that none is lost.
    pub async fn check(&self) -> Outcome {
        let enough = self.ledger.borrow().len() + 10;
        self.world.await_until("further writes", async || Ok(self.ledger.borrow().len() >= enough)).await?;
        let mut lost = self.ledger.borrow().clone();
        let (files, address) = self.load().await?;
        let is_read = async || {
            let stored = async { connect_to(self.world, address, &files).await?.keys_below(PREFIX).await };
            Ok(timeout(REQUEST_TIMEOUT, stored)
                .await
                .is_ok_and(|stored| stored.map(|stored| lost.retain(|(key, _)| !stored.contains(key))).is_ok()))
        };
        self.world.await_until("a read of the ledger", is_read).await?;
        if lost.is_empty() { Ok(()) } else { Err(format!("acknowledged and lost: {lost:?}").into()) }
    }
}

/// A serializable read, which even a fenced cluster serves.
pub async fn read(world: &World, address: IpAddr, files: &Files) -> Outcome {
    let read = async {
        let session = connect_to(world, address, files).await?;
        KvClient::new(session.channel())
            .range(RangeRequest { key: PREFIX.into(), serializable: true, ..Default::default() })
            .await?;
        Ok(())
    };
    timeout(REQUEST_TIMEOUT, read).await?
}
