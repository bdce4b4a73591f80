//! Requests the users' certificates from cert-manager. The Certificates are in the cluster's namespace, where its Issuer is.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::{Value, json};

use super::io::Live;
use crate::controller::Error;
use crate::crd::LABEL_CLUSTER;
use crate::crd::user::QuorateUser;
use crate::desired::hash;
use crate::kubernetes::{api_of, plain};
use crate::observed::Child;
use crate::tls::Plane;
use crate::users::secret::{self, External};
use crate::{act, observe, render, users};

const KIND: Child = Child::Certificate(Plane::Clients);

/// Applies the Certificates of these users, deletes all others, and adds the issued ones to `external`. Returns the problems.
pub(super) async fn reconcile(live: &Live<'_>, all: &[&QuorateUser], external: Option<&mut External>) -> Vec<String> {
    let (context, is_wanted) = (&live.context, external.is_some());
    if context.desired.deleting || !context.observation.secrets.is_staged(context.desired, Plane::Clients) {
        return Vec::new();
    }
    // Without `issuerRef`, cert-manager need not be installed.
    let failed = |error: Error| {
        Vec::from_iter(is_wanted.then(|| format!("cannot request the users' Certificates: {}", plain(&error))))
    };
    try_reconcile(live, all, external).await.unwrap_or_else(failed)
}

async fn try_reconcile(
    live: &Live<'_>,
    all: &[&QuorateUser],
    mut external: Option<&mut External>,
) -> Result<Vec<String>, Error> {
    let (context, desired) = (&live.context, live.context.desired);
    let written = |source: kube::Error| Error::Act { action: "Apply", source: source.into() };
    let (selector, prefix) =
        (ListParams::default().labels(&format!("{LABEL_CLUSTER}={}", desired.name)), format!("{}-user-", desired.name));
    let listed =
        api_of(context.client, &desired.namespace, KIND.kind()).list(&selector).await.map_err(Error::Observe)?;
    let mut unused: BTreeMap<String, Value> = listed.iter().map(|one| (one.name_any(), json!(one))).collect();
    unused.retain(|name, certificate| name.starts_with(&prefix) && render::is_ours(desired, certificate));
    let mut problems = Vec::new();
    for &object in all {
        let (Some(external), Ok(user), false) =
            (&mut external, users::authorize(desired, object), users::uses_password(desired, object))
        else {
            continue;
        };
        // cert-manager does not reissue a certificate when its CA changes.
        let name = format!("{prefix}{}", hash(&json!([user.name, external.issuer.anchors])));
        let Some(wanted) = render::user_certificate(desired, &name, &user.name, secret::lifetime(object)) else {
            continue;
        };
        let current = unused.remove(&name).unwrap_or_default();
        live.shared.check_lease()?;
        if render::holds(&current, &wanted).is_err() {
            act::users::apply(context, &KIND, &wanted).await.map_err(written)?;
        }
        let issued = observe::users::cluster_secret(context.client, desired, &name).await.map_err(Error::Observe)?;
        if !current.is_null() && issued.as_ref().is_some_and(|issued| issued.owner_references().is_empty()) {
            act::users::own_issued_secret(context, &name, &current).await.map_err(written)?;
        }
        let pair = issued
            .map(|issued| secret::stored(&issued).held.leaf)
            .filter(|pair| external.accepts(&user.name, pair, Timestamp::now()));
        let unusable = || {
            pair.is_none().then(|| {
                format!("Secret {name} has no current client certificate for {} from the members' CA", user.name)
            })
        };
        let problem = observe::not_issued(&name, &current).map(|problem| problem.message).or_else(unusable);
        problems.extend(
            problem.map(|why| format!("{}/{}: {why}", object.namespace().unwrap_or_default(), object.name_any())),
        );
        external.issued.extend(pair.map(|pair| (user.name, pair)));
    }
    for name in unused.into_keys() {
        live.shared.check_lease()?;
        act::users::delete_certificate(context, &name).await.map_err(written)?;
    }
    Ok(problems)
}
