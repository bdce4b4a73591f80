//! Signs with RSA keys of more than 4096 bits, which ring only verifies.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rsa::pkcs1::DecodeRsaPrivateKey;
use rsa::pkcs8::{AssociatedOid, DecodePrivateKey, EncodePublicKey};
use rsa::traits::PublicKeyParts;
use rsa::{Pkcs1v15Sign, PrivateKey, Pss};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::sign::SigningKey;
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::digest::FixedOutputReset;
use sha2::{Digest, Sha256, Sha384, Sha512};

/// ring signs with the sizes 2048, 3072 and 4096. Go rejects larger keys than 8192 bits in a handshake.
const BITS: RangeInclusive<usize> = 2048..=8192;

type Sign = fn(&PrivateKey, &[u8]) -> rsa::Result<Vec<u8>>;

/// In the order of preference.
const SCHEMES: [(SignatureScheme, Sign); 6] = [
    (SignatureScheme::RSA_PSS_SHA512, pss::<Sha512>),
    (SignatureScheme::RSA_PSS_SHA384, pss::<Sha384>),
    (SignatureScheme::RSA_PSS_SHA256, pss::<Sha256>),
    (SignatureScheme::RSA_PKCS1_SHA512, pkcs1::<Sha512>),
    (SignatureScheme::RSA_PKCS1_SHA384, pkcs1::<Sha384>),
    (SignatureScheme::RSA_PKCS1_SHA256, pkcs1::<Sha256>),
];

fn pss<D: Digest + FixedOutputReset>(key: &PrivateKey, message: &[u8]) -> rsa::Result<Vec<u8>> {
    key.sign(Pss::<D>::new_blinded(), &D::digest(message))
}

fn pkcs1<D: Digest + AssociatedOid>(key: &PrivateKey, message: &[u8]) -> rsa::Result<Vec<u8>> {
    key.sign(Pkcs1v15Sign::new::<D>(), &D::digest(message))
}

/// Parses PKCS #8 or PKCS #1; `None` if it is not an RSA key of a supported size.
pub(crate) fn large_key(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let key = PrivateKey::from_pkcs8_der(der).ok().or_else(|| PrivateKey::from_pkcs1_der(der).ok())?;
    BITS.contains(&(8 * key.size())).then(|| Arc::new(Key(Arc::new(key))) as _)
}

#[derive(Debug)]
struct Key(Arc<PrivateKey>);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn rustls::sign::Signer>> {
        let (scheme, sign) = SCHEMES.into_iter().find(|(scheme, _)| offered.contains(scheme))?;
        Some(Box::new(Signer { key: self.0.clone(), scheme, sign }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.0.as_public_key().to_public_key_der().ok()?.into_vec().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

#[derive(Debug)]
struct Signer {
    key: Arc<PrivateKey>,
    scheme: SignatureScheme,
    sign: Sign,
}

impl rustls::sign::Signer for Signer {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        (self.sign)(&self.key, message).map_err(|error| Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
