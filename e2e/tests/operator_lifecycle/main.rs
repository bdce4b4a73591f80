//! Tests the whole life of a `QuorateCluster` on a real Kubernetes with three nodes and real members: changes that the
//! API server rejects, bootstrap, scaling up and down under load, repairs, a lost node, a lost volume, changes to
//! running members, expiring certificates, an operator that dies at any request, that has a rival or is missing,
//! retained volumes, deletion, and backups.
//!
//! The scenarios depend on each other: the cluster `main` exists during most of them. Those that have dedicated
//! clusters run concurrently, because they mostly wait for pods.

mod access;
mod alerts;
mod backup_changes;
mod backups;
mod certificates;
mod chaos;
mod crashing;
mod disruptions;
mod false_alerts;
mod first_volume;
mod five;
mod hibernation;
mod leaders;
mod lease;
mod maintenance;
mod nodes;
mod operations;
mod operator_crashes;
mod platform;
mod pods;
mod recovery;
mod released;
mod requests;
mod schema;
mod self_repair;
mod serving;
mod spellings;
mod standby;
mod team;
mod trial;
mod tuning;
mod uninstalled;
mod update;
mod upgrade;

use std::process::ExitCode;
use std::time::Duration;

use futures::FutureExt;
use http::Request;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, ResourceQuota, Service};
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, ResourceExt};
use nix::sys::signal::Signal;
use quorate_e2e::scenario::{Lane, Outcome, Runner};
use quorate_fixtures::Error;
use quorate_fixtures::load::{Change, Load};
use quorate_fixtures::world::{Session, World};
use serde_json::json;

/// The default election timeout of the profile LowLatency.
const ELECTION_MIN: Duration = Duration::from_millis(1_000);
/// Twice as long: a random timeout can be up to this.
const ELECTION: Duration = Duration::from_millis(2_000);

/// The parts that `make test` runs separately, each on a dedicated Kubernetes (.config/nextest.toml).
const TIMING: &str = "timing";
const CHANGES: &str = "changes";

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime needs only threads");
    // When a test re-executes this binary, it acts as an operator that dies at a request.
    match crashing::budget() {
        Some(requests) => runtime.block_on(crashing::operate(requests)),
        None => runtime.block_on(scenarios()),
    }
}

async fn scenarios() -> ExitCode {
    let mut runner = Runner::with_parts(&[TIMING, CHANGES]);
    let (part, mut slot) = (runner.part(), None);
    runner.always("the_operator_starts_with_its_own_rights", start(part, &mut slot).boxed_local()).await;
    let Some(world) = slot else { return runner.finish() };
    if part == Some(CHANGES) {
        runner.always("three_members_are_bootstrapped", bootstrap_three(&world).boxed_local()).await;
    } else {
        timing(&mut runner, &world).await;
    }
    if part != Some(TIMING) {
        changes(&mut runner, &world).await;
    }
    runner.always("the_cluster_stops", world.stop().boxed_local()).await;
    runner.finish()
}

/// Creates `main` with three members. Timing-sensitive scenarios belong here, because no other servers run concurrently.
async fn timing(runner: &mut Runner, world: &World) {
    runner
        .run("the_api_server_refuses_what_is_not_allowed_and_says_what_is", schema::rejections(world).boxed_local())
        .await;
    runner.run("what_keeps_a_child_from_being_made_is_said_in_the_status", rejected(world).boxed_local()).await;
    runner.run("one_member_is_founded_and_serves", bootstrap(world).boxed_local()).await;
    runner.run("one_member_grows_to_three_under_load", growing(world).boxed_local()).await;
    runner.run("members_are_spread_over_the_nodes", nodes::spread(world).boxed_local()).await;
    let mut ends = None;
    runner.run("leaves_near_their_end_are_renewed", certificates::renewed(world, &mut ends).boxed_local()).await;
    runner.run("timers_change_while_members_run", tuning::timers(world).boxed_local()).await;
    runner.run("a_node_without_power_is_waited_for", nodes::killed_node(world).boxed_local()).await;
    runner.run("a_node_without_network_is_waited_for", nodes::partitioned_node(world).boxed_local()).await;
    // The old certificates take minutes to expire.
    runner.side_by_side(with_other_clusters(world)).await;
    runner.run("new_connections_work_after_the_old_leaves", certificates::outlived(world, ends).boxed_local()).await;
}

