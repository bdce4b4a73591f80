//! Renders the Certificate by which cert-manager issues the members' certificate of one plane.

use std::net::IpAddr;

use serde_json::{Value, json};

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
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
        },
    })))
}
