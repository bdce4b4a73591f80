//! Reads the Secrets of a cluster, by name and never as a list, and validates their contents.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, OnceLock};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use sha2::{Digest, Sha256};

use crate::crd::status::CertificateStatus;
use crate::desired::Desired;
use crate::desired::certificates::Source;
use crate::member_client::Access;
use crate::observed::{Bundles, Child, Drift, ObservedCa, ObservedTrust};
use crate::record::Record;
use crate::render::ANNOTATION_OWNER_UID;
use crate::tls::staged::{ANNOTATION_CHANGED_AT, UserSecrets};
use crate::tls::{self, Authority, Held, LeafKind, Pair, Plane, SecretKind};

/// Keys in the Secrets, as Kubernetes names them.
pub const LEAF_CERTIFICATE: &str = "tls.crt";
pub const PRIVATE_KEY: &str = "tls.key";
pub const TRUST: &str = "ca.crt";
pub const TOKEN: &str = "token";
/// In a CA's Secret: when the CA replaced one that members and clients were using.
pub const REPLACED_AT: &str = "replaced-at";
/// In a CA's Secret: the UID of the `QuorateOperation` that created the CA.
pub(crate) const ROTATED_BY: &str = "rotated-by";
/// Capacity of the cache of the operator's client certificates. It is cleared when full.
const CERTIFICATES_MAX: usize = 1_024;

/// The Secrets of one cluster.
#[derive(Default)]
pub struct Secrets {
    owned: BTreeMap<SecretKind, Secret>,
    /// The expiry times of the certificates in `owned`, computed lazily.
    expiries: OnceLock<Vec<CertificateStatus>>,
    /// The Secrets that other sources provide.
    supplied: BTreeMap<Plane, Secret>,
    /// Read only before the server's Secret is written.
    pub(super) users: UserSecrets,
}

/// One value of a Secret as text.
pub(super) fn text_of(secret: &Secret, key: &str) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()
}

impl Secrets {
    pub fn new(secrets: BTreeMap<SecretKind, Secret>) -> Self {
        Self { owned: secrets, ..Self::default() }
    }

    #[cfg(test)]
    pub(crate) fn with_client_source(self, source: Secret, users: UserSecrets) -> Self {
        Self { supplied: [(Plane::Clients, source)].into(), users, ..self }
    }

    pub(super) fn source(&self, plane: Plane) -> Option<&Secret> {
        self.supplied.get(&plane)
    }

    /// Whether `tls::staged` manages the leaves of a plane.
    pub(crate) fn is_staged(&self, desired: &Desired, plane: Plane) -> bool {
        *plane.source(desired) != Source::Operator
            || self.text(SecretKind::Authority(plane), ROTATED_BY).is_some()
            || plane.leaves().any(|leaf| self.changed_at(leaf).is_some())
    }

    pub(super) fn changed_at(&self, leaf: LeafKind) -> Option<Timestamp> {
        self.owned.get(&SecretKind::Leaf(leaf))?.annotations().get(ANNOTATION_CHANGED_AT)?.parse().ok()
    }

    /// Reads the Secrets that the cluster needs.
    pub async fn read(client: &Client, desired: &Desired) -> Result<Self, kube::Error> {
        let api: Api<Secret> = Api::namespaced(client.clone(), &desired.namespace);
        let read = tls::needed(desired).into_iter().map(|kind| {
            let api = api.clone();
            let name = kind.name(desired);
            async move { Ok::<_, kube::Error>((kind, api.get_opt(&name).await?)) }
        });
        let found = futures::future::try_join_all(read).await?;
        let mut secrets = Self::new(found.into_iter().filter_map(|(kind, secret)| Some((kind, secret?))).collect());
        for plane in Plane::CONFIGURABLE {
            if let Some(name) = plane.source_secret(desired) {
                secrets.supplied.extend(api.get_opt(&name).await?.map(|secret| (plane, secret)));
            }
        }
        Ok(secrets)
    }

    /// Whether both sets have the same Secrets with the same contents.
    pub fn are_those_of(&self, other: &Self) -> bool {
        self.owned == other.owned && self.supplied == other.supplied
    }

    /// The CA of a plane.
    pub fn authority(&self, plane: Plane) -> Option<Authority> {
        let kind = SecretKind::Authority(plane);
        Some(Pair { certificate: self.text(kind, LEAF_CERTIFICATE)?, key: self.text(kind, PRIVATE_KEY)? })
    }

    /// One value as text.
    pub fn text(&self, kind: SecretKind, key: &str) -> Option<String> {
        text_of(self.owned.get(&kind)?, key)
    }