/// Needs `main` with three members, and deletes it. Other tests run concurrently.
async fn changes(runner: &mut Runner, world: &World) {
    runner.run("limits_change_while_members_run", tuning::limits(world).boxed_local()).await;
    runner
        .run("members_are_defragmented_in_a_window_the_leader_last", maintenance::defragmentation(world).boxed_local())
        .await;
    runner
        .run("one_member_at_a_time_is_updated_and_one_that_cannot_run_stops_that", update::memory(world).boxed_local())
        .await;
    runner.run("one_member_is_updated_first_and_the_rest_when_told", update::canary(world).boxed_local()).await;
    runner.run("a_paused_update_touches_nobody", update::paused(world).boxed_local()).await;
    runner.run("leadership_goes_where_a_person_asks", requests::leader_moved(world).boxed_local()).await;
    runner
        .run("a_restart_that_would_cost_the_quorum_is_refused", requests::rejected_for_the_quorum(world).boxed_local())
        .await;
    runner.run("a_person_has_a_member_restarted", requests::restarted(world).boxed_local()).await;
    runner.run("a_person_has_a_member_replaced_and_not_its_successor", requests::replaced(world).boxed_local()).await;
    runner.run("a_fenced_member_serves_nobody_until_that_is_over", requests::fenced(world).boxed_local()).await;
    runner.run("what_was_asked_for_once_is_done_and_then_goes", requests::tidied(world).boxed_local()).await;
    runner.run("a_deleted_leader_comes_back_on_its_disk", deleted_pod(world).boxed_local()).await;
    runner.run("a_killed_process_is_restarted_by_the_kubelet", killed_process(world).boxed_local()).await;
    runner.run("a_member_repairs_a_flipped_bit_on_its_pvc", self_repair::flipped_bit(world).boxed_local()).await;
    // These take minutes: a second server is built, Kubernetes has to declare a node lost, whole clusters are deleted
    // and recreated, and each backup is restored.
    if quorate_testkit::is_long_run() {
        runner
            .run(
                "a_member_is_replaced_after_too_many_repairs_on_its_pvc",
                self_repair::failing_volume(world).boxed_local(),
            )
            .await;
        runner
            .run(
                "members_go_to_the_next_version_and_back_until_its_features_are_used",
                upgrade::there_and_back(world).boxed_local(),
            )
            .await;
        runner.run("a_member_is_replaced_after_its_node_was_deleted", nodes::deleted_node(world).boxed_local()).await;
        runner
            .run("a_hibernated_cluster_comes_back_with_every_write", hibernation::under_load(world).boxed_local())
            .await;
        runner
            .run("a_cluster_goes_on_after_a_majority_is_lost_for_ever", recovery::lost_majority(world).boxed_local())
            .await;
        runner.run("rebound_volumes_bring_back_a_majority", recovery::rebound_volumes(world).boxed_local()).await;
        runner.run("the_leader_moves_to_the_preferred_zone", tuning::leader_zones(world).boxed_local()).await;
        runner.run("a_standby_is_promoted_under_load", standby::promoted(world).boxed_local()).await;
        runner.run("a_cluster_restored_from_copies_is_adopted", recovery::restored_copies(world).boxed_local()).await;
        runner
            .run("a_namespace_that_lost_everything_comes_back_from_a_bucket", backups::lost(world).boxed_local())
            .await;
        runner.side_by_side(vec![backup_changes::scenarios(world)]).await;
        runner.side_by_side(team::scenarios(world)).await;
        runner.side_by_side(vec![access::scenarios(world)]).await;
        runner.run("admission_may_adjust_pods_and_inject_sidecars", platform::managed(world).boxed_local()).await;
        runner.run("nine_members_run_from_a_spec_in_common_spellings", spellings::nine(world).boxed_local()).await;
        runner.run("each_alert_of_the_operator_fires_and_ends", alerts::of_the_operator(world).boxed_local()).await;
    }
    runner.run("a_lost_volume_is_replaced_under_a_new_id", lost_volume(world).boxed_local()).await;
    runner.run("a_pod_with_a_members_labels_serves_no_clients", serving::stranger(world).boxed_local()).await;
    runner.run("a_copied_disk_serves_no_clients_until_it_is_replaced", serving::copied_disk(world).boxed_local()).await;
    runner
        .run(
            "members_serve_and_come_back_while_the_operator_is_uninstalled",
            uninstalled::while_it_is(world).boxed_local(),
        )
        .await;
    let is_whole_suite = runner.part().is_none();
    runner.side_by_side(without_the_installed_operator(world, is_whole_suite)).await;
    runner.run("a_retained_disk_of_a_removed_member_is_set_aside", set_aside(world).boxed_local()).await;
    runner.run("members_on_retained_disks_wait_for_adoption", adoption(world).boxed_local()).await;
    runner.run("three_shrink_to_one_under_load", shrinking(world).boxed_local()).await;
    runner.run("the_only_member_is_not_replaced_when_that_is_asked_for", requests::rejected(world).boxed_local()).await;
    runner.run("deletion_leaves_nothing_when_that_is_asked_for", deletion(world).boxed_local()).await;
    if quorate_testkit::is_long_run() {
        runner
            .run("a_released_cluster_is_upgraded_and_rolled_back", released::there_and_back(world).boxed_local())
            .await;
        runner.side_by_side(vec![disruptions::scenarios(world)]).await;
        runner.run("no_alert_fires_for_updates_or_an_idle_cluster", false_alerts::none(world).boxed_local()).await;
        runner.run("chaos_loses_no_write_and_no_quorum", chaos::run(world).boxed_local()).await;
    }
}

