//! Builds the contents of a cluster's Secrets: CAs, leaf certificates and the admin token.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::crd::whole_seconds;
use crate::desired::Desired;
use crate::observe::{LEAF_CERTIFICATE, PRIVATE_KEY, REPLACED_AT, Secrets, TOKEN, TRUST};
use crate::observed::Child;
use crate::plan::Action;
use crate::record::Phase;
use crate::render::{ANNOTATION_OWNER_UID, labels, owner_reference};
use crate::tls::{self, Held, Pair, Plane, SecretKind};

use super::{Context, Error};

/// Builds the manifest of a Secret.
pub(super) fn document(context: &Context<'_>, kind: SecretKind) -> Result<Value, Error> {
    let (secrets, is_known) = (&context.observation.secrets, is_known(context));
    document_of(context.desired, secrets, kind, is_known, Timestamp::now())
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
    let mut metadata = json!({
        "name": kind.name(desired),
        "namespace": desired.namespace,
        "labels": labels(desired),
        "annotations": {ANNOTATION_OWNER_UID: desired.uid},
    });
    if !kind.is_retained() {
        metadata["ownerReferences"] = json!([owner_reference(desired)]);
    }
    let content = content(desired, secrets, kind, is_known, now)?;
    let data: BTreeMap<String, String> =
        content.into_iter().map(|(key, value)| (key, STANDARD.encode(value))).collect();
    Ok(json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data}))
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
    let pair =
        |pair: Pair, trust: String| vec![(LEAF_CERTIFICATE, pair.certificate), (PRIVATE_KEY, pair.key), (TRUST, trust)];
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
    Ok(values.into_iter().map(|(key, value)| (key.to_owned(), value.into_bytes())).collect())
}

#[cfg(test)]
mod tests;