    /// The contents of a leaf's Secret, if it is complete.
    pub fn held(&self, leaf: LeafKind) -> Option<Held> {
        let text = |key| self.text(SecretKind::Leaf(leaf), key).filter(|text| !text.is_empty());
        let pair = Pair { certificate: text(LEAF_CERTIFICATE)?, key: text(PRIVATE_KEY)? };
        Some(Held { leaf: pair, trust: text(TRUST)? })
    }

    /// The contents of the Secret whose CA bundle verifies this leaf, if that is another Secret.
    pub fn counterpart(&self, leaf: LeafKind) -> Option<Held> {
        self.held(leaf.counterpart()?)
    }

    /// The CA bundles that members and clients should have loaded.
    pub fn trust(&self, now: Timestamp) -> ObservedTrust {
        let hash = |leaf| {
            let trust = self.text(SecretKind::Leaf(leaf), TRUST);
            trust.map(|trust| hex::encode(Sha256::digest(trust))).unwrap_or_default()
        };
        let replaced_at = self.text(SecretKind::Authority(Plane::Clients), REPLACED_AT);
        let replaced_at = replaced_at.and_then(|at| at.parse::<Timestamp>().ok());
        ObservedTrust {
            bundles: Bundles { peers: hash(LeafKind::Peer), clients: hash(LeafKind::Server) },
            // After this time, all older certificates have expired, so any client that still works has reloaded its
            // files.
            replaced_at: replaced_at.filter(|at| now.duration_since(*at) < tls::LEAF_LIFE),
            ..ObservedTrust::default()
        }
    }

    /// Whether a Secret exists.
    pub fn has(&self, kind: SecretKind) -> bool {
        self.owned.contains_key(&kind)
    }

    /// The contents of a CA's Secret, if the CA can still sign.
    pub fn sound_authority(&self, kind: SecretKind, now: Timestamp) -> Option<BTreeMap<String, Vec<u8>>> {
        let SecretKind::Authority(plane) = kind else { return None };
        self.authority(plane).filter(|authority| tls::spent(authority, now).is_none())?;
        let data = self.owned.get(&kind)?.data.as_ref()?;
        Some(data.iter().map(|(key, value)| (key.clone(), value.0.clone())).collect())
    }

    /// Secrets that are retained with the volumes when the cluster is deleted.
    pub fn retained(&self) -> impl Iterator<Item = &Secret> {
        self.owned.iter().filter(|(kind, _)| kind.is_retained()).map(|(_, secret)| secret)
    }

    /// The CA Secrets and their owners.
    pub fn authorities(&self, desired: &Desired) -> Vec<ObservedCa> {
        let retained = self.owned.iter().filter(|(kind, _)| kind.is_retained());
        retained
            .map(|(kind, secret)| ObservedCa {
                name: kind.name(desired),
                uid: secret.uid().unwrap_or_default(),
                resource_version: secret.resource_version().unwrap_or_default(),
                owner_uid: secret.annotations().get(ANNOTATION_OWNER_UID).cloned(),
            })
            .collect()
    }

    /// Expiry and renewal times of the certificates, for the status.
    pub fn lives(&self, desired: &Desired) -> Vec<CertificateStatus> {
        use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
        let lives = || {
            let lives = self.owned.keys().filter_map(|kind| {
                let life = tls::life(self.text(*kind, LEAF_CERTIFICATE)?.as_bytes()).ok()?;
                let name = kind.name(desired);
                Some(CertificateStatus { name, not_after: Time(life.not_after), renew_at: Time(life.renew_at) })
            });
            lives.collect()
        };
        let supplied = Plane::CONFIGURABLE.into_iter().filter_map(|plane| {
            let Source::Ca(name) = plane.source(desired) else { return None };
            let life = tls::supplied_life(&text_of(self.source(plane)?, LEAF_CERTIFICATE)?)?;
            Some(CertificateStatus {
                name: name.clone(),
                not_after: Time(life.not_after),
                renew_at: Time(life.renew_at),
            })
        });
        let mut all: Vec<CertificateStatus> =
            self.expiries.get_or_init(lives).iter().cloned().chain(supplied).collect();
        // Both planes may use one CA.
        all.dedup();
        all
    }

    /// The Secrets that must be created, reissued or adopted.
    pub fn drift(&self, desired: &Desired, record: Option<&Record>, now: Timestamp) -> Vec<Drift> {
        let judged = tls::needed(desired).into_iter().map(|kind| (kind, self.judge(desired, record, kind, now)));
        judged
            .filter_map(|(kind, drift)| {
                drift.map(|(reason, conflict)| Drift { child: Child::Secret(kind), reason, conflict })
            })
            .collect()
    }

