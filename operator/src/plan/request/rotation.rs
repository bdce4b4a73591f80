//! Rotates one of the operator's CAs. The request only replaces the CA, and then waits for `tls::staged`.

use crate::desired::certificates::Source;
use crate::plan::{Action, Step};
use crate::reason::RequestReason;
use crate::tls::{Plane, SecretKind, needed};

use super::{Progress, Rejection, Request};

impl Request<'_> {
    pub(super) fn rotate_ca(&self, plane: Plane) -> Result<Progress, Rejection> {
        let (desired, observed) = (self.context.desired, self.context.observed);
        let (kind, trust) = (SecretKind::Authority(plane), &observed.trust);
        let name = kind.name(desired);
        let is_used = match plane.source(desired) {
            Source::Operator => needed(desired).contains(&kind),
            Source::Ca(_) => false,
            // It still signs the client certificates.
            Source::Secret(_) | Source::CertManager(_) => plane == Plane::Clients,
        };
        if !is_used {
            let message = format!(
                "the cluster does not use the CA {name}: TLS is disabled, or the certificates have another source, whose CA you rotate there"
            );
            return Err(Rejection(RequestReason::NotSupported, message));
        }
        let is_replaced = trust.rotated_by.get(&plane) == Some(&self.seen.uid);
        let ca = observed.authorities.iter().find(|ca| ca.name == name);
        Ok(match (trust.rotations.get(&plane), ca) {
            (Some(awaited), _) if is_replaced => Progress::Waits(awaited.clone()),
            (None, _) if is_replaced => {
                Progress::Complete(format!("the CA {name} was replaced, and the old one is no longer trusted"))
            }
            (Some(_), _) => Progress::Waits("waiting for an earlier change of this CA".to_owned()),
            (None, None) => Progress::Waits(format!("waiting for the CA {name}")),
            (None, Some(_)) if self.before().is_none() => Progress::Begins(String::new()),
            (None, Some(ca)) => {
                let (request_uid, resource_version) = (self.seen.uid.clone(), ca.resource_version.clone());
                Progress::Does(Step::act(
                    Action::RotateCa { plane, request_uid, resource_version },
                    "a QuorateOperation requested it",
                ))
            }
        })
    }
}
