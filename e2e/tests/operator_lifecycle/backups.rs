//! Tests backups in a bucket of a real S3 server: one that is denied, one while the bucket hangs, and one by operators
//! that crash at any request. Then the whole namespace is deleted, and the cluster is restored from the bucket alone,
//! including the writes after the last backup. Neither a new cluster nor a second cluster restored from the bucket may
//! take over its destination. The restored cluster is hibernated after one more backup.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use nix::sys::signal::Signal;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::bucket::{ACCESS, BUCKET};
pub use quorate_fixtures::bucket::{Bucket, SECRET};
use quorate_fixtures::load::Load;
use quorate_fixtures::world::{Session, World};
use quorate_operator::crd::backup::{BackupPhase, QuorateBackup, QuorateBackupStatus};
use serde_json::{Value, json};

use crate::ELECTION_MIN;
use crate::crashing;

pub const NAMESPACE: &str = "shop";
pub const NAME: &str = "main";
/// Another cluster in the same namespace.
const SECOND: &str = "second";
/// The first backup of a schedule starts immediately, and the next one of this schedule comes long after the test.
const FIRST_ONLY: &str = "0 0 1 1 *";
/// Puts that show that writes do not wait for the bucket.
const PUTS_MEANWHILE: u32 = 200;
/// The number of requests in the life of an operator. It reads the whole cluster before it looks after its backups.
const REQUESTS: RangeInclusive<u64> = 35..=85;
/// The RPO: the window of writes that may be lost with all disks.
const LOST_MAX: Duration = Duration::from_secs(10);

pub async fn lost(world: &World) -> Outcome {
    cleaned_up(world, comes_back(world)).await
}

/// Runs a scenario, and then deletes its namespace.
pub async fn cleaned_up(world: &World, scenario: impl Future<Output = Outcome>) -> Outcome {
    let back = scenario.await;
    // This is also done after a failure: the members have names like those of `main`, by which the next scenarios find the processes of these.
    let gone = lose_everything(world).await;
    back.and(gone)
}

async fn comes_back(world: &World) -> Outcome {
    let bucket = Bucket::start(world)?;
    let shop = create(world, 1, "a wrong secret", json!({})).await?;
    await_healthy(&shop, "False", "PlaceRefuses").await?;
    set_secret(&shop, SECRET).await?;
    ask(&shop, "good").await?;
    await_phase(&shop, "good", BackupPhase::Complete).await?;
    await_healthy(&shop, "True", "Verified").await?;

    let load = Load::below("kept/", shop.session(NAME, 0).await?);
    bucket.signal(Signal::SIGSTOP)?;
    ask(&shop, "slow").await?;
    await_phase(&shop, "slow", BackupPhase::Running).await?;
    let before = load.successes();
    shop.await_until("puts while the bucket hangs", async || Ok(load.successes() >= before + PUTS_MEANWHILE)).await?;
    bucket.signal(Signal::SIGCONT)?;
    let record = load.stop().await;
    record.check_against(&[], ELECTION_MIN)?;
    await_phase(&shop, "slow", BackupPhase::Complete).await?;

    let last = shop.without_operator(made_by_dying_operators(&shop)).await?;
    let late = Load::below("late/", shop.session(NAME, 0).await?);
    let began = Instant::now();
    shop.await_until("puts that are older than what may be lost", async || {
        Ok(began.elapsed() > 2 * LOST_MAX && late.successes() >= PUTS_MEANWHILE && is_shipped(&shop).await?)
    })
    .await?;
    // From here on nothing reaches the bucket, even from processes that still run.
    bucket.signal(Signal::SIGSTOP)?;
    let lost_at = Instant::now();
    let late = late.stop().await;
    lose_everything(world).await?;
    bucket.signal(Signal::SIGCONT)?;

    let shop = create(world, 1, SECRET, json!({})).await?;
    await_healthy(&shop, "False", "PlaceTaken").await?;
    lose_everything(world).await?;
    let shop = create(world, 3, SECRET, json!({"bootstrap": {"backup": {}}})).await?;
    shop.await_ready(NAME, 3).await?;
    let mut session = shop.session(NAME, 0).await?;
    record.check_kept(&mut session).await?;
    late.check_kept_until(&mut session, lost_at - LOST_MAX).await?;
    check_revisions(&session, last.revision.ok_or("a backup without a revision")?).await?;
    // From now on its writes are in its own backups.
    await_healthy(&shop, "True", "Verified").await?;
    restored_beside_it(&shop).await?;
    hibernated(&shop).await
}

/// Whether changes are sent to the bucket, and not more are missing there than the last ones.
pub async fn is_shipped(shop: &World) -> Result<bool, Error> {
    let behind = shop.status(NAME).await?.continuous_backup;
    Ok(behind.is_some_and(|behind| behind.behind_seconds == 0 && behind.behind_revisions == Some(0)))
}

/// A second cluster that is restored from the same backups, and has the same destination, is rejected there while this
/// one is running.
async fn restored_beside_it(shop: &World) -> Outcome {
    let load = Load::below("beside/", shop.session(NAME, 0).await?);
    shop.await_until("changes in the bucket", async || Ok(load.successes() > 0 && is_shipped(shop).await?)).await?;
    shop.create(SECOND, 1, json!({"spec": with_backups(json!({"bootstrap": {"backup": {}}}))})).await?;
    shop.await_ready(SECOND, 1).await?;
    await_health(shop, SECOND, "False", "PlaceTaken").await?;
    load.stop().await;
    ask(shop, "still-there").await?;
    await_phase(shop, "still-there", BackupPhase::Complete).await
}