/// These start dedicated operators, each for one namespace. The first lane starts with three members of `main`, has one
/// in between, and ends with three. The second lane starts hundreds of operators, so `make test` omits it.
fn without_the_installed_operator(world: &World, is_whole_suite: bool) -> Vec<Lane<'_>> {
    let mut lanes = vec![vec![
        ("of_two_operators_only_the_one_with_the_lease_acts", lease::rivals(world).boxed_local()),
        ("an_operator_that_dies_at_any_request_goes_on_where_it_was", dying_operator(world).boxed_local()),
    ]];
    if is_whole_suite {
        let whole_life = operator_crashes::whole_life(world).boxed_local();
        lanes.push(vec![("an_operator_that_dies_at_any_request_founds_adopts_heals_and_deletes", whole_life)]);
    }
    lanes
}

/// These leave the operator and `main` as they are. In the first lane two nodes take no new pods until five
/// members are bootstrapped.
fn with_other_clusters(world: &World) -> Vec<Lane<'_>> {
    vec![
        vec![
            ("five_members_on_one_node_come_back_there_and_one_moves", five::on_one_node(world).boxed_local()),
            ("five_members_serve_without_two", five::two_of_five(world).boxed_local()),
        ],
        vec![
            ("a_reached_quota_is_answered_and_the_alarm_goes", maintenance::reached_quota(world).boxed_local()),
            ("a_cluster_without_tls_needs_consent_and_then_serves", without_tls(world).boxed_local()),
        ],
        vec![
            ("volumes_grow_while_nobody_uses_them_and_never_shrink", tuning::volumes(world).boxed_local()),
            ("what_is_said_of_pods_and_their_clients_holds", pods::passed_on(world).boxed_local()),
            ("a_first_volume_that_cannot_be_had_is_asked_for_anew", first_volume::corrected(world).boxed_local()),
        ],
    ]
}

async fn start(part: Option<&str>, slot: &mut Option<World>) -> Outcome {
    let world = if part == Some(TIMING) { World::start_in("operator-timing").await } else { World::start().await };
    *slot = Some(world?);
    Ok(())
}