    fn judge(
        &self,
        desired: &Desired,
        record: Option<&Record>,
        kind: SecretKind,
        now: Timestamp,
    ) -> Option<(String, Option<String>)> {
        // `observe_stages` judges the contents of these.
        let is_staged = matches!(kind, SecretKind::Leaf(leaf) if self.is_staged(desired, leaf.plane()));
        let Some(secret) = self.owned.get(&kind) else {
            return (!is_staged).then(|| ("it does not exist".to_owned(), None));
        };
        let owner = secret.annotations().get(ANNOTATION_OWNER_UID).map(String::as_str);
        if owner != Some(desired.uid.as_str()) {
            let adopted = record.is_some_and(|record| record.owner_uid == desired.uid && record.adopted_from.is_some());
            let is_predecessors = adopted && record.and_then(|record| record.adopted_from.as_deref()) == owner;
            if is_predecessors {
                return Some(("it is adopted with the volumes".to_owned(), None));
            }
            let name = kind.name(desired);
            let conflict = format!(
                "Secret {name} exists and was not created for this QuorateCluster: delete it with `kubectl \
                 delete secret {name} -n {}`, or use another name",
                desired.namespace
            );
            return Some(("it belongs to another owner".to_owned(), Some(conflict)));
        }
        self.unsound(desired, kind, now).filter(|_| !is_staged).map(|reason| (reason, None))
    }

    fn unsound(&self, desired: &Desired, kind: SecretKind, now: Timestamp) -> Option<String> {
        let missing = |key: &str| format!("it lacks {key}");
        let text = |key| self.text(kind, key).filter(|text| !text.is_empty()).ok_or_else(|| missing(key));
        if kind == SecretKind::Token {
            return text(TOKEN).err();
        }
        let pair = match (text(LEAF_CERTIFICATE), text(PRIVATE_KEY)) {
            (Ok(certificate), Ok(key)) => Pair { certificate, key },
            (Err(reason), _) | (_, Err(reason)) => return Some(reason),
        };
        let SecretKind::Leaf(leaf) = kind else { return tls::spent(&pair, now) };
        let held = Held { leaf: pair, trust: self.text(kind, TRUST).unwrap_or_default() };
        let Some(authority) = self.authority(leaf.plane()) else { return Some("its CA changed".to_owned()) };
        tls::outdated(desired, leaf, &authority, &held, self.counterpart(leaf).as_ref(), now)
    }
}

/// The operator's client certificates, one for each admin CA. They are kept only in memory.
#[derive(Default)]
pub struct Credentials(Mutex<HashMap<[u8; 32], Pair>>);

impl Credentials {
    /// The credentials for a cluster's members, once its Secrets exist.
    pub fn access(&self, desired: &Desired, secrets: &Secrets) -> Option<Access> {
        if !desired.tls.client {
            return secrets.text(SecretKind::Token, TOKEN).map(Access::Token);
        }
        // Pods mount the admin plane's Secret, so no member runs before it exists.
        secrets.owned.get(&SecretKind::Leaf(LeafKind::Admin))?;
        let authority = secrets.authority(Plane::Admin)?;
        let held = secrets.held(LeafKind::Admin);
        // After the CA is lost, members trust its successor only once their kubelets have updated the mounted Secret.
        let signer = held.as_ref().and_then(|held| tls::signer(&held.leaf.certificate, &held.trust));
        let client = signer.and_then(|signer| self.known(&signer)).or_else(|| self.certificate(&authority))?;
        let is_readable = tls::life(authority.certificate.as_bytes()).is_ok();
        let trusted = match held {
            Some(held) if !is_readable || tls::trusts(&held.trust, &authority) => held.trust,
            // The bundle is corrupt or from an old backup, so members may present certificates from the current CA.
            Some(held) => format!("{}\n{}", held.trust.trim(), authority.certificate),
            None => authority.certificate,
        };
        Some(Access::Tls { authority: trusted, client })
    }

    /// The cached certificate from this CA, unless it is due for renewal.
    fn known(&self, authority: &str) -> Option<Pair> {
        let now = Timestamp::now();
        let known = self.0.lock().expect("nothing panics while it holds this lock");
        let sound = |pair: &&Pair| tls::life(pair.certificate.as_bytes()).is_ok_and(|life| now < life.renew_at);
        known.get(&key_of(authority)).filter(sound).cloned()
    }

    fn certificate(&self, authority: &Authority) -> Option<Pair> {
        if let Some(pair) = self.known(&authority.certificate) {
            return Some(pair);
        }
        let mut known = self.0.lock().expect("nothing panics while it holds this lock");
        if known.len() >= CERTIFICATES_MAX {
            known.clear();
        }
        match tls::operator_client(authority, Timestamp::now()) {
            Ok(pair) => {
                known.insert(key_of(&authority.certificate), pair.clone());
                Some(pair)
            }
            Err(error) => {
                tracing::error!(%error, "cannot issue a client certificate for the admin plane");
                None
            }
        }
    }
}

fn key_of(certificate: &str) -> [u8; 32] {
    Sha256::digest(certificate.trim()).into()
}
