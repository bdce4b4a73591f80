//! The Secrets of a `QuorateUser`, in the layouts that their consumers expect.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use super::{Problem, requires_certificates, username, uses_password};
use crate::crd::user::{QuorateUser, SecretFormat};
use crate::desired::{Desired, scheme};
use crate::reason::UserReason;
use crate::tls::issuer::Issuer;
use crate::tls::staged::{ANNOTATION_CHANGED_AT, Stored};
use crate::tls::{self, Held, Pair};

const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
const PASSWORD: &str = "password";
/// bcrypt's limit.
const PASSWORD_BYTES_MAX: usize = 72;
const BUNDLE: &str = "ca.crt";
const USERNAME: &str = "username";
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "quorate-operator");
/// Earlier releases used this type, which is immutable. Cluster API replaces the owner of such a Secret.
const CLUSTER_API_TYPE: &str = "cluster.x-k8s.io/secret";
/// A copy that is made at any time outlives the one-year certificates of kubeadm, with which a machine is renewed.
const COPIED_LIFETIME: SignedDuration = SignedDuration::from_hours(1_825 * 24);
const KUBEADM_DIR: &str = "/etc/kubernetes/pki";

/// What a cluster contributes to its users' Secrets.
pub(crate) struct ClusterTls {
    /// The CAs that verify the members.
    pub bundle: Option<String>,
    /// `None` while the members do not trust the current CA yet.
    pub issuer: Option<Issuer>,
}

/// The names of a user's Secrets. The first has the credentials.
pub(crate) fn names(user: &QuorateUser) -> Vec<String> {
    let name = user.spec.secret.name.clone().unwrap_or_else(|| user.name_any());
    match user.spec.secret.format {
        SecretFormat::ClusterApi => vec![format!("{name}-apiserver-etcd-client"), format!("{name}-etcd")],
        SecretFormat::Default | SecretFormat::Kubeadm => vec![name],
    }
}

fn text(secret: Option<&Secret>, key: &str) -> Option<String> {
    String::from_utf8(secret?.data.as_ref()?.get(key)?.0.clone()).ok().filter(|text| !text.is_empty())
}

/// Fails if a Secret with one of the user's names belongs to something else. Such a Secret is neither used nor changed.
pub(crate) fn check_owner(user: &QuorateUser, live: &[Option<Secret>]) -> Result<(), Problem> {
    let is_own =
        |secret: &Secret| secret.owner_references().iter().any(|owner| Some(&owner.uid) == user.metadata.uid.as_ref());
    let has_own_credentials = text(live[0].as_ref(), USERNAME) == Some(username(user));
    let is_adopted = |secret: &Secret| {
        has_own_credentials
            && secret.type_.as_deref() == Some(CLUSTER_API_TYPE)
            && secret.labels().get(MANAGED_BY.0).is_some_and(|manager| manager == MANAGED_BY.1)
    };
    let Some(foreign) = live.iter().flatten().find(|secret| !is_own(secret) && !is_adopted(secret)) else {
        return Ok(());
    };
    let message = format!(
        "Secret {} exists and does not belong to this QuorateUser: delete it, or use another name",
        foreign.name_any()
    );
    Err(Problem::new(UserReason::SecretUnavailable, message))
}

/// The password in the user's Secret, or a new one. Empty for a user without a password.
pub(crate) fn password(cluster: &Desired, user: &QuorateUser, live: Option<&Secret>) -> String {
    let kept = text(live, PASSWORD).filter(|password| password.len() <= PASSWORD_BYTES_MAX);
    if uses_password(cluster, user) { kept.unwrap_or_else(tls::token) } else { String::new() }
}

/// The password that a Secret has now, whatever the user's spec says.
pub(crate) fn stored_password(live: &Secret) -> String {
    text(Some(live), PASSWORD).unwrap_or_default()
}

/// What a change of CA needs to know of a user's first Secret. A missing key is empty.
pub(crate) fn stored(secret: &Secret) -> Stored {
    let [certificate, key, trust] = [CERTIFICATE, KEY, BUNDLE].map(|key| text(Some(secret), key).unwrap_or_default());
    let changed_at = secret.annotations().get(ANNOTATION_CHANGED_AT).and_then(|at| at.parse().ok());
    Stored { held: Held { leaf: Pair { certificate, key }, trust }, changed_at }
}

fn lifetime(user: &QuorateUser) -> SignedDuration {
    let default = if user.spec.secret.format == SecretFormat::Default { tls::LEAF_LIFE } else { COPIED_LIFETIME };
    user.spec.secret.certificate_days.map_or(default, |days| SignedDuration::from_hours(24 * i64::from(days)))
}

/// The client certificate: the current one while it is sound. With a password, it identifies no user.
fn certificate(
    name: &str,
    lifetime: SignedDuration,
    issuer: Option<&Issuer>,
    live: Option<&Secret>,
    now: Timestamp,
) -> Result<Pair, Problem> {
    let held = text(live, CERTIFICATE).zip(text(live, KEY)).map(|(certificate, key)| Pair { certificate, key });
    let held = held.filter(|held| tls::common_name(&held.certificate).unwrap_or_default() == name);
    let Some((issuer, authority)) = issuer.and_then(|issuer| Some((issuer, issuer.authority()?))) else {
        return held
            .ok_or_else(|| Problem::new(UserReason::AwaitCluster, "waiting for the members to trust the client CA"));
    };
    match held.filter(|held| issuer.anchor_of(held).is_some() && tls::is_fresh(held, lifetime, now)) {
        Some(held) => Ok(held),
        None => tls::user_client(name, authority, now, lifetime)
            .map_err(|error| Problem::new(UserReason::SecretUnavailable, error.to_string())),
    }
}

