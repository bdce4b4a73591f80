//! Tests that an application keeps its access through every operation, and that a revoked user never gets it back.

pub mod application;
pub mod pair;

use std::time::Instant;

use futures::FutureExt;
use quorate_e2e::scenario::{Lane, Outcome};
use quorate_fixtures::world::World;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use crate::backups::{self, Bucket, NAME, SECRET, cleaned_up};
use crate::chaos::{SECONDS, setting};
use crate::team::users::declare;
use crate::{requests, team};
use application::Application;
use pair::{OTHER, Operation, Pair, permissions};

const OPERATIONS: [Operation; 5] = {
    use Operation::*;
    [Switch, PausedRotation, Failover, Restore, HibernateStandby]
};

pub fn scenarios(world: &World) -> Lane<'_> {
    vec![
        ("access_survives_each_operation_on_a_group", cleaned_up(world, each_operation(world)).boxed_local()),
        ("access_survives_a_restore_with_a_dead_node", cleaned_up(world, dead_node(world)).boxed_local()),
        ("access_survives_a_learner_without_space", small_learner(world).boxed_local()),
        ("access_survives_an_unwatched_namespace", unwatched(world).boxed_local()),
        ("access_chaos_denies_only_revoked_users", cleaned_up(world, chaos(world)).boxed_local()),
    ]
}

pub async fn described(shop: &World, outcome: Outcome) -> Outcome {
    if outcome.is_err() {
        println!("{}", shop.describe().await?);
    }
    outcome
}

async fn each_operation(world: &World) -> Outcome {
    let (_bucket, pair) = (Bucket::start(world)?, Pair::create(world, 1).await?);
    let work = Application::run(&pair.shop, async |application| {
        pair.plugin
            .expect(
                "promote spare -n shop --yes --allow-clients",
                false,
                "would revoke or change the users quorate.io/shop/app/",
            )
            .await?;
        pair.declare_group().await?;
        pair.plugin.expect("rejoin main -n shop --yes", false, "accepts writes").await?;
        for operation in OPERATIONS {
            println!("       {operation:?}");
            pair.perform(operation, application, async || Ok(())).await?;
        }
        // The user outlives the cluster that it names.
        pair.perform(Operation::Switch, application, async || Ok(())).await?;
        pair.shop.patch(NAME, json!({"spec": {"storage": {"retention": {"whenDeleted": "Retain"}}}})).await?;
        pair.shop.delete(NAME).await?;
        declare(&pair.shop, "shop/main", "late", permissions(), "Granted").await.map(drop)
    });
    described(&pair.shop, work.await).await
}

/// Seeded operations, each with the loss of a member's pod or of the operator. It has the settings of `crate::chaos`.
async fn chaos(world: &World) -> Outcome {
    let (seed, seconds) = (setting("QUORATE_CHAOS_SEED", rand::random())?, setting("QUORATE_CHAOS_SECONDS", SECONDS)?);
    println!("       QUORATE_CHAOS_SEED={seed}");
    let (_bucket, pair, mut rng) =
        (Bucket::start(world)?, Pair::create(world, 3).await?, ChaCha8Rng::seed_from_u64(seed));
    let work = Application::run(&pair.shop, async |application| {
        pair.declare_group().await?;
        let (start, mut operations) = (Instant::now(), OPERATIONS.repeat(2));
        operations.shuffle(&mut rng);
        for operation in operations.into_iter().cycle().take_while(|_| start.elapsed().as_secs() < seconds) {
            let victim = match [NAME, OTHER].get(rng.random_range(0..3)) {
                Some(name) => format!("--namespace=shop {name}-{}", rng.random_range(0..pair.replicas)),
                None => "--namespace=quorate-system --all".to_owned(),
            };
            println!("       {:4} s: {operation:?}, delete pod {victim}", start.elapsed().as_secs());
            let delete = ["delete", "pod", "--wait=false", "--ignore-not-found"].into_iter().chain(victim.split(' '));
            pair.perform(operation, application, async || Ok(world.cluster.kubectl(delete).map(drop)?)).await?;
        }
        Ok(())
    });
    described(&pair.shop, work.await).await
}

