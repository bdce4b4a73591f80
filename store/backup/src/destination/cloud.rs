//! Code shared by the clients of all clouds: HTTP settings, trusted CAs, and the selection of credentials from
//! environment variables.

use std::fmt::Debug;
use std::sync::Arc;

use object_store::list::PaginatedListStore;
use object_store::multipart::MultipartStore;
use object_store::{ObjectStore, RetryConfig};
use quorate_tls::{AsGo, Roots};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use super::retry::Attempts;
use super::transport::Connector;
use super::{Access, Error};

/// The operations that all clouds have, and a directory does not.
pub(super) trait Bucket: ObjectStore + MultipartStore + PaginatedListStore + Debug {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Bucket for T {}

/// How a client sends its requests.
pub(super) struct Settings {
    pub retries: RetryConfig,
    pub connector: Connector,
}

impl Settings {
    /// `endpoints` are the URLs that the user has configured instead of the cloud's own.
    ///
    /// # Errors
    /// The CA bundle cannot be read.
    pub fn new(access: &Access, attempts: &Arc<Attempts>, endpoints: &[Option<&str>]) -> Result<Settings, Error> {
        let allows_http = endpoints.iter().flatten().any(|endpoint| endpoint.starts_with("http://"));
        Ok(Settings {
            // `Attempts` retries instead.
            retries: RetryConfig { max_retries: 0, ..RetryConfig::default() },
            connector: Connector { tls: tls(roots(access)?), allows_http, attempts: attempts.clone() },
        })
    }
}

/// The CAs of the system, and those in `AWS_CA_BUNDLE`.
fn roots(access: &Access) -> Result<Roots, Error> {
    let mut roots = Roots::from_parsable(rustls_native_certs::load_native_certs().certs);
    if let Some(file) = access.variable("AWS_CA_BUNDLE") {
        let unusable = |reason: String| Error::CaBundle { file: file.clone(), reason };
        let pem = std::fs::read(&file).map_err(|error| unusable(error.to_string()))?;
        for certificate in CertificateDer::pem_slice_iter(&pem) {
            let certificate = certificate.map_err(|error| unusable(error.to_string()))?;
            roots.add(certificate).map_err(|error| unusable(error.to_string()))?;
        }
    }
    Ok(roots)
}

/// Verifies servers as Go does, which accepts a trusted self-signed certificate even if it is marked as a CA.
fn tls(roots: Roots) -> ClientConfig {
    let provider = Arc::new(quorate_tls::provider());
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let builder = builder.expect("the provider supports TLS 1.2 and 1.3");
    let builder = match AsGo::of_servers(roots, provider) {
        Ok(verifier) => builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)),
        // There is no CA at all. Every certificate is rejected, but plain HTTP works.
        Err(_) => builder.with_root_certificates(RootCertStore::empty()),
    };
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config
}

/// A source of credentials: whether it is allowed, and the variables that it needs, each with the corresponding client
/// setting.
pub type Way<'a, K> = (bool, &'a [(&'a str, K)]);

/// The settings of the first source whose variables are all set.
///
/// # Errors
/// No source is complete. The client would then query the instance metadata service automatically; `needed` says what
/// to set instead.
pub fn credentials<K: Copy>(
    url: &str,
    access: &Access,
    ways: &[Way<'_, K>],
    needed: &'static str,
) -> Result<Vec<(K, String)>, Error> {
    let read = |variables: &[(&str, K)]| -> Option<Vec<(K, String)>> {
        variables.iter().map(|(name, key)| Some((*key, access.variable(name)?))).collect()
    };
    let found = ways.iter().filter(|(is_allowed, _)| *is_allowed).find_map(|(_, variables)| read(variables));
    found.ok_or_else(|| Error::NoCredentials { url: url.to_owned(), needed })
}
