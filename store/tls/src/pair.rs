//! Pairs a certificate chain with its private key, for one side of a connection.

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use crate::sanitized::readable;

/// Loads the key of the first certificate.
///
/// # Errors
/// `InconsistentKeys` if the key does not belong to the certificate, otherwise what is wrong with one of them.
pub fn pair(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, Error> {
    let leaf = readable(chain.first().ok_or(Error::NoCertificatesPresented)?);
    let key = provider.key_provider.load_private_key(key)?;
    match CertifiedKey::new(vec![leaf], key.clone()).keys_match() {
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(CertifiedKey::new(chain, key)),
        Err(error) => Err(error),
    }
}
