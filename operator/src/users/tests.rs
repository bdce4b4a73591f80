//! Tests of what the operator derives from QuorateUser objects: who is admitted, and what their Secrets contain.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use super::secret::ClusterTls;
use super::*;
use crate::plan::fixture;
use crate::tls::issuer::Issuer;
use crate::tls::staged::{Next, Side, Stored, await_users};
use crate::tls::{self, Held, LeafKind, Plane};

const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

fn cluster() -> Desired {
    let permissions = json!([{"prefix": "/shop/"}, {"prefix": "/shared/", "access": "Read"}, {"key": "/flag"}]);
    let auth =
        json!({"allowedNamespaces": [{"name": "shop", "permissions": permissions}, {"name": "ops", "root": true}]});
    Desired { auth: Some(serde_json::from_value(auth).unwrap()), ..fixture::desired(3) }
}

fn user(namespace: &str, mut spec: Value) -> QuorateUser {
    spec["cluster"] = json!("main");
    let metadata = json!({"name": "app", "namespace": namespace, "uid": "uid-2", "generation": 1});
    serde_json::from_value(
        json!({"apiVersion": "quorate.io/v1alpha1", "kind": "QuorateUser", "metadata": metadata, "spec": spec}),
    )
    .unwrap()
}

fn cluster_tls() -> ClusterTls {
    let authority = tls::authority(&cluster(), Plane::Clients, NOW).unwrap();
    ClusterTls {
        bundle: Some(authority.certificate.clone()),
        issuer: Issuer::signing(authority, "", NOW).ok(),
        ..Default::default()
    }
}

fn value(secret: &Secret, key: &str) -> String {
    String::from_utf8(secret.data.as_ref().unwrap()[key].0.clone()).unwrap()
}

#[test]
fn another_namespace_gets_only_what_the_cluster_allows() {
    let of = |permission: Value| json!({"permissions": [{"prefix": "/shop/a"}, permission]});
    for (namespace, spec, is_allowed) in [
        ("shop", of(json!({"key": "/shop/"})), true),
        ("shop", of(json!({"prefix": "/shared/x", "access": "Read"})), true),
        ("shop", of(json!({"key": "/flag"})), true),
        ("shop", of(json!({"prefix": "/flag"})), false),
        ("shop", of(json!({"prefix": "/shop"})), false),
        ("shop", of(json!({"key": "/shop0"})), false),
        ("shop", of(json!({"prefix": "/shared/", "access": "Write"})), false),
        ("shop", json!({"root": true}), false),
        ("stranger", json!({}), false),
        ("ops", json!({"root": true, "permissions": [{"prefix": "/"}]}), true),
        ("team", json!({"root": true}), true),
    ] {
        let denial = authorize(&cluster(), &user(namespace, spec.clone())).err().map(|problem| problem.reason);
        assert_eq!(denial, (!is_allowed).then_some(UserReason::NotAllowed), "{namespace}: {spec}");
    }
    let granted = authorize(&cluster(), &user("shop", of(json!({"key": "/flag"})))).unwrap();
    assert_eq!(granted.permissions.iter().map(|one| &one.range_end[..]).collect::<Vec<_>>(), [&b"/shop/b"[..], b""]);
}

#[test]
fn a_promotion_may_create_a_new_user_but_not_one_that_the_primary_rejects() {
    let mut app = user("shop", json!({}));
    let compared = quorate_api::admin::CompareUsersResponse { missing: vec![username(&app)], ..Default::default() };
    assert_eq!(pass::revoked_at_source(&compared, std::slice::from_ref(&app)), None);
    app.status = Some(status(&app, &Err(Problem::new(UserReason::NotAllowed, "")), NOW));
    assert!(pass::revoked_at_source(&compared, &[app]).unwrap().contains("shop/app"));
}

#[test]
fn a_recreated_user_has_another_name_that_fits_a_certificate() {
    let mut first = user(&"n".repeat(63), json!({}));
    let name = username(&first);
    first.metadata.uid = Some("uid-3".to_owned());
    assert!(name.len() <= 64 && name != username(&first), "{name}");
}

#[test]
fn a_certificate_is_kept_until_it_ages_or_its_ca_changes() {
    let (cluster, own, user) = (cluster(), cluster_tls(), user("shop", json!({})));
    let at = |days: i64, cluster_tls: &ClusterTls, live: Option<&Secret>| {
        let now = NOW + SignedDuration::from_hours(24 * days);
        secret::wanted((&cluster, cluster_tls), &user, "", live, now).unwrap().0.remove(0)
    };
    let first = at(0, &own, None);
    assert_eq!(tls::common_name(&value(&first, "tls.crt")), Some(username(&user)));
    assert!(secret::is_current(&first, &at(59, &own, Some(&first))));
    assert!(!secret::is_current(&first, &at(61, &own, Some(&first))));
    let next = cluster_tls();
    let trusting = at(1, &ClusterTls { bundle: next.bundle.clone(), ..Default::default() }, Some(&first));
    assert_eq!(
        (value(&trusting, "tls.crt"), Some(value(&trusting, "ca.crt"))),
        (value(&first, "tls.crt"), next.bundle.clone())
    );
    assert_ne!(value(&at(1, &next, Some(&first)), "tls.crt"), value(&first, "tls.crt"));
}