/// Tests three rejections. An unrelated Service has the name of an owned object. The schema of our resource accepts a
/// toleration that Kubernetes does not know and rejects in the pod template. And no node has the requested memory. All
/// this happens with the CRD of another release, and next to an object that the operator cannot read.
async fn rejected(world: &World) -> Outcome {
    schema::of_another_release(world).await?;
    let services: Api<Service> = Api::default_namespaced(world.client.clone());
    let foreign = json!({"metadata": {"name": "odd"}, "spec": {"selector": {"app": "odd"}, "ports": [{"port": 80}]}});
    let foreign = services.create(&PostParams::default(), &serde_json::from_value(foreign)?).await?;
    let toleration = json!({"key": "dedicated", "operator": "Sometimes"});
    let storage = json!({"retention": {"whenDeleted": "Delete"}});
    let pods = json!({"tolerations": [toleration], "resources": {"requests": {"memory": "9000Gi"}}});
    world.create("odd", 1, json!({"spec": {"pods": pods, "storage": storage}})).await?;
    world.await_condition("odd", "Stalled", "NameConflict").await?;
    let message = world.condition("odd", "Stalled").await?.map(|condition| condition.message).unwrap_or_default();
    assert!(message.starts_with("Service odd exists and is not controlled by this QuorateCluster"), "{message}");
    assert_eq!(services.get("odd").await?, foreign, "it is left as it was");
    services.delete("odd", &DeleteParams::default()).await?;
    world.await_condition("odd", "Stalled", "Refused").await?;
    let message = world.condition("odd", "Stalled").await?.map(|condition| condition.message).unwrap_or_default();
    assert!(
        message.starts_with("Apply: StatefulSet.apps \"odd\" is invalid: spec.template.spec.tolerations[0].operator"),
        "{message}"
    );
    assert!(message.contains("Sometimes"), "{message}");
    rejection_persists(world).await?;
    let quotas: Api<ResourceQuota> = Api::default_namespaced(world.client.clone());
    let none = json!({"metadata": {"name": "none"}, "spec": {"hard": {"persistentvolumeclaims": "0"}}});
    quotas.create(&PostParams::default(), &serde_json::from_value(none)?).await?;
    world.patch("odd", json!({"spec": {"pods": {"tolerations": []}}})).await?;
    world.await_said("odd", "Ready", &["the PVC data-odd-0 was rejected", "exceeded quota: none"]).await?;
    quotas.delete("none", &DeleteParams::default()).await?;
    world.await_said("odd", "Ready", &["odd-0", "not scheduled", "Insufficient memory"]).await?;
    world.await_condition("odd", "Stalled", "DefinitionOutdated").await?;
    schema::of_this_release(world).await?;
    world.patch("odd", json!({"spec": {"pods": {"resources": {"requests": {"memory": null}}}}})).await?;
    world.await_ready("odd", 1).await?;
    assert_ne!(services.get("odd").await?.uid(), foreign.uid(), "the operator made one of its own");
    world.delete("odd").await
}

/// The operator retries every few seconds. While the reason for the rejection is the same, it writes nothing.
async fn rejection_persists(world: &World) -> Outcome {
    let (before, tries) = (world.clusters().get("odd").await?, statefulsets_rejected(world).await?);
    world.await_until("one more try", async || Ok(statefulsets_rejected(world).await? > tries)).await?;
    assert_eq!(world.clusters().get("odd").await?, before, "the object after one more try");
    Ok(())
}

/// The number of StatefulSets that the API server has rejected as invalid since it started.
async fn statefulsets_rejected(world: &World) -> Result<u64, Error> {
    let metrics = world.client.request_text(Request::get("/metrics").body(Vec::new())?).await?;
    let rejections = metrics.lines().filter(|line| {
        line.starts_with("apiserver_request_total{")
            && line.contains("code=\"422\"")
            && line.contains("resource=\"statefulsets\"")
    });
    rejections.map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?)).sum()
}

