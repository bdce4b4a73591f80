//! The `--standby-…` flags: the cluster that this one follows until it is promoted.

use std::path::PathBuf;

use super::discovery::{self, RegistryEndpoint, RegistryUser};
use super::error::Error;
use super::parse::Values;
use super::tls::Pair;

/// How to reach the source of a standby.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbySource {
    /// Never empty.
    pub endpoints: Vec<RegistryEndpoint>,
    /// The client certificate for TLS endpoints.
    pub certificate: Option<Pair>,
    /// `None`: the system CAs.
    pub trusted_ca: Option<PathBuf>,
    pub user: Option<RegistryUser>,
    /// Whether writes and lease calls are rejected instead of forwarded.
    pub read_only: bool,
}

pub(super) fn source(values: &Values) -> Result<Option<StandbySource>, Error> {
    let endpoints = values.list("standby-source");
    if endpoints.is_empty() {
        let others = ["standby-cacert", "standby-cert", "standby-key", "standby-user", "standby-read-only"];
        let given = others.into_iter().find(|name| values.is_given(name));
        return given.map_or(Ok(None), |name| Err(Error::Requires { name, missing: "standby-source" }));
    }
    let (certificate, trusted_ca) =
        (discovery::pair(values, "standby-cert", "standby-key")?, values.path("standby-cacert"));
    let is_secure = certificate.is_some() || trusted_ca.is_some();
    let endpoint =
        |text: &String| discovery::endpoint(text, is_secure).map_err(|_| Error::StandbyEndpoint(text.clone()));
    Ok(Some(StandbySource {
        endpoints: endpoints.iter().map(endpoint).collect::<Result<_, _>>()?,
        certificate,
        trusted_ca,
        user: discovery::user(&values.text("standby-user"), values.text("standby-password")),
        read_only: values.bool("standby-read-only"),
    }))
}
