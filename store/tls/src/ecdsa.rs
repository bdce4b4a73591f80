//! The parts of ECDSA that ring lacks: the curve P-521, SHA-512 on the other curves, and private keys without their public key.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, SigningKey};
use p521::pkcs8::der::Encode;
use p521::pkcs8::{AssociatedOid, PrivateKeyInfoRef};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sec1::EcPrivateKey;
use sha2::{Digest, Sha256, Sha384, Sha512};

/// The only TLS scheme for P-521.
pub(crate) const P521_SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

macro_rules! verification {
    ($curve:ident, $key_id:ident, $digest:ident, $signature_id:ident) => {
        &Verification {
            key_id: alg_id::$key_id,
            signature_id: alg_id::$signature_id,
            verify: |key, message, signature| {
                let signature = $curve::ecdsa::Signature::from_der(signature)?;
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(&$digest::digest(message), &signature)
            },
        }
    };
}

/// The first one is that of [`P521_SCHEME`]. Certificates may be signed with any digest.
pub(crate) const P521_VERIFICATIONS: &[&dyn SignatureVerificationAlgorithm] = &[
    verification!(p521, ECDSA_P521, Sha512, ECDSA_SHA512),
    verification!(p521, ECDSA_P521, Sha384, ECDSA_SHA384),
    verification!(p521, ECDSA_P521, Sha256, ECDSA_SHA256),
];

pub(crate) const SHA512_VERIFICATIONS: &[&dyn SignatureVerificationAlgorithm] =
    &[verification!(p256, ECDSA_P256, Sha512, ECDSA_SHA512), verification!(p384, ECDSA_P384, Sha512, ECDSA_SHA512)];

/// Takes the public key, the message and the signature.
type Verify = fn(&[u8], &[u8], &[u8]) -> Result<(), p521::ecdsa::Error>;

#[derive(Debug)]
struct Verification {
    key_id: AlgorithmIdentifier,
    signature_id: AlgorithmIdentifier,
    verify: Verify,
}

impl SignatureVerificationAlgorithm for Verification {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        (self.verify)(public_key, message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key_id
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature_id
    }
}

/// Encodes a P-256 or P-384 private key with its public key, which ring requires and Java omits. `None` for any other key.
pub fn with_public_key(der: &[u8]) -> Option<PrivateKeyDer<'static>> {
    use p521::pkcs8::EncodePrivateKey;
    let der = &unpadded(der)?;
    let pkcs8 = match p256::SecretKey::from_der(der) {
        Ok(key) => key.to_pkcs8_der(),
        Err(_) => p384::SecretKey::from_der(der).ok()?.to_pkcs8_der(),
    };
    Some(PrivateKeyDer::Pkcs8(pkcs8.ok()?.as_bytes().to_vec().into()))
}

/// Converts a key to SEC 1 with its curve, and with a scalar of the curve's length. GnuTLS adds a leading zero, and others omit some.
fn unpadded(der: &[u8]) -> Option<Vec<u8>> {
    let info = PrivateKeyInfoRef::try_from(der).ok();
    let key = EcPrivateKey::try_from(info.as_ref().map_or(der, |info| info.private_key.as_bytes())).ok()?;
    let curve = info.and_then(|info| info.algorithm.parameters_oid().ok()).or_else(|| key.parameters?.named_curve())?;
    let lengths = [(p256::NistP256::OID, 32_usize), (p384::NistP384::OID, 48), (p521::NistP521::OID, 66)];
    let (_, length) = lengths.into_iter().find(|(known, _)| *known == curve)?;
    let digits = &key.private_key[key.private_key.iter().position(|byte| *byte != 0)?..];
    let scalar = [&vec![0; length.checked_sub(digits.len())?], digits].concat();
    EcPrivateKey { private_key: &scalar, parameters: Some(curve.into()), public_key: None }.to_der().ok()
}

/// Parses PKCS #8 or SEC 1; `None` if it is not a P-521 key.
pub(crate) fn p521_key(der: &[u8]) -> Option<Arc<dyn rustls::sign::SigningKey>> {
    Some(Arc::new(Key(Arc::new(p521::SecretKey::from_der(&unpadded(der)?).ok()?.into()))))
}

#[derive(Debug, Clone)]
struct Key(Arc<SigningKey>);

impl rustls::sign::SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn rustls::sign::Signer>> {
        offered.contains(&P521_SCHEME).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(rustls::sign::public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl rustls::sign::Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature = self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        P521_SCHEME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_zeros_of_a_scalar_do_not_matter() {
        let key = |zeros: usize| {
            let (scalar, parameters) = ([vec![0; zeros], vec![0x80; 31]].concat(), Some(p256::NistP256::OID.into()));
            with_public_key(&EcPrivateKey { private_key: &scalar, parameters, public_key: None }.to_der().unwrap())
                .unwrap()
        };
        assert!(key(0) == key(1) && key(1) == key(2));
    }
}