async fn bootstrap(world: &World) -> Outcome {
    world.create("main", 1, json!({})).await?;
    world.await_ready("main", 1).await?;
    let mut session = world.session("main", 0).await?;
    session.put("first", "1").await?;
    assert_eq!(session.get("first").await?.as_deref(), Some("1"));
    let rejected = async { world.anonymous_session("main", 0).await?.get("first").await }.await;
    assert!(rejected.is_err(), "it asks its clients for certificates");
    // Fields that cannot be changed.
    for (patch, expected) in [
        (json!({"spec": {"storage": {"size": "256Mi"}}}), "cannot be less than status.storage.minCapacity"),
        (json!({"spec": {"tls": {"peer": {"mode": "Disabled"}}}}), "tls.peer cannot be changed"),
    ] {
        let error = world.patch("main", patch).await.expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    Ok(())
}

async fn bootstrap_three(world: &World) -> Outcome {
    world.create("main", 3, json!({})).await?;
    world.await_ready("main", 3).await?;
    world.session("main", 0).await?.put("first", "1").await?;
    Ok(())
}

async fn growing(world: &World) -> Outcome {
    let loads = [world.session("main", 0).await?, world.service_session("main").await?].map(Load::start);
    let grown = async {
        world.scale("main", 3).await?;
        world.await_ready("main", 3).await
    };
    let recorded = leaders::while_recorded(world, "main", grown);
    let ((grown, changes), operations) = operations::while_recorded(world, "main", recorded).await?;
    grown?;
    check_all(loads, &changes).await?;
    // The operations run one at a time. Each is shown with the id that was stored before anything was done for it.
    let mut ids: Vec<String> = operations.iter().filter_map(|one| one.id.clone()).collect();
    ids.dedup();
    assert_eq!(ids.len(), 2, "{operations:?}");
    assert!(ids.is_sorted() && ids.iter().all(|id| id.len() == 26), "{ids:?}");
    for operation in &operations {
        assert!(operation.id.is_some() && operation.started_at < operation.deadline, "{operation:?}");
        assert_eq!((operation.kind.as_str(), operation.attempt), ("ScaleOut", 1));
    }
    for ordinal in 0..3 {
        assert_eq!(world.session("main", ordinal).await?.get("first").await?.as_deref(), Some("1"), "member {ordinal}");
    }
    Ok(())
}

async fn check_all(loads: impl IntoIterator<Item = Load>, changes: &[Change]) -> Outcome {
    println!("       {} changes of the leader were seen", changes.len());
    for load in loads {
        load.stop().await.check_against(changes, ELECTION_MIN)?;
    }
    Ok(())
}

/// Leadership moves to another member, so that shrinking the cluster later must move it again.
async fn deleted_pod(world: &World) -> Outcome {
    let (leader, before) = (world.leader("main").await?, world.member_ids("main").await?);
    world.renew_pod("main", &leader, 3).await?;
    assert_eq!(world.member_ids("main").await?, before, "a deleted pod changes no member");
    // This waits until there is a leader.
    world.leader("main").await?;
    world.await_until("a leader in the status", async || Ok(world.status("main").await?.leader.is_some())).await
}

async fn killed_process(world: &World) -> Outcome {
    let before = world.member_ids("main").await?;
    let restarts = world.restarts("main-2").await?;
    world.signal_server("main-2", Signal::SIGKILL)?;
    world.await_until("a restarted container", async || Ok(world.restarts("main-2").await? > restarts)).await?;
    // The cluster's status may still be that from before.
    world.await_until("three ready pods", async || Ok(world.ready_pods("main").await?.len() == 3)).await?;
    world.await_ready("main", 3).await?;
    assert_eq!(world.member_ids("main").await?, before);
    Ok(())
}

async fn lost_volume(world: &World) -> Outcome {
    let mut session = world.session("main", 0).await?;
    session.put("before the loss", "kept").await?;
    let before = world.member_ids("main").await?;
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let lost = claims.get("data-main-1").await?.uid();
    claims.delete("data-main-1", &DeleteParams::default()).await?;
    world.pods().delete("main-1", &DeleteParams::default()).await?;
    world
        .await_until("another member id for main-1", async || {
            Ok(world.member_ids("main").await?.get(1).is_some_and(|id| id.is_some() && *id != before[1]))
        })
        .await?;
    world.await_ready("main", 3).await?;
    let after = world.member_ids("main").await?;
    assert_eq!((&after[0], &after[2]), (&before[0], &before[2]), "the others stay");
    assert_ne!(after[1], before[1], "an empty disk is never admitted under the old id");
    assert_ne!(claims.get("data-main-1").await?.uid(), lost);
    assert_eq!(world.session("main", 1).await?.get("before the loss").await?.as_deref(), Some("kept"));
    Ok(())
}

async fn shrinking(world: &World) -> Outcome {
    // If the leader must be removed, the operator first hands leadership over.
    world.lead("main", "main-2").await?;
    let mut sessions = vec![world.session("main", 0).await?];
    for member in world.member_ids("main").await?.into_iter().skip(1) {
        sessions.push(session_of_service_at(world, &member.ok_or("a member has no id")?).await?);
    }
    let loads: Vec<Load> = sessions.into_iter().map(Load::start).collect();
    let shrunk = async {
        // On a busy machine there can have been an election since.
        let leader = world.leader("main").await?;
        world.scale("main", 1).await?;
        world.await_ready("main", 1).await?;
        Ok::<_, Error>(leader)
    };
    let (shrunk, changes) = leaders::while_recorded(world, "main", shrunk).await;
    assert!(shrunk? == "main-0" || !changes.is_empty(), "leadership moved");
    check_all(loads, &changes).await?;
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    world
        .await_until("the volumes of the removed members gone", async || {
            Ok(claims.list(&ListParams::default().labels("quorate.io/cluster=main")).await?.items.len() == 1)
        })
        .await?;
    assert_eq!(world.session("main", 0).await?.get("first").await?.as_deref(), Some("1"));
    Ok(())
}

/// A client that the Service has connected to this member.
async fn session_of_service_at(world: &World, member_id: &str) -> Result<Session, Error> {
    let (wanted, mut found) = (u64::from_str_radix(member_id, 16)?, None);
    world
        .await_until(&format!("the Service leading to {member_id}"), async || {
            let session = world.service_session("main").await?;
            let is_wanted = session.served_by().await.is_ok_and(|served_by| served_by == wanted);
            found = is_wanted.then_some(session);
            Ok(is_wanted)
        })
        .await?;
    found.ok_or_else(|| "it led there".into())
}

async fn dying_operator(world: &World) -> Outcome {
    let dying = async {
        let mut deaths = 0;
        for (seed, replicas) in [(1, 3), (2, 1), (3, 3)] {
            world.scale("main", replicas).await?;
            deaths += crashing::until_ready(world, "main", replicas, seed).await?;
        }
        Ok::<_, Error>(deaths)
    };
    let deaths = world.without_operator(dying).await?;
    println!("       {deaths} deaths");
    assert!(deaths >= 20, "only {deaths} deaths prove little");
    assert_eq!(world.session("main", 2).await?.get("first").await?.as_deref(), Some("1"));
    world.await_ready("main", 3).await
}

async fn set_aside(world: &World) -> Outcome {
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let uid = claims.get("data-main-2").await?.uid();
    let before = world.member_ids("main").await?;
    world.patch("main", json!({"spec": {"storage": {"retention": {"whenScaled": "Retain"}}}})).await?;
    for replicas in [1, 3] {
        world.scale("main", replicas).await?;
        world.await_ready("main", replicas).await?;
    }
    assert_eq!(claims.get("data-main-2").await?.uid(), uid, "the claim was kept");
    assert_ne!(world.member_ids("main").await?[2], before[2], "a removed member's id is never used again");
    assert_eq!(world.session("main", 2).await?.get("first").await?.as_deref(), Some("1"));
    Ok(())
}

async fn without_tls(world: &World) -> Outcome {
    let disabled = json!({"client": {"mode": "Disabled"}, "peer": {"mode": "Disabled"}});
    let retention = json!({"whenDeleted": "Delete"});
    world.create("plain", 1, json!({"spec": {"tls": disabled, "storage": {"retention": retention}}})).await?;
    world.await_condition("plain", "Stalled", "InvalidSpec").await?;
    let consent = json!({"metadata": {"annotations": {"quorate.io/allow-plaintext-peers": "true"}}});
    world.patch("plain", consent).await?;
    world.await_ready("plain", 1).await?;
    let mut session = world.session("plain", 0).await?;
    session.put("plain", "text").await?;
    assert_eq!(session.get("plain").await?.as_deref(), Some("text"));
    // Neither a wrong annotation nor a missing one prevents its deletion.
    world.patch("plain", json!({"metadata": {"annotations": {"quorate.io/allow-plaintext-peers": null}}})).await?;
    world.delete("plain").await
}

async fn adoption(world: &World) -> Outcome {
    let cluster_id = world.status("main").await?.cluster_id.ok_or("no cluster id")?;
    let before = world.member_ids("main").await?;
    world.delete("main").await?;
    let maps: Api<ConfigMap> = Api::default_namespaced(world.client.clone());
    // The record stays after the object is deleted. If the record is also lost, the PVCs hold the same information.
    maps.delete("main-latch", &DeleteParams::default()).await?;
    world.create("main", 3, json!({})).await?;
    world.await_condition("main", "Stalled", "DisksOfAnotherCluster").await?;
    let message = world.condition("main", "Stalled").await?.map(|one| one.message).unwrap_or_default();
    assert!(message.contains(&format!("quorate.io/adopt: \"{cluster_id}\"")), "{message}");
    world.patch("main", json!({"metadata": {"annotations": {"quorate.io/adopt": cluster_id}}})).await?;
    world.await_ready("main", 3).await?;
    assert_eq!(world.member_ids("main").await?, before, "all members with their disks");
    assert_eq!(world.session("main", 0).await?.get("first").await?.as_deref(), Some("1"));
    Ok(())
}

async fn deletion(world: &World) -> Outcome {
    world.patch("main", json!({"spec": {"storage": {"retention": {"whenDeleted": "Delete"}}}})).await?;
    let selector = ListParams::default().labels("quorate.io/cluster=main");
    let sets: Api<StatefulSet> = Api::default_namespaced(world.client.clone());
    assert_eq!(sets.list(&selector).await?.items.len(), 1, "the label finds what shall be gone");
    world.delete("main").await?;
    world.await_no_trace("main").await
}