async fn dead_node(world: &World) -> Outcome {
    let (_bucket, shop) = (Bucket::start(world)?, backups::create(world, 3, SECRET, json!({"auth": {}})).await?);
    shop.await_ready(NAME, 3).await?;
    backups::await_healthy(&shop, "True", "Verified").await?;
    declare(&shop, "shop/main", "app", permissions(), "Granted").await?;
    let node = if world.operator_node().await? == quorate_e2e::kubernetes::node_name(3) { 2 } else { 3 };
    let work = Application::run(&shop, async |application| {
        world.cluster.kill_node(node)?;
        world.cluster.await_node(node, false).await?;
        let restore = json!({"clusterID": shop.status(NAME).await?.cluster_id, "backup": {}});
        requests::create(&shop, "restore", json!({"cluster": NAME, "restore": restore})).await?;
        shop.await_said(NAME, "Reconciling", &["the old members keep serving"]).await?;
        application.check().await
    });
    let outcome = described(&shop, work.await).await;
    world.cluster.restart_node(node)?;
    world.cluster.await_node(node, true).await?;
    outcome
}

/// The status has the learner's reason, and the expansion that it needs is not starved.
async fn small_learner(world: &World) -> Outcome {
    let (_bucket, shop) = (Bucket::start(world)?, backups::create(world, 1, SECRET, json!({"auth": {}})).await?);
    let work = async {
        backups::await_healthy(&shop, "True", "Verified").await?;
        // A restored log is short, so a learner needs a snapshot although it seems to lag little.
        let destination = json!(shop.clusters().get(NAME).await?.spec.backup)["destination"].take();
        team::create(
            &shop,
            OTHER,
            1,
            json!({"auth": {}, "storage": {"size": "72Mi"}, "bootstrap": {"backup": {"destination": destination}}}),
        )
        .await?;
        declare(&shop, "shop/spare", "app", permissions(), "Granted").await?;
        Application::run(&shop, async |_| {
            shop.scale(OTHER, 3).await?;
            shop.await_said(OTHER, "Ready", &["snapshot", "needs"]).await?;
            shop.patch(OTHER, json!({"spec": {"storage": {"size": "300Mi"}}})).await?;
            let has_size = async |field: &str, ordinal: u32| {
                let claim = shop.object("shop", &format!("pvc/data-{OTHER}-{ordinal}"))?;
                Ok(claim.pointer(field).is_some_and(|size| size == "300Mi"))
            };
            shop.await_until("the expansion", async || has_size("/spec/resources/requests/storage", 1).await).await?;
            // Some kernels expand only a volume that no pod uses.
            shop.patch(OTHER, json!({"spec": {"hibernated": true}})).await?;
            for ordinal in 0..2 {
                shop.await_until("a larger volume", async || has_size("/status/capacity/storage", ordinal).await)
                    .await?;
            }
            shop.patch(OTHER, json!({"spec": {"hibernated": false}})).await?;
            shop.await_ready(OTHER, 3).await
        })
        .await
    };
    cleaned_up(world, async { described(&shop, work.await).await }).await
}

async fn unwatched(world: &World) -> Outcome {
    let (tenant, mut allowed) = (world.in_namespace("tenant").await?, permissions());
    allowed["name"] = json!("tenant");
    team::create(world, "watched", 1, json!({"auth": {"allowedNamespaces": [allowed]}})).await?;
    declare(&tenant, "watched", "app", permissions(), "Granted").await?;
    let watch = |variable: &str| {
        world.cluster.kubectl(["set", "env", "--namespace=quorate-system", "deployment/quorate-operator", variable])
    };
    let outcome = Application::run(&tenant, async |_| {
        watch("WATCH_NAMESPACES=default")?;
        world.await_said("watched", "UsersReady", &["the users in tenant"]).await
    })
    .await;
    watch("WATCH_NAMESPACES-")?;
    world.cluster.kubectl(["delete", "namespace", "tenant", "--wait=false"])?;
    outcome.and(world.delete("watched").await)
}
