//! Explains why a handshake failed: the cause, and the `openssl` option that makes an acceptable certificate.

use std::io;

use rustls::{CertificateError, Error};

/// The TLS error of a broken connection; `None` if the network was the cause.
pub fn of_tls(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// The text for the error of a handshake.
pub fn reason(error: &io::Error) -> String {
    let Some(Error::InvalidCertificate(rejection)) = of_tls(error) else { return error.to_string() };
    let remedy = match rejection {
        CertificateError::Other(other) if other.to_string().starts_with("UnsupportedSignatureAlgorithm") => {
            return "invalid peer certificate: its signature algorithm is not supported; sign it with SHA-256 or stronger, by a key of \
                    RSA, P-256, P-384, P-521 or Ed25519".to_owned();
        }
        // rustls would print it in debug format.
        CertificateError::Other(other) => return format!("invalid peer certificate: {other}"),
        CertificateError::BadSignature => "it was signed by a different key, or by an RSA key of less than 2048 bits",
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "give it the name or address with `openssl req -addext subjectAltName=DNS:NAME,IP:ADDRESS`, and sign it with \
             `openssl x509 -req -copy_extensions copy`"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "make it with `openssl req -addext extendedKeyUsage=serverAuth,clientAuth`"
        }
        _ => return error.to_string(),
    };
    format!("{error}; {remedy}")
}
