//! Builds the contents of a cluster's Secrets: CAs, leaf certificates and the admin token.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::Patch;
use serde_json::{Value, json};

use crate::crd::whole_seconds;
use crate::desired::Desired;
use crate::observe::{LEAF_CERTIFICATE, Observation, PRIVATE_KEY, REPLACED_AT, ROTATED_BY, Secrets, TOKEN, TRUST};
use crate::observed::Child;
use crate::plan::Action;
use crate::record::Phase;
use crate::render::{ANNOTATION_OWNER_UID, labels, owner_reference};
use crate::tls::staged::{ANNOTATION_CHANGED_AT, Next, Stored};
use crate::tls::{self, Held, LeafKind, Pair, Plane, SecretKind};

use super::{Context, Error, as_operator};

/// Builds the manifest of a Secret.
pub(super) fn document(context: &Context<'_>, kind: SecretKind) -> Result<Value, Error> {
    let (secrets, is_known) = (&context.observation.secrets, is_known(context));
    match kind {
        SecretKind::Leaf(leaf) if secrets.is_staged(context.desired, leaf.plane()) => staged(context, leaf),
        _ => document_of(context.desired, secrets, kind, is_known, Timestamp::now()),
    }
}

/// The manifest of a leaf's Secret in its next stage. If it has none, the Secret is only being adopted.
fn staged(context: &Context<'_>, leaf: LeafKind) -> Result<Value, Error> {
    let (desired, Observation { secrets, observed, .. }) = (context.desired, context.observation);
    let steps = secrets.stages(desired, observed, leaf.plane(), Timestamp::now());
    let stored = steps.into_iter().flatten().find_map(|(kind, step)| match step {
        Next::Write(stored, _) if kind == leaf => Some(stored),
        _ => None,
    });
    let Some(Stored { held, changed_at }) = stored.or_else(|| secrets.stored(leaf)) else {
        return Err(Error::Source(format!(
            "the source of Secret {} has no certificate",
            SecretKind::Leaf(leaf).name(desired)
        )));
    };
    let mut document = manifest(desired, SecretKind::Leaf(leaf), bytes(pair(held.leaf, held.trust)));
    // Applying cannot remove an annotation that was set at creation, so it becomes empty.
    document["metadata"]["annotations"][ANNOTATION_CHANGED_AT] =
        json!(changed_at.map(|at| at.to_string()).unwrap_or_default());
    Ok(document)
}

/// Replaces a CA at the observed version. The leaves' Secrets still trust the old one.
pub(super) async fn rotate_ca(
    context: &Context<'_>,
    plane: Plane,
    request_uid: &str,
    resource_version: &str,
) -> Result<(), Error> {
    let (desired, kind) = (context.desired, SecretKind::Authority(plane));
    let made = tls::authority(desired, plane, Timestamp::now())?;
    let mut values = pair(made.clone(), made.certificate);
    values.push((ROTATED_BY, request_uid.to_owned()));
    let mut document = manifest(desired, kind, bytes(values));
    (document["metadata"]["resourceVersion"], document["data"][REPLACED_AT]) = (json!(resource_version), Value::Null);
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &desired.namespace);
    api.patch(&kind.name(desired), &as_operator(), &Patch::Merge(document)).await?;
    Ok(())
}

fn pair(pair: Pair, trust: String) -> Vec<(&'static str, String)> {
    vec![(LEAF_CERTIFICATE, pair.certificate), (PRIVATE_KEY, pair.key), (TRUST, trust)]
}

fn bytes(values: Vec<(&str, String)>) -> BTreeMap<String, Vec<u8>> {
    values.into_iter().map(|(key, value)| (key.to_owned(), value.into_bytes())).collect()
}

/// The plane whose CA this action replaces, if members and clients may already use the old CA.
pub fn replaced(context: &Context<'_>, action: &Action) -> Option<Plane> {
    let Action::Apply(Child::Secret(kind)) = action else { return None };
    let SecretKind::Authority(plane) = *kind else { return None };
    let is_kept = context.observation.secrets.sound_authority(*kind, Timestamp::now()).is_some();
    (is_known(context) && !is_kept).then_some(plane)
}

/// Whether the cluster is bootstrapped, so that members and clients may hold files from the current CAs.
fn is_known(context: &Context<'_>) -> bool {
    context.observation.observed.record.record().is_some_and(|record| record.phase == Phase::Founded)
}

fn document_of(
    desired: &Desired,
    secrets: &Secrets,
    kind: SecretKind,
    is_known: bool,
    now: Timestamp,
) -> Result<Value, Error> {
    Ok(manifest(desired, kind, content(desired, secrets, kind, is_known, now)?))
}

fn manifest(desired: &Desired, kind: SecretKind, content: BTreeMap<String, Vec<u8>>) -> Value {
    let mut metadata = json!({
        "name": kind.name(desired),
        "namespace": desired.namespace,
        "labels": labels(desired),
        "annotations": {ANNOTATION_OWNER_UID: desired.uid},
    });
    if !kind.is_retained() {
        metadata["ownerReferences"] = json!([owner_reference(desired)]);
    }
    let data: BTreeMap<String, String> =
        content.into_iter().map(|(key, value)| (key, STANDARD.encode(value))).collect();
    json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data})
}

/// Computes a Secret's data. A CA that can still sign is kept unchanged, so applying it only adopts it.
fn content(
    desired: &Desired,
    secrets: &Secrets,
    kind: SecretKind,
    is_known: bool,
    now: Timestamp,
) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    if let Some(values) = secrets.sound_authority(kind, now) {
        return Ok(values);
    }
    let values = match kind {
        SecretKind::Authority(plane) => {
            let made = tls::authority(desired, plane, now)?;
            let trust = made.certificate.clone();
            let mut values = pair(made, trust);
            values.extend(is_known.then(|| (REPLACED_AT, whole_seconds(now).0.to_string())));
            values
        }
        SecretKind::Leaf(leaf) => {
            // `needed` lists CAs before leaves, so the CA has been observed. Otherwise the action fails.
            let authority = secrets.authority(leaf.plane()).ok_or(Error::NoMember)?;
            let other = secrets.counterpart(leaf);
            let Held { leaf, trust } = tls::rotate(desired, leaf, &authority, secrets.held(leaf), other.as_ref(), now)?;
            pair(leaf, trust)
        }
        SecretKind::Token => vec![(TOKEN, tls::token())],
    };
    Ok(bytes(values))
}

#[cfg(test)]
mod tests;