#[test]
fn a_password_is_kept_and_its_certificate_names_no_user() {
    let (cluster, user) = (cluster(), user("shop", json!({"authentication": "Password"})));
    let password = secret::password(&cluster, &user, None);
    let made = secret::wanted((&cluster, &cluster_tls()), &user, &password, None, NOW).unwrap().0.remove(0);
    assert_eq!(
        (secret::password(&cluster, &user, Some(&made)), tls::common_name(&value(&made, "tls.crt"))),
        (password, None)
    );
    assert_eq!(secret::check_owner(&user, &[Some(made)]), Ok(()));
    assert!(secret::check_owner(&user, &[Some(Secret::default())]).is_err());
}

#[test]
fn cluster_api_gets_the_ca_and_the_client_certificate_under_its_names() {
    let (own, user) = (cluster_tls(), user("ops", json!({"secret": {"name": "edge", "format": "ClusterAPI"}})));
    let (secrets, _) = secret::wanted((&cluster(), &own), &user, "", None, NOW).unwrap();
    assert_eq!(secrets.iter().map(Secret::name_any).collect::<Vec<_>>(), ["edge-apiserver-etcd-client", "edge-etcd"]);
    assert_eq!(
        (Some(value(&secrets[1], "tls.crt")), &secrets[1].labels()["cluster.x-k8s.io/cluster-name"][..]),
        (own.bundle, "edge")
    );
}

#[test]
fn a_ready_user_stays_ready_while_the_cluster_is_down_but_not_after_a_denial() {
    let mut user = user("shop", json!({}));
    user.status = Some(status(&user, &Ok(None), NOW));
    let after = |reason| status(&user, &Err(Problem::new(reason, "why")), NOW);
    assert_eq!(Some(after(UserReason::AwaitCluster)), user.status);
    assert!(after(UserReason::NotAllowed).conditions.iter().any(|one| one.type_ == "Stalled"));
}

#[test]
fn a_certificate_that_is_copied_once_lasts_over_a_year_unless_a_lifetime_is_set() {
    let (cluster, own) = (cluster(), cluster_tls());
    let issue = |secret: Value, day: i64, live: Option<&Secret>| {
        let (user, now) = (user("ops", json!({"secret": secret})), NOW + SignedDuration::from_hours(24 * day));
        let (mut secrets, not_after) = secret::wanted((&cluster, &own), &user, "", live, now).unwrap();
        (secrets.remove(0), not_after.unwrap().duration_since(now).as_hours() / 24)
    };
    let (first, _) = issue(json!({"format": "Kubeadm"}), 0, None);
    assert_eq!([1_216, 1_217].map(|day| issue(json!({"format": "Kubeadm"}), day, Some(&first)).1), [609, 1_825]);
    let (short, _) = issue(json!({"certificateDays": 6}), 0, Some(&first));
    assert_eq!([3, 4].map(|day| issue(json!({"certificateDays": 6}), day, Some(&short)).1), [3, 6]);
}

#[test]
fn secrets_that_cluster_api_has_adopted_are_renewed_only_for_their_user() {
    let mut user = user("ops", json!({"secret": {"format": "ClusterAPI"}}));
    let (secrets, _) = secret::wanted((&cluster(), &cluster_tls()), &user, "", None, NOW).unwrap();
    let adopt = |mut secret: Secret| {
        assert_eq!(secret.type_.replace("cluster.x-k8s.io/secret".to_owned()), None);
        secret.owner_references_mut().clear();
        Some(secret)
    };
    let live: Vec<_> = secrets.into_iter().map(adopt).collect();
    assert_eq!(secret::check_owner(&user, &live), Ok(()));
    user.metadata.uid = Some("recreated".to_owned());
    assert!(secret::check_owner(&user, &live).is_err());
}

#[test]
fn an_unwatched_namespace_keeps_its_users_and_is_reported() {
    let (mut cluster, user) = (cluster(), user("shop", json!({})));
    assert_eq!((unlisted(&cluster), summary(&cluster, std::iter::empty())), (Vec::new(), Vec::new()));
    cluster.platform.watched_namespaces = vec!["team".to_owned(), "ops".to_owned()];
    assert!(
        matches!(&unlisted(&cluster)[..], [limit] if username(&user).starts_with(&limit.name) && limit.permissions.len() == 3)
    );
    assert!(summary(&cluster, std::iter::empty())[0].starts_with("the users in shop"));
}

