//! Tests that backups follow a corrected spec, an emptied bucket, the verification settings, and the deletion of their cluster.

use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, ResourceQuota, Secret};
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use nix::sys::signal::Signal;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest};
use quorate_e2e::scenario::{Lane, Outcome};
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use quorate_operator::crd::backup::BackupPhase;
use serde_json::{Value, json};

use crate::backups::{
    Bucket, NAME, NAMESPACE, SECRET, ask, await_healthy, await_phase, backup, backups, cleaned_up, create, is_shipped,
    set_secret, with_backups,
};

/// They share the bucket's port and the namespace, so they run one at a time.
pub fn scenarios(world: &World) -> Lane<'_> {
    vec![
        ("backups_follow_a_corrected_spec_and_an_emptied_bucket", cleaned_up(world, corrected(world)).boxed_local()),
        ("backups_are_verified_on_the_configured_storage", cleaned_up(world, verification(world)).boxed_local()),
        ("backups_log_in_where_certificates_are_not_required", cleaned_up(world, password(world)).boxed_local()),
        ("backups_get_the_last_writes_of_a_deleted_cluster", cleaned_up(world, deletion(world)).boxed_local()),
    ]
}

pub async fn edit(shop: &World, backup: Value) -> Outcome {
    shop.patch(NAME, json!({"spec": {"backup": backup}})).await
}

/// Waits until the message of any backup contains this text.
pub async fn await_message(shop: &World, text: &str) -> Outcome {
    shop.await_until(&format!("a backup that reports {text:?}"), async || {
        let all = backups(shop).list(&ListParams::default()).await?;
        Ok(all.iter().filter_map(|one| one.status.as_ref()).any(|status| status.message.contains(text)))
    })
    .await
}

async fn set_quota(shop: &World, hard: Value) -> Outcome {
    let quotas: Api<ResourceQuota> = Api::default_namespaced(shop.client.clone());
    let quota = json!({"metadata": {"name": "team"}, "spec": {"hard": hard}});
    quotas.create(&PostParams::default(), &serde_json::from_value(quota)?).await?;
    shop.await_until("an enforced quota", async || {
        Ok(quotas.get("team").await?.status.is_some_and(|status| status.used.is_some()))
    })
    .await
}

pub async fn add_to_secret(shop: &World, data: Value) -> Outcome {
    let secrets: Api<Secret> = Api::default_namespaced(shop.client.clone());
    secrets.patch("bucket", &PatchParams::default(), &Patch::Merge(json!({"stringData": data}))).await?;
    Ok(())
}

async fn corrected(world: &World) -> Outcome {
    let bucket = Bucket::start(world)?;
    let shop = world.in_namespace(NAMESPACE).await?;
    set_secret(&shop, SECRET).await?;
    add_to_secret(&shop, json!({"key": "0a".repeat(32)})).await?;
    shop.create(NAME, 1, json!({})).await?;
    shop.await_ready(NAME, 1).await?;
    set_quota(&shop, json!({"limits.cpu": "100"})).await?;
    let mut spec = with_backups(json!({}))["backup"].take();
    spec["destination"]["s3"]["prefix"] = json!("etcd/");
    spec["destination"]["encryptionKeySecret"] = json!("bukcet");
    edit(&shop, spec).await?;
    await_message(&shop, "must specify limits.cpu").await?;
    edit(&shop, json!({"destination": {"pods": {"resources": {"limits": {"cpu": 1.5}}}}})).await?;
    await_message(&shop, "secret \"bukcet\" not found").await?;
    edit(&shop, json!({"destination": {"encryptionKeySecret": "bucket"}})).await?;
    await_healthy(&shop, "True", "Verified").await?;
    shop.await_until("continuous backup", async || is_shipped(&shop).await).await?;

    let lost = shop.status(NAME).await?.last_backup;
    bucket.empty("etcd")?;
    await_healthy(&shop, "False", "Missing").await?;
    await_healthy(&shop, "True", "Verified").await?;
    let status = shop.status(NAME).await?;
    assert!(status.first_backup == status.last_backup && status.first_backup != lost, "{status:?}");
    Ok(())
}

