//! The Secrets of a `QuorateUser`, in the layouts that their consumers expect.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use super::{Problem, requires_certificates, username, uses_password};
use crate::crd::user::{QuorateUser, SecretFormat};
use crate::desired::{Desired, scheme};
use crate::reason::UserReason;
use crate::tls::issuer::{Issuer, anchor_in, certificates};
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
/// How long a new user waits for cert-manager before it gets a certificate from the operator's CA.
const ISSUER_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);
const KUBEADM_DIR: &str = "/etc/kubernetes/pki";

/// What a cluster contributes to its users' Secrets.
#[derive(Clone, Default)]
pub(crate) struct ClusterTls {
    /// The CAs that verify the members.
    pub bundle: Option<String>,
    /// `None` while the members do not trust the current CA yet.
    pub issuer: Option<Issuer>,
    /// The members' certificate, and the CAs with which they verify clients.
    pub server: Option<Held>,
    /// Set if users' certificates come from cert-manager.
    pub external: Option<External>,
    /// Whether the Service of the replication group exists, and the members present its name.
    pub has_group_service: bool,
}

/// The certificates from the cluster's `issuerRef`.
#[derive(Clone)]
pub(crate) struct External {
    pub issuer: Issuer,
    /// Whether all members have loaded its CAs.
    pub is_trusted: bool,
    /// By user name.
    pub issued: BTreeMap<String, Pair>,
}

impl External {
    pub(crate) fn accepts(&self, name: &str, pair: &Pair, now: Timestamp) -> bool {
        tls::common_name(&pair.certificate).as_deref() == Some(name)
            && self.issuer.anchor_of(pair).is_some()
            && tls::is_current_client(pair, now)
    }
}

impl ClusterTls {
    /// Keeps the users' Secrets valid for another cluster of the group, given the Secret of its root. That certificate moves to a new CA
    /// only after that cluster's members have loaded the CA.
    pub(crate) fn include_sibling(&mut self, root: &Held) {
        if let Some(bundle) = &mut self.bundle {
            // Sorted, so that a promotion changes no Secret.
            *bundle = certificates(bundle)
                .into_iter()
                .chain(certificates(&root.trust))
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect();
        }
        let shares_ca = self.server.as_ref().is_some_and(|server| anchor_in(&server.trust, &root.leaf).is_some());
        self.issuer.take_if(|issuer| shares_ca && issuer.anchor_of(&root.leaf).is_none());
    }

    /// Whether the members and a client with this Secret accept each other.
    pub(crate) fn accepts(&self, cluster: &Desired, secret: &Secret) -> bool {
        let client = stored(secret).held;
        let Some(server) = &self.server else { return client.trust.is_empty() };
        anchor_in(&client.trust, &server.leaf).is_some()
            && (!requires_certificates(cluster) || anchor_in(&server.trust, &client.leaf).is_some())
    }
}

/// What a change of CA waits for, given the user's first Secret. If that is missing or unreadable, the application may still use a copy.
/// `None` if the Secret belongs to something else.
pub(crate) fn for_rotation(user: &QuorateUser, live: Option<Secret>) -> Option<Option<Stored>> {
    let live = [live];
    check_owner(user, &live).ok().map(|()| live[0].as_ref().map(stored))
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

pub(super) fn has_name_of(secret: &Secret, user: &QuorateUser) -> bool {
    text(Some(secret), USERNAME) == Some(username(user))
}

/// Fails if a Secret with one of the user's names belongs to something else. Such a Secret is neither used nor changed.
pub(crate) fn check_owner(user: &QuorateUser, live: &[Option<Secret>]) -> Result<(), Problem> {
    let is_own =
        |secret: &Secret| secret.owner_references().iter().any(|owner| Some(&owner.uid) == user.metadata.uid.as_ref());
    let has_own_credentials = live[0].as_ref().is_some_and(|first| has_name_of(first, user));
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
    // A new `sharedID` revokes the password too.
    let kept = text(live.filter(|live| text(Some(live), USERNAME).is_none() || has_name_of(live, user)), PASSWORD)
        .filter(|password| password.len() <= PASSWORD_BYTES_MAX);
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

pub(crate) fn lifetime(user: &QuorateUser) -> SignedDuration {
    let default = if user.spec.secret.format == SecretFormat::Default { tls::LEAF_LIFE } else { COPIED_LIFETIME };
    user.spec.secret.certificate_days.map_or(default, |days| SignedDuration::from_hours(24 * i64::from(days)))
}

/// The client certificate: the current one while it is sound. With a password, it identifies no user.
fn certificate(
    name: &str,
    user: &QuorateUser,
    cluster_tls: &ClusterTls,
    live: Option<&Secret>,
    now: Timestamp,
) -> Result<Pair, Problem> {
    let held = text(live, CERTIFICATE).zip(text(live, KEY)).map(|(certificate, key)| Pair { certificate, key });
    let held = held.filter(|held| tls::common_name(&held.certificate).unwrap_or_default() == name);
    if let Some(external) = cluster_tls.external.as_ref().filter(|_| !name.is_empty()) {
        let [issued, kept] = [external.issued.get(name), held.as_ref()]
            .map(|pair| pair.filter(|pair| external.accepts(name, pair, now)));
        if let Some(pair) = issued.filter(|_| external.is_trusted || kept.is_some()).or(kept) {
            return Ok(pair.clone());
        }
        if held.is_none() && user.creation_timestamp().is_some_and(|at| now < at.0 + ISSUER_TIMEOUT) {
            return Err(Problem::new(UserReason::AwaitCluster, "waiting for cert-manager to issue the certificate"));
        }
    }
    let (issuer, lifetime) = (cluster_tls.issuer.as_ref(), lifetime(user));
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
    let url = |service: &str| format!("{}://{}:2379", scheme(cluster.tls.client), cluster.service_host(service));
    let is_usable = |url: &String| cluster_tls.has_group_service || text(live, "endpoints").as_ref() == Some(url);
    let service = cluster.group_service().map(url).filter(is_usable).unwrap_or_else(|| url(&cluster.name));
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
        let pair = certificate(if password.is_empty() { &name } else { "" }, user, cluster_tls, live, now)?;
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
    let accepted = cluster_tls.server.as_ref().map_or("", |server| &server.trust);
    // An application may still use the content of a deleted Secret. A new user has no status.
    if live.map_or(user.status.is_some(), |live| stored(&secrets[0]).starts_stage_after(&stored(live), accepted)) {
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
