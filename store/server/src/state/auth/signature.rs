//! JWT signatures (RFC 7518, 3.1) for every algorithm that etcd supports. ring signs and verifies, except for the keys
//! that it does not support: P-521, and RSA keys of more than 4096 bits.

use std::path::{Path, PathBuf};

use p521::ecdsa::signature::{Signer as _, Verifier as _};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey, VerificationAlgorithm,
};
use rustls::SignatureScheme;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::config::{Jwt, SignMethod};

/// Why the JWT keys cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--auth-token: cannot read {}: {source}", .path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error(
        "--auth-token: {} holds no {what} for {method} in PEM format: use a key that matches the sign-method",
        .path.display()
    )]
    Key { path: PathBuf, what: &'static str, method: SignMethod },
    #[error("--auth-token: missing key: {method} needs {needed}")]
    Missing { method: SignMethod, needed: &'static str },
    #[error("--auth-token: priv-key and pub-key do not match")]
    Mismatch,
}

enum Private {
    Hmac(hmac::Key),
    Rsa { signer: Box<dyn rustls::sign::Signer>, public: Vec<u8> },
    Ecdsa(EcdsaKeyPair),
    P521(Box<p521::ecdsa::SigningKey>),
    Ed25519(Ed25519KeyPair),
}

/// Verifies signatures, and signs if it has a private key.
pub struct Keys {
    method: SignMethod,
    private: Option<Private>,
    /// The public key in the algorithm's format: a curve point, or the RSA modulus and exponent in DER. Empty for HMAC.
    public: Vec<u8>,
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// The first PEM block other than `EC PARAMETERS`, which openssl writes before a key.
fn pem(text: &[u8]) -> Option<Vec<u8>> {
    let mut parts = Pem::iter_from_buffer(text).filter_map(Result::ok);
    parts.find(|part| part.label != "EC PARAMETERS").map(|part| part.contents)
}

/// A key on one of ring's curves, in either of the forms that openssl writes.
fn ecdsa(algorithm: &'static EcdsaSigningAlgorithm, der: &[u8]) -> Option<Private> {
    let key = quorate_tls::with_public_key(der)?;
    EcdsaKeyPair::from_pkcs8(algorithm, key.secret_der(), &SystemRandom::new()).ok().map(Private::Ecdsa)
}

fn rsa(method: SignMethod, der: Vec<u8>) -> Option<Private> {
    let key = quorate_tls::provider().key_provider.load_private_key(der.try_into().ok()?).ok()?;
    let info = key.public_key()?;
    let public = SubjectPublicKeyInfo::from_der(&info).ok()?.1.subject_public_key.data.to_vec();
    Some(Private::Rsa { signer: key.choose_scheme(&[rsa_scheme(method)?])?, public })
}

impl Private {
    /// `None` when the file holds no key for this method.
    fn parse(method: SignMethod, file: &[u8]) -> Option<Private> {
        use SignMethod::{ES256, ES384, ES512, EdDSA, HS256, HS384, HS512};
        let digest = match method {
            HS256 => Some(hmac::HMAC_SHA256),
            HS384 => Some(hmac::HMAC_SHA384),
            HS512 => Some(hmac::HMAC_SHA512),
            _ => None,
        };
        if let Some(digest) = digest {
            // The secret is the whole file, including a trailing newline.
            return (!file.is_empty()).then(|| Private::Hmac(hmac::Key::new(digest, file)));
        }
        let der = pem(file)?;
        match method {
            ES256 => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, &der),
            ES384 => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, &der),
            ES512 => p521::SecretKey::from_der(&der).ok().map(|key| Private::P521(Box::new(key.into()))),
            EdDSA => Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).ok().map(Private::Ed25519),
            _ => rsa(method, der),
        }
    }

    fn public(&self) -> Vec<u8> {
        match self {
            Private::Hmac(_) => Vec::new(),
            Private::Rsa { public, .. } => public.clone(),
            Private::Ecdsa(pair) => pair.public_key().as_ref().to_vec(),
            Private::P521(key) => key.verifying_key().to_sec1_point(false).as_bytes().to_vec(),
            Private::Ed25519(pair) => pair.public_key().as_ref().to_vec(),
        }
    }
}