async fn verification(world: &World) -> Outcome {
    let _bucket = Bucket::start(world)?;
    let shop = create(world, 1, SECRET, json!({})).await?;
    await_healthy(&shop, "True", "Verified").await?;
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(shop.client.clone());
    assert_eq!(claims.list(&ListParams::default()).await?.items.len(), 1, "the default takes no PVC");

    set_quota(&shop, json!({"requests.storage": "2Gi"})).await?;
    edit(&shop, json!({"verification": {"storageClassName": "quorate-local", "size": "9Gi"}})).await?;
    ask(&shop, "on-a-pvc").await?;
    await_message(&shop, "exceeded quota").await?;
    edit(&shop, json!({"verification": {"size": "600Mi"}})).await?;
    await_phase(&shop, "on-a-pvc", BackupPhase::Complete).await?;
    assert_eq!(claims.list(&ListParams::default()).await?.items.len(), 2);

    edit(&shop, json!({"verification": {"enabled": false}})).await?;
    // A fractional CPU has no type in the schema; the rule that the spec is immutable must still allow status updates.
    let mut destination = with_backups(json!({}))["backup"]["destination"].take();
    destination["pods"] = json!({"resources": {"requests": {"cpu": 0.1}}});
    let unverified = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateBackup",
        "metadata": {"name": "unverified", "namespace": NAMESPACE}, "spec": {"cluster": NAME, "destination": destination},
    });
    shop.cluster.apply(&unverified.to_string()).await?;
    await_healthy(&shop, "True", "NotVerified").await
}

async fn password(world: &World) -> Outcome {
    let _bucket = Bucket::start(world)?;
    let shop = create(world, 1, SECRET, json!({"tls": {"client": {"requireClientCertificates": false}}})).await?;
    await_healthy(&shop, "True", "Verified").await?;
    let session = shop.session(NAME, 0).await?;
    let mut auth = AuthClient::new(session.channel());
    auth.user_add(AuthUserAddRequest { name: "root".into(), password: "word".into(), ..Default::default() }).await?;
    auth.user_grant_role(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    ask(&shop, "as-root").await?;
    await_message(&shop, "set QUORATECTL_USER to NAME:PASSWORD in the Secret").await?;
    add_to_secret(&shop, json!({"login": "root:word"})).await?;
    let user = json!({"name": "QUORATECTL_USER", "valueFrom": {"secretKeyRef": {"name": "bucket", "key": "login"}}});
    edit(&shop, json!({"destination": {"pods": {"env": [user]}}})).await?;
    await_phase(&shop, "as-root", BackupPhase::Complete).await?;
    assert_eq!(backup(&shop, "as-root").await?.reason, "Verified");
    shop.await_until("continuous backup", async || is_shipped(&shop).await).await
}

async fn deletion(world: &World) -> Outcome {
    let bucket = Bucket::start(world)?;
    let shop = create(world, 3, SECRET, json!({"storage": {"retention": {"whenDeleted": "Delete"}}})).await?;
    shop.await_ready(NAME, 3).await?;
    await_healthy(&shop, "True", "Verified").await?;
    shop.await_until("continuous backup", async || is_shipped(&shop).await).await?;
    bucket.signal(Signal::SIGSTOP)?;
    let load = Load::start(shop.session(NAME, 0).await?);
    shop.await_until("writes that are not stored", async || Ok(load.successes() > 50)).await?;
    let requested = std::time::Instant::now();
    shop.clusters().delete(NAME, &DeleteParams::default()).await?;
    shop.await_condition(NAME, "Reconciling", "AwaitBackup").await?;
    assert_eq!(shop.ready_pods(NAME).await?.len(), 3);
    bucket.signal(Signal::SIGCONT)?;
    shop.await_no_trace(NAME).await?;
    shop.await_until("the deletion", async || Ok(shop.clusters().get_opt(NAME).await?.is_none())).await?;
    let (record, took) = (load.stop().await, requested.elapsed());
    shop.create(NAME, 1, json!({"spec": with_backups(json!({"bootstrap": {"backup": {}}}))})).await?;
    shop.await_ready(NAME, 1).await?;
    let mut session = shop.session(NAME, 0).await?;
    println!("       deleted in {took:.0?}; writes during the shutdown: {:?}", record.check_kept(&mut session).await);
    record.check_kept_until(&mut session, requested).await
}