/// All members serve until there is a backup of their data.
async fn hibernated(shop: &World) -> Outcome {
    shop.patch(NAME, json!({"spec": {"hibernated": true, "backup": {"beforeHibernation": true}}})).await?;
    shop.await_until("no pod", async || Ok(shop.pod_uids(NAME).await?.is_empty())).await?;
    let made = backups(shop).list(&ListParams::default()).await?.items;
    let is_first = |one: &&QuorateBackup| one.spec.schedule.as_deref() == Some("spec.backup.beforeHibernation");
    let status = made.iter().find(is_first).and_then(|one| one.status.as_ref()).ok_or("no backup came first")?;
    assert_eq!(status.phase, BackupPhase::Complete, "{status:?}");
    Ok(())
}

/// Creates the namespace with nothing but a Secret and the cluster, whose spec has these additional fields.
pub async fn create(world: &World, replicas: u32, secret: &str, spec: Value) -> Result<World, Error> {
    let shop = world.in_namespace(NAMESPACE).await?;
    set_secret(&shop, secret).await?;
    shop.create(NAME, replicas, json!({"spec": with_backups(spec)})).await?;
    Ok(shop)
}

/// A spec with backups in the bucket.
pub fn with_backups(mut spec: Value) -> Value {
    let destination = json!({"s3": {"bucket": BUCKET, "endpoint": Bucket::endpoint()}, "credentialsSecret": "bucket"});
    spec["backup"] = json!({"destination": destination, "schedule": FIRST_ONLY, "retention": {"keepLast": 5}});
    spec
}

pub async fn set_secret(shop: &World, secret: &str) -> Outcome {
    let secrets: Api<Secret> = Api::default_namespaced(shop.client.clone());
    let document = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bucket"},
        "stringData": {"AWS_ACCESS_KEY_ID": ACCESS, "AWS_SECRET_ACCESS_KEY": secret},
    });
    secrets.patch("bucket", &PatchParams::apply("test").force(), &Patch::Apply(document)).await?;
    Ok(())
}

/// Deletes the namespace with all volumes, and waits until nothing is left of it.
pub async fn lose_everything(world: &World) -> Outcome {
    let namespaces: Api<Namespace> = Api::all(world.client.clone());
    namespaces.delete(NAMESPACE, &DeleteParams::default()).await?;
    world.await_until("the end of the namespace", async || Ok(namespaces.get_opt(NAMESPACE).await?.is_none())).await
}

/// A backup that no operator lives long enough to see through.
async fn made_by_dying_operators(shop: &World) -> Result<QuorateBackupStatus, Error> {
    ask(shop, "last").await?;
    let is_made = async || Ok(backup(shop, "last").await?.phase == BackupPhase::Complete);
    let deaths = crashing::until(shop, 21, REQUESTS, is_made).await?;
    println!("       {deaths} operators died");
    let made = backups(shop).list(&ListParams::default()).await?.items;
    assert!(made.iter().any(|one| one.spec.schedule.as_deref() == Some("spec.backup")), "one by the schedule");
    backup(shop, "last").await
}

/// Revisions continue above the old ones, and no client can read or watch from an old one.
async fn check_revisions(session: &Session, before: i64) -> Outcome {
    let range = |revision| RangeRequest { key: "kept/1".into(), revision, ..RangeRequest::default() };
    let mut client = KvClient::new(session.channel());
    let header = client.range(range(0)).await?.into_inner().header;
    let now = header.map(|header| header.revision).unwrap_or_default();
    assert!(now > before, "revision {now} after {before}");
    let error = client.range(range(before)).await.expect_err("it is an old revision");
    assert!(error.message().contains("required revision has been compacted"), "{error}");
    Ok(())
}

pub async fn ask(shop: &World, name: &str) -> Outcome {
    let backup = QuorateBackup::new(name, serde_json::from_value(json!({"cluster": NAME}))?);
    backups(shop).create(&PostParams::default(), &backup).await?;
    Ok(())
}

pub async fn await_phase(shop: &World, name: &str, phase: BackupPhase) -> Outcome {
    shop.await_until(&format!("backup {name} {}", phase.as_str()), async || {
        let status = backup(shop, name).await?;
        match status.phase {
            BackupPhase::Failed if phase != BackupPhase::Failed => Err(status.message.into()),
            now => Ok(now == phase),
        }
    })
    .await
}

pub async fn await_healthy(shop: &World, status: &str, reason: &str) -> Outcome {
    await_health(shop, NAME, status, reason).await
}

async fn await_health(shop: &World, name: &str, status: &str, reason: &str) -> Outcome {
    shop.await_until(&format!("BackupHealthy {status} of {name} with reason {reason}"), async || {
        let condition = shop.condition(name, "BackupHealthy").await?;
        Ok(condition.is_some_and(|one| (one.status.as_str(), one.reason.as_str()) == (status, reason)))
    })
    .await
}

pub fn backups(shop: &World) -> Api<QuorateBackup> {
    Api::default_namespaced(shop.client.clone())
}

pub async fn backup(shop: &World, name: &str) -> Result<QuorateBackupStatus, Error> {
    Ok(backups(shop).get(name).await?.status.unwrap_or_default())
}
