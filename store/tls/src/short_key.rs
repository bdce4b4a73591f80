//! RSA keys that are too short to be secure. No cryptography library here accepts them.

use std::fmt;

use x509_parser::public_key::PublicKey;

/// The shortest length that NIST and `ring` allow.
const RSA_BITS_MIN: usize = 2048;

/// A key that is too short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShortKey {
    bits: usize,
}

impl ShortKey {
    /// `None` if the key of the certificate is long enough, of another kind, or unreadable.
    pub fn of(certificate: &[u8]) -> Option<ShortKey> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let PublicKey::RSA(key) = certificate.public_key().parsed().ok()? else { return None };
        let bits = 8 * key.modulus.iter().skip_while(|byte| **byte == 0).count();
        (bits < RSA_BITS_MIN).then_some(ShortKey { bits })
    }
}

impl fmt::Display for ShortKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = self.bits;
        write!(
            f,
            "its RSA key has {bits} bits, but at least {RSA_BITS_MIN} are required: generate one with `openssl \
             req -newkey rsa:{RSA_BITS_MIN}`"
        )
    }
}

impl std::error::Error for ShortKey {}