/// Extracts the key from a certificate, a public key, or a PKCS#1 RSA public key. Returns `None` if it does not suit
/// this method.
fn public(method: SignMethod, file: &[u8]) -> Option<Vec<u8>> {
    let der = pem(file)?;
    let bits = |info: &SubjectPublicKeyInfo<'_>| info.subject_public_key.data.to_vec();
    let key = if let Ok((_, info)) = SubjectPublicKeyInfo::from_der(&der) {
        bits(&info)
    } else if let Ok((_, certificate)) = x509_parser::parse_x509_certificate(&der) {
        bits(certificate.public_key())
    } else {
        der
    };
    let point_bytes = match method {
        SignMethod::ES256 => Some(1 + 2 * 32),
        SignMethod::ES384 => Some(1 + 2 * 48),
        SignMethod::ES512 => Some(1 + 2 * 66),
        SignMethod::EdDSA => Some(signature::ED25519_PUBLIC_KEY_LEN),
        _ => None,
    };
    let fits = match point_bytes {
        Some(bytes) => key.len() == bytes,
        None => RSAPublicKey::from_der(&key).is_ok(),
    };
    fits.then_some(key)
}

impl Keys {
    /// Reads the key files.
    ///
    /// # Errors
    /// A file is unreadable or holds no suitable key, the two keys do not match, or no key is configured.
    pub fn load(settings: &Jwt) -> Result<Keys, Error> {
        let method = settings.method;
        let wrong = |path: &Path, what| Error::Key { path: path.to_owned(), what, method };
        let private = match &settings.private_key {
            Some(path) => Some(Private::parse(method, &read(path)?).ok_or_else(|| wrong(path, "private key"))?),
            None if method.is_hmac() => {
                return Err(Error::Missing { method, needed: "priv-key, a file with the secret" });
            }
            None => None,
        };
        let given = match &settings.public_key {
            Some(path) if !method.is_hmac() => {
                Some(public(method, &read(path)?).ok_or_else(|| wrong(path, "certificate or public key"))?)
            }
            _ => None,
        };
        let public = match (given, private.as_ref().map(Private::public)) {
            (Some(given), Some(own)) if given != own => return Err(Error::Mismatch),
            (Some(public), _) | (None, Some(public)) => public,
            (None, None) => {
                return Err(Error::Missing { method, needed: "priv-key, or pub-key for verification only" });
            }
        };
        Ok(Keys { method, private, public })
    }

    /// `None` without a private key.
    pub fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self.private.as_ref()? {
            Private::Hmac(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Private::Rsa { signer, .. } => signer.sign(message).ok(),
            Private::Ecdsa(pair) => pair.sign(&random, message).ok().map(|signed| signed.as_ref().to_vec()),
            Private::P521(key) => {
                let signed: p521::ecdsa::Signature = key.try_sign(message).ok()?;
                Some(signed.to_bytes().to_vec())
            }
            Private::Ed25519(pair) => Some(pair.sign(message).as_ref().to_vec()),
        }
    }

    pub fn is_signed(&self, message: &[u8], signed: &[u8]) -> bool {
        if let Some(Private::Hmac(key)) = &self.private {
            return hmac::verify(key, message, signed).is_ok();
        }
        if self.method == SignMethod::ES512 {
            let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(&self.public);
            let signed = p521::ecdsa::Signature::from_slice(signed);
            return matches!((key, signed), (Ok(key), Ok(signed)) if key.verify(message, &signed).is_ok());
        }
        verification(self.method)
            .is_some_and(|algorithm| UnparsedPublicKey::new(algorithm, &self.public).verify(message, signed).is_ok())
    }
}

fn rsa_scheme(method: SignMethod) -> Option<SignatureScheme> {
    Some(match method {
        SignMethod::RS256 => SignatureScheme::RSA_PKCS1_SHA256,
        SignMethod::RS384 => SignatureScheme::RSA_PKCS1_SHA384,
        SignMethod::RS512 => SignatureScheme::RSA_PKCS1_SHA512,
        SignMethod::PS256 => SignatureScheme::RSA_PSS_SHA256,
        SignMethod::PS384 => SignatureScheme::RSA_PSS_SHA384,
        SignMethod::PS512 => SignatureScheme::RSA_PSS_SHA512,
        _ => return None,
    })
}

/// ring's verification algorithm for an asymmetric method.
fn verification(method: SignMethod) -> Option<&'static dyn VerificationAlgorithm> {
    Some(match method {
        SignMethod::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
        SignMethod::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
        SignMethod::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
        SignMethod::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
        SignMethod::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
        SignMethod::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
        SignMethod::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
        SignMethod::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
        SignMethod::EdDSA => &signature::ED25519,
        SignMethod::ES512 | SignMethod::HS256 | SignMethod::HS384 | SignMethod::HS512 => return None,
    })
}
