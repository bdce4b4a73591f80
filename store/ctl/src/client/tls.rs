//! Client TLS: the CA that verifies servers, and the client's own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_tls::{AnyServer, AsGo, Roots, ShortKey};
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Paths of PEM files. Without a CA, connections need `skip_verify`: there is no fallback to the system's roots,
/// because a cluster's servers are signed by its own CA.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    pub ca: Option<PathBuf>,
    /// The certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Accepts any server certificate; for tests only.
    pub skip_verify: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    HalfIdentity { key: String, cert: String },
    #[error("open {}: {}", .path.display(), reason(.source))]
    Open { path: PathBuf, source: std::io::Error },
    #[error("{} holds no {what} in PEM: {source}", .path.display())]
    Pem { path: PathBuf, what: &'static str, source: rustls_pki_types::pem::Error },
    #[error("{} holds a certificate that cannot be used: {source}", .path.display())]
    Certificate { path: PathBuf, source: rustls::Error },
    #[error("{} cannot be used: {short}", .path.display())]
    ShortKey { path: PathBuf, short: ShortKey },
    #[error("no CA to verify servers with: pass --cacert, or --insecure-skip-tls-verify for tests")]
    NoCa,
    #[error("TLS cannot be set up: {}", setup_reason(.0))]
    Setup(#[from] rustls::Error),
}

fn setup_reason(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InconsistentKeys(_) => "--key is not the key that --cert was issued for".to_owned(),
        other => other.to_string(),
    }
}

/// The OS error text without Rust's `(os error N)` suffix, as other tools print it.
pub(crate) fn reason(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::NotFound => "no such file or directory".into(),
        std::io::ErrorKind::PermissionDenied => "permission denied".into(),
        _ => error.to_string(),
    }
}

/// Reads the files and builds the rustls configuration for HTTP/2.
pub fn config(options: &Options) -> Result<ClientConfig, Error> {
    let provider = Arc::new(quorate_tls::provider());
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let identity = options.identity.as_ref().map(|(cert, key)| identity(cert, key)).transpose()?;
    let builder = if options.skip_verify {
        builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer::new(provider.signature_verification_algorithms)))
    } else {
        let ca = options.ca.as_ref().ok_or(Error::NoCa)?;
        let verifier = AsGo::of_servers(roots(ca)?, provider.clone())
            .map_err(|error| Error::Setup(rustls::Error::General(error.to_string())))?;
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    };
    let mut config = match identity {
        Some((chain, key)) => {
            let pair = quorate_tls::pair(chain, key, &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

fn roots(path: &Path) -> Result<Roots, Error> {
    let mut roots = Roots::default();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|source| Error::Certificate { path: path.into(), source })?;
    }
    Ok(roots)
}

fn identity(cert: &Path, key: &Path) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Error> {
    let chain = certificates(cert)?;
    if let Some(short) = ShortKey::of(&chain[0]) {
        return Err(Error::ShortKey { path: cert.into(), short });
    }
    let pem = read(key)?;
    let key = PrivateKeyDer::from_pem_slice(&pem).map_err(|source| Error::Pem {
        path: key.into(),
        what: "private key",
        source,
    })?;
    Ok((chain, key))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = read(path)?;
    let error = |source| Error::Pem { path: path.into(), what: "certificate", source };
    let certificates = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>().map_err(error)?;
    if certificates.is_empty() {
        return Err(error(rustls_pki_types::pem::Error::NoItemsFound));
    }
    Ok(certificates)
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|source| Error::Open { path: path.into(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_named() {
        let options = Options { ca: Some("/nonexistent".into()), ..Options::default() };
        assert_eq!(config(&options).unwrap_err().to_string(), "open /nonexistent: no such file or directory");
    }

    #[test]
    fn without_a_ca_only_skipping_verification_works() {
        assert!(matches!(config(&Options::default()), Err(Error::NoCa)));
        let config = config(&Options { skip_verify: true, ..Options::default() }).unwrap();
        assert_eq!(config.alpn_protocols, [b"h2".to_vec()]);
    }
}
