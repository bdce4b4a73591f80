//! Tests the replacement of volumes, and `bootstrap.backup.ifExists`.

use quorate_e2e::scenario::Outcome;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use quorate_operator::crd::backup::BackupPhase;
use serde_json::{Value, json};

use crate::backups::{self, Bucket, SECRET};

const NAME: &str = "moved";
const FAST: &str = "quorate-local-fast";

pub(super) async fn replaced(world: &World) -> Outcome {
    let local = world.object("default", "storageclass/quorate-local")?;
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": FAST},
        "provisioner": local["provisioner"], "volumeBindingMode": local["volumeBindingMode"],
    });
    world.cluster.apply(&class.to_string()).await?;
    super::create(world, NAME, 3, json!({"storage": {"size": "768Mi", "metadata": {"labels": {"tier": "old"}}}}))
        .await?;
    let claim = |ordinal: u32| world.object("default", &format!("pvc/data-{NAME}-{ordinal}"));
    let (load, pods) = (Load::below("moved/", world.service_session(NAME).await?), world.pod_uids(NAME).await?);

    world.patch(NAME, json!({"spec": {"storage": {"metadata": {"labels": {"tier": null, "team": "db"}}}}})).await?;
    world.await_ready(NAME, 3).await?;
    let labels = claim(2)?["metadata"]["labels"].take();
    assert_eq!((json!([labels["tier"], labels["team"]]), world.pod_uids(NAME).await?), (json!([null, "db"]), pods));

    let mut storage = json!({"storageClassName": "mistyped", "size": "512Mi"});
    let error =
        world.patch(NAME, json!({"spec": {"storage": storage}})).await.expect_err("it needs consent").to_string();
    assert!(error.contains("replaceVolumes"), "{error}");
    storage["replaceVolumes"] = json!(true);
    world.patch(NAME, json!({"spec": {"storage": storage}})).await?;
    let is_pending = async || {
        Ok((0..3)
            .filter_map(|ordinal| claim(ordinal).ok())
            .any(|claim| claim["spec"]["storageClassName"] == "mistyped"))
    };
    world.await_until("a PVC of the mistyped class", is_pending).await?;
    world.patch(NAME, json!({"spec": {"storage": {"storageClassName": FAST}}})).await?;
    world.await_ready(NAME, 3).await?;
    for claim in (0..3).map(claim) {
        let claim = claim?;
        let found = json!([
            claim["spec"]["storageClassName"],
            claim["status"]["capacity"]["storage"],
            claim["metadata"]["labels"]["team"]
        ]);
        assert_eq!(found, json!([FAST, "512Mi", "db"]));
    }
    let record = load.stop().await;
    println!("       the longest pause of writes was {} ms", record.longest_pause.as_millis());
    record.check_kept(&mut world.session(NAME, 0).await?).await?;
    world.delete(NAME).await
}

pub(super) async fn day_one(world: &World) -> Outcome {
    backups::cleaned_up(world, async {
        let (_bucket, name) = (Bucket::start(world)?, backups::NAME);
        let spec = json!({"bootstrap": {"backup": {"ifExists": true}}, "auth": {}});
        let shop = backups::create(world, 1, "a wrong secret", spec.clone()).await?;
        shop.await_condition(name, "Stalled", "RestoreFailed").await?;
        assert_eq!(
            world.object(backups::NAMESPACE, "statefulset/main")?,
            Value::Null,
            "the destination counted as empty"
        );
        backups::set_secret(&shop, SECRET).await?;
        world.cluster.kubectl(["delete", "job/main-restore", "--namespace", backups::NAMESPACE])?;
        shop.await_ready(name, 1).await?;
        shop.session(name, 0).await?.put("day", "one").await?;
        backups::ask(&shop, "before").await?;
        backups::await_phase(&shop, "before", BackupPhase::Complete).await?;
        world.cluster.kubectl([
            "wait",
            "quoratebackup/before",
            "--for=condition=Ready",
            "--namespace",
            backups::NAMESPACE,
        ])?;

        backups::lose_everything(world).await?;
        let shop = backups::create(world, 1, SECRET, spec).await?;
        shop.await_ready(name, 1).await?;
        assert_eq!(shop.session(name, 0).await?.get("day").await?.as_deref(), Some("one"));
        Ok(())
    })
    .await
}
