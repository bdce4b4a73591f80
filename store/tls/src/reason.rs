//! Explains why a handshake failed: the cause, and the `openssl` option that makes an acceptable certificate.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// The TLS error of a broken connection; `None` if the network was the cause.
pub fn of_tls(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// The text for the error of a handshake.
pub fn reason(error: &io::Error) -> String {
    let rejection = match of_tls(error) {
        Some(Error::InvalidCertificate(rejection)) => rejection,
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            return "the other side does not use TLS; check http:// and https:// in the URL".to_owned();
        }
        Some(Error::AlertReceived(AlertDescription::UnknownCA)) => {
            return "the other side does not trust the CA of this side's certificate".to_owned();
        }
        Some(Error::AlertReceived(AlertDescription::BadCertificate)) => {
            return "the other side rejected this side's certificate; its log has the reason".to_owned();
        }
        _ => return error.to_string(),
    };
    let remedy = match rejection {
        CertificateError::UnknownIssuer => {
            return "invalid peer certificate: it is signed by an unknown CA; check the trusted CA file".to_owned();
        }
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