/// The user's Secrets in the order of `names`, and the expiry of its certificate. `live` is the first of them.
pub(crate) fn wanted(
    (cluster, cluster_tls): (&Desired, &ClusterTls),
    user: &QuorateUser,
    password: &str,
    live: Option<&Secret>,
    now: Timestamp,
) -> Result<(Vec<Secret>, Option<Timestamp>), Problem> {
    let (spec, name) = (&user.spec.secret, username(user));
    let service = format!("{}://{}.{}.svc:2379", scheme(cluster.tls.client), cluster.name, cluster.namespace);
    let endpoints = if spec.endpoints.is_empty() { vec![service] } else { spec.endpoints.clone() };
    let mut data = BTreeMap::from([("endpoints", endpoints.join(",")), (USERNAME, name.clone())]);
    if cluster.tls.client {
        let awaited = || Problem::new(UserReason::AwaitCluster, "waiting for the cluster's certificates");
        data.insert(BUNDLE, cluster_tls.bundle.clone().ok_or_else(awaited)?);
    }
    if !password.is_empty() {
        data.extend([(PASSWORD, password.to_owned()), ("user", format!("{name}:{password}"))]);
    }
    if requires_certificates(cluster) {
        let pair = certificate(
            if password.is_empty() { &name } else { "" },
            lifetime(user),
            cluster_tls.issuer.as_ref(),
            live,
            now,
        )?;
        data.extend([(CERTIFICATE, pair.certificate), (KEY, pair.key)]);
    }
    let not_after = data.get(CERTIFICATE).and_then(|pem| tls::life(pem.as_bytes()).ok()).map(|life| life.not_after);
    let of = |key: &str| data.get(key).cloned().unwrap_or_default();
    let contents = match spec.format {
        SecretFormat::Default => vec![data],
        SecretFormat::ClusterApi => vec![data.clone(), BTreeMap::from([(CERTIFICATE, of(BUNDLE))])],
        SecretFormat::Kubeadm => {
            let files = [("apiserver-etcd-client.crt", of(CERTIFICATE)), ("apiserver-etcd-client.key", of(KEY))];
            vec![data.into_iter().chain(files).chain([("kubeadm.yaml", kubeadm(&endpoints))]).collect()]
        }
    };
    let mut secrets: Vec<Secret> =
        names(user).into_iter().zip(contents).map(|(name, data)| secret(user, name, data)).collect();
    if live.is_some_and(|live| stored(&secrets[0]).starts_stage_after(&stored(live), cluster_tls.issuer.as_ref())) {
        secrets[0].annotations_mut().insert(ANNOTATION_CHANGED_AT.to_owned(), now.to_string());
    }
    Ok((secrets, not_after))
}

/// kubeadm's configuration for an external etcd.
fn kubeadm(endpoints: &[String]) -> String {
    let external = json!({
        "endpoints": endpoints,
        "caFile": format!("{KUBEADM_DIR}/etcd/ca.crt"),
        "certFile": format!("{KUBEADM_DIR}/apiserver-etcd-client.crt"),
        "keyFile": format!("{KUBEADM_DIR}/apiserver-etcd-client.key"),
    });
    let configuration =
        json!({"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration", "etcd": {"external": external}});
    serde_yaml::to_string(&configuration).expect("a JSON document is a YAML document")
}

/// The Secret lacks the cluster's label, which would make it a child of a cluster with that name in this namespace.
fn secret(user: &QuorateUser, name: String, data: BTreeMap<&str, String>) -> Secret {
    let (spec, mut secret) = (&user.spec.secret, Secret::default());
    (secret.metadata.name, secret.metadata.namespace) = (Some(name), user.namespace());
    secret.owner_references_mut().extend(user.controller_owner_ref(&()));
    secret.labels_mut().extend(spec.metadata.labels.clone());
    secret.labels_mut().insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    secret.annotations_mut().extend(spec.metadata.annotations.clone());
    if spec.format == SecretFormat::ClusterApi {
        secret
            .labels_mut()
            .insert("cluster.x-k8s.io/cluster-name".to_owned(), spec.name.clone().unwrap_or_else(|| user.name_any()));
    }
    secret.data = Some(data.into_iter().map(|(key, value)| (key.to_owned(), ByteString(value.into_bytes()))).collect());
    secret
}

/// Whether the live Secret has the wanted data, labels and annotations.
pub(crate) fn is_current(live: &Secret, wanted: &Secret) -> bool {
    let has = |live: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>| {
        wanted.iter().all(|(key, value)| live.get(key) == Some(value))
    };
    live.data == wanted.data && has(live.labels(), wanted.labels()) && has(live.annotations(), wanted.annotations())
}
