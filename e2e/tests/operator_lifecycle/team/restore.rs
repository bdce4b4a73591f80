//! Tests in-place restores: one that fails, one to an earlier state, and one back to the discarded state by operators that crash.

use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

use super::plugin::Plugin;
use super::users::{files, while_revoked};
use crate::backups::{self, Bucket, NAME, NAMESPACE, SECRET};
use crate::{crashing, requests};

pub(super) async fn in_place(world: &World) -> Outcome {
    backups::cleaned_up(world, restores(world)).await
}

/// The objects that a restore keeps.
fn identity(world: &World) -> Result<Vec<Value>, Error> {
    let uid = |object| Ok(world.object(NAMESPACE, object)?["metadata"]["uid"].take());
    ["service/main", "secret/main-client-ca", "secret/main-peer-ca"].into_iter().map(uid).collect()
}

async fn restores(world: &World) -> Outcome {
    let (bucket, plugin) = (Bucket::start(world)?, Plugin::install(world)?);
    // There is no node for a fourth member.
    let apart = json!([{"labelSelector": {"matchLabels": {"quorate.io/cluster": NAME}}, "topologyKey": "kubernetes.io/hostname"}]);
    let pods = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}}});
    let shop = backups::create(world, 3, SECRET, json!({"auth": {}, "pods": pods})).await?;
    shop.await_ready(NAME, 3).await?;
    let user = "apiVersion: quorate.io/v1alpha1\nkind: QuorateUser\nmetadata: {name: former, namespace: shop}";
    world.cluster.apply(&format!("{user}\nspec: {{cluster: main, root: true}}")).await?;
    shop.await_until("the user's Secret", async || Ok(!files(&shop, "former").await?.is_empty())).await?;
    let former = files(&shop, "former").await?;
    let early = Load::below("early/", shop.service_session(NAME).await?);
    backups::await_healthy(&shop, "True", "Verified").await?;
    let early = early.stop().await;
    plugin.expect("backup main -n shop --name=good", true, "in the destination").await?;
    world.cluster.kubectl(["delete", "--namespace=shop", "quorateuser/former"])?;
    let (late, kept, pods) =
        (Load::below("late/", shop.service_session(NAME).await?), identity(world)?, shop.pod_uids(NAME).await?);

    plugin.expect("restore main -n shop --backup=good", false, "Pass --yes").await?;
    plugin.expect("restore main -n shop --yes --backup=20200101T000000Z-r1", false, "keeps its old data").await?;
    assert_eq!((shop.pod_uids(NAME).await?, world.object(NAMESPACE, "pvc/data-main-3")?), (pods, Value::Null));

    let first = shop.status(NAME).await?.cluster_id;
    let late = late.stop().await;
    let old = shop.session(NAME, 0).await?;
    let last = KvClient::new(old.channel())
        .range(RangeRequest { key: "late".into(), ..Default::default() })
        .await?
        .into_inner()
        .header;
    // The restored cluster's first backup then waits for the destination, and its only member is replaced meanwhile.
    bucket.leave_heartbeats()?;
    let restore = async { plugin.expect("restore main -n shop --yes --backup=good", true, "Complete").await.map(drop) };
    while_revoked(&shop, "main-3", &former, "early/", restore).await?;
    let mut session = shop.session(NAME, 0).await?;
    early.check_kept(&mut session).await?;
    assert!(session.keys_below("late/").await?.is_empty());
    let nodes: std::collections::BTreeSet<_> =
        shop.status(NAME).await?.members.into_iter().map(|member| member.node).collect();
    assert_eq!((identity(world)?, nodes.len(), world.object(NAMESPACE, "pvc/data-main-3")?), (kept, 3, Value::Null));
    let again = json!({"cluster": NAME, "restore": {"clusterID": first, "backup": {}}});
    assert_eq!(requests::ended(&shop, "again", again).await?.reason, "AnotherCluster");
    backups::await_healthy(&shop, "True", "Verified").await?;
    shop.await_until("continuous backup of the restored cluster", async || backups::is_shipped(&shop).await).await?;

    let second = shop.status(NAME).await?.cluster_id;
    let undo = async {
        requests::create(&shop, "undo", json!({"cluster": NAME, "restore": {"clusterID": second, "backup": {"revision": last.map(|header| header.revision)}}})).await?;
        let is_back = async || Ok(shop.status(NAME).await?.cluster_id != second && shop.is_ready(NAME, 3).await?);
        crashing::until(&shop, 44, 35..=120, is_back).await
    };
    println!("       {} operators died", shop.without_operator(undo).await?);
    late.check_kept(&mut shop.session(NAME, 0).await?).await
}