#[test]
fn each_stage_of_a_rotation_waits_for_a_users_secret_and_then_for_its_grace_period() {
    let (cluster, user, old, new) = (cluster(), user("shop", json!({})), cluster_tls(), cluster_tls());
    let (issuer, grace) = (new.issuer.as_ref().unwrap(), cluster.certificates.grace);
    let trust = [old.bundle.clone().unwrap(), new.bundle.clone().unwrap()].concat();
    let mut live = secret::wanted((&cluster, &old), &user, "", None, NOW).unwrap().0.remove(0);
    for (of_server, of_user) in [(&old, None), (&new, new.issuer.clone())] {
        let leaf = tls::leaf(&cluster, LeafKind::Server, of_server.issuer.as_ref().unwrap().authority().unwrap(), NOW)
            .unwrap();
        let server = Stored { held: Held { leaf, trust: trust.clone() }, changed_at: None };
        let sides = (Side { issuer, stored: Some(&server) }, Side { issuer, stored: None });
        let next = |live: Option<&Secret>, now| {
            await_users(&cluster, sides, &vec![("app".to_owned(), live.map(secret::stored))], now).unwrap()
        };
        assert!([None, Some(&live)].into_iter().all(|live| matches!(next(live, NOW), Some(Next::AwaitUsers(_)))));
        let stage = ClusterTls {
            bundle: Some(trust.clone()),
            issuer: of_user,
            server: Some(server.held.clone()),
            ..Default::default()
        };
        live = secret::wanted((&cluster, &stage), &user, "", Some(&live), NOW).unwrap().0.remove(0);
        assert!(matches!(next(Some(&live), NOW), Some(Next::AwaitTime(due)) if due == NOW + grace));
        assert!(next(Some(&live), NOW + grace).is_none());
    }
}

#[test]
fn a_rotation_waits_for_a_deleted_secret_but_not_for_one_of_another_owner() {
    let user = user("team", json!({}));
    assert!(matches!(secret::for_rotation(&user, None), Some(None)));
    assert!(secret::for_rotation(&user, Some(Secret::default())).is_none());
}

#[test]
fn a_recreated_secret_gets_a_grace_period_but_that_of_a_new_user_does_not() {
    let (cluster, tls, mut user) = (cluster(), cluster_tls(), user("team", json!({})));
    for (status, changed_at) in [(None, None), (Some(Default::default()), Some(NOW))] {
        user.status = status;
        let (secrets, _) = secret::wanted((&cluster, &tls), &user, "", None, NOW).unwrap();
        assert_eq!(secret::stored(&secrets[0]).changed_at, changed_at);
    }
}

#[test]
fn a_shared_id_gives_one_name_in_all_kubernetes_clusters_and_its_change_revokes_the_password() {
    let (cluster, first) = (cluster(), user("shop", json!({"authentication": "Password"})));
    let mut remote = user("shop", json!({"authentication": "Password", "sharedID": first.uid()}));
    remote.metadata.uid = Some("another".to_owned());
    let live = secret::wanted((&cluster, &cluster_tls()), &first, "leaked", None, NOW).unwrap().0.remove(0);
    assert_eq!(
        (username(&remote), secret::password(&cluster, &remote, Some(&live))),
        (username(&first), "leaked".to_owned())
    );
    remote.spec.shared_id = Some("2".to_owned());
    assert!(username(&remote) != username(&first) && secret::password(&cluster, &remote, Some(&live)) != "leaked");
}

#[test]
fn a_certificate_from_the_issuer_is_used_only_while_it_authenticates_its_user() {
    let (cluster, user, issuer) = (cluster(), user("shop", json!({})), cluster_tls().issuer.unwrap());
    let name = username(&user);
    for (common_name, is_trusted, day, is_used) in
        [(&name[..], true, 0, true), ("root", true, 0, false), (&name, false, 0, false), (&name, true, 80, false)]
    {
        let pair = tls::user_client(common_name, issuer.authority().unwrap(), NOW, tls::LEAF_LIFE).unwrap();
        let external = Some(secret::External {
            issuer: issuer.clone(),
            is_trusted,
            issued: [(name.clone(), pair.clone())].into(),
        });
        let (own, now) = (ClusterTls { external, ..cluster_tls() }, NOW + SignedDuration::from_hours(24 * day));
        let (secrets, _) = secret::wanted((&cluster, &own), &user, "", None, now).unwrap();
        assert_eq!(value(&secrets[0], "tls.crt") == pair.certificate, is_used, "{common_name}, {is_trusted}, {day}");
    }
}
