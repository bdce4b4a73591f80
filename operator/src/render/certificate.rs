//! Renders the Certificates by which cert-manager issues the certificates of members and of users.

use std::net::IpAddr;

use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::crd::tls::KeyAlgorithm;
use crate::desired::Desired;
use crate::desired::certificates::Source;
use crate::tls::{Plane, names};

use super::{metadata, with_hash};

pub(super) fn certificate(desired: &Desired, plane: Plane) -> Option<Value> {
    let Source::CertManager(issuer) = plane.source(desired) else { return None };
    let (addresses, names): (Vec<String>, Vec<String>) =
        names(desired, plane.presented()).into_iter().partition(|name| name.parse::<IpAddr>().is_ok());
    let (name, mut usages) = (plane.issued_name(desired), vec!["digital signature", "server auth"]);
    usages.extend((plane == Plane::Peers).then_some("client auth"));
    Some(with_hash(json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": metadata(desired, &name),
        "spec": {
            "secretName": name,
            "issuerRef": issuer,
            "commonName": name,
            "dnsNames": names,
            "ipAddresses": addresses,
            "usages": usages,
            "privateKey": private_key(desired, plane),
        },
    })))
}

pub(crate) fn user_certificate(desired: &Desired, name: &str, user: &str, lifetime: SignedDuration) -> Option<Value> {
    let Source::CertManager(issuer) = Plane::Clients.source(desired) else { return None };
    Some(with_hash(json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": metadata(desired, name),
        "spec": {
            "secretName": name,
            "issuerRef": issuer,
            "commonName": user,
            "duration": format!("{}h0m0s", lifetime.as_hours()),
            "usages": ["digital signature", "client auth"],
            "privateKey": private_key(desired, Plane::Clients),
        },
    })))
}

fn private_key(desired: &Desired, plane: Plane) -> Value {
    let key = if plane == Plane::Peers { desired.certificates.peer_key } else { desired.certificates.client_key };
    let (algorithm, size) = match key {
        KeyAlgorithm::Ecdsa256 => ("ECDSA", 256),
        KeyAlgorithm::Ecdsa384 => ("ECDSA", 384),
        KeyAlgorithm::Rsa2048 => ("RSA", 2_048),
        KeyAlgorithm::Rsa3072 => ("RSA", 3_072),
        KeyAlgorithm::Rsa4096 => ("RSA", 4_096),
    };
    json!({"algorithm": algorithm, "size": size, "rotationPolicy": "Always"})
}
