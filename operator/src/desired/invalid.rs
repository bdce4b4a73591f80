//! The desired state of a cluster with an invalid spec: everything stays as it is. Essential work such as certificate
//! renewal continues, and the object can still be deleted.

use crate::crd::{
    ANNOTATION_ADOPT, ANNOTATION_PLAINTEXT_PEERS, LimitsSpec, QuorateCluster, RaftSpec, RepairSpec, UpdateSpec,
    quantity,
};

use super::{Desired, Error, is_server_name, timers};

/// Substitute for a size that cannot be parsed.
const SIZE: &str = "1Gi";

impl Desired {
    /// Parses only what holds regardless of the rest of the spec: names, TLS modes, the WAL location and volume
    /// retention. Independent settings, such as backups, are kept too.
    pub fn parse_certain(object: &QuorateCluster) -> Result<Self, Error> {
        let mut object = object.clone();
        let annotations = object.metadata.annotations.get_or_insert_default();
        annotations.remove(ANNOTATION_ADOPT);
        annotations.insert(ANNOTATION_PLAINTEXT_PEERS.to_owned(), "true".to_owned());
        let spec = &mut object.spec;
        (spec.replicas, spec.version, spec.image.digest) = (1, "0.0.0".to_owned(), None);
        let is_invalid = |size: &str| quantity::bytes(size).is_err();
        let wal = spec.storage.wal_storage.as_mut().map(|wal| &mut wal.size);
        for size in wal.into_iter().chain([&mut spec.storage.size]).filter(|size| is_invalid(size)) {
            *size = SIZE.to_owned();
        }
        spec.storage.max_size.take_if(|size| is_invalid(size));
        if timers(&spec.raft).is_none() {
            spec.raft = RaftSpec::default();
        }
        spec.limits = LimitsSpec::default();
        (spec.update, spec.repair) = (UpdateSpec::default(), RepairSpec::default());
        // `render::drift` leaves the NetworkPolicy as it is.
        (spec.pods, spec.server, spec.observability, spec.network_policy) = Default::default();
        // The valid names stay in the certificates.
        spec.tls.server_names.retain(|name| is_server_name(name));
        Self::parse(&object)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::fixture;

    #[test]
    fn invalid_spec_keeps_the_current_state() {
        let object = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
            "metadata": {"name": "main", "namespace": "team", "uid": "uid-1", "generation": 2},
            "spec": {
                "replicas": 4, "version": "9.0.0", "hibernated": true,
                "storage": {"size": "big", "walStorage": {"size": "bigger"}},
                "backup": {"destination": {"s3": {"bucket": "b"}}},
            },
        });
        let object: QuorateCluster = serde_json::from_value(object).unwrap();
        let invalid = Desired::parse(&object).unwrap_err().to_string();
        let desired = Desired { invalid: Some(invalid), ..Desired::parse_certain(&object).unwrap() };
        let before = fixture::desired_with_wal(3);
        let mut observed = fixture::running(&before, 3);
        observed.volumes.get_mut(&1).unwrap().request = "2Gi".to_owned();
        let kept = desired.kept(&observed);
        assert_eq!((kept.replicas, kept.hibernated, &kept.template), (3, false, &before.template));
        assert_eq!((kept.timers, kept.limits), (before.timers, before.limits));
        let wal = kept.storage.wal.as_ref().map(|wal| wal.size.as_str());
        assert_eq!((kept.storage.size.as_str(), wal), ("2Gi", Some("1Gi")));
        assert!(kept.backup.is_some(), "backups continue");
        assert_eq!(before.clone().kept(&observed), before, "one that can be acted on stays what it is");
    }
}
