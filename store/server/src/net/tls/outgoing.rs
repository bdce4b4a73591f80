//! TLS for connections to servers that are not members, such as the discovery cluster.

use std::path::Path;
use std::sync::Arc;

use quorate_tls::{AnyServer, AsGo};
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;

use super::Error;
use super::material::{certificates, load_pair, roots};
use super::read;
use crate::config::tls::Pair;

/// The configuration of a gRPC client that verifies servers against `ca`, or accepts any certificate if `any_server` is
/// set.
///
/// # Errors
/// The first file that cannot be used.
pub fn client(pair: Option<&Pair>, ca: Option<&Path>, any_server: bool) -> Result<ClientConfig, Error> {
    let provider = Arc::new(quorate_tls::provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let builder = match any_server {
        true => builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyServer::new(algorithms))),
        false => {
            let ca = ca.ok_or(Error::NoCa)?;
            let roots = roots(ca, &certificates("CA", ca, &read("CA", ca)?)?, true)?;
            let verifier = AsGo::of_servers(roots, provider.clone());
            let verifier = verifier.map_err(|error| Error::Ca { path: ca.to_owned(), reason: error.to_string() })?;
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    let mut config = match pair {
        Some(pair) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(load_pair(pair, &provider)?))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
