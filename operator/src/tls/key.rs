//! Private keys in any of the PEM formats that users' tools write: PKCS #8, PKCS #1 and SEC 1.

use rcgen::SignatureAlgorithm;
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::Signer;

use super::inspect;

/// The key of a certificate.
pub(super) struct Key {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    public: Vec<u8>,
}

impl Key {
    /// `None` if the key is unreadable, of an unsupported type, or not that of the certificate.
    pub(super) fn of(certificate: &str, key: &str) -> Option<Self> {
        let der = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?;
        let key = quorate_tls::provider().key_provider.load_private_key(der).ok()?;
        let public = inspect(certificate, |certificate| {
            let info = certificate.public_key();
            (*key.public_key()? == *info.raw).then(|| info.subject_public_key.data.to_vec())
        })??;
        let schemes = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ];
        let (signer, algorithm) =
            schemes.into_iter().find_map(|(scheme, algorithm)| Some((key.choose_scheme(&[scheme])?, algorithm)))?;
        Some(Self { signer, algorithm, public })
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}
