//! Verifies the other side's certificate against the current CA, the revocation list and the plane's allowed names.

use std::borrow::Cow;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::live::Live;
use super::material::Verifiers;
use super::server_name;
use crate::config::tls::Files;

/// Accepts only clients with a certificate from the CA.
#[derive(Debug)]
pub struct ClientVerifier(Arc<Live>);

/// Accepts only servers with a certificate from the CA for the name that was dialed.
#[derive(Debug)]
pub struct ServerVerifier(Arc<Live>);

impl ClientVerifier {
    pub fn new(live: Arc<Live>) -> Self {
        ClientVerifier(live)
    }
}

impl ServerVerifier {
    pub fn new(live: Arc<Live>) -> Self {
        ServerVerifier(live)
    }
}

/// Without a CA, every verification fails.
fn no_ca() -> Error {
    Error::General("no CA is configured to verify the remote certificate".to_owned())
}

fn with<T>(live: &Live, check: impl FnOnce(&Verifiers) -> Result<T, Error>) -> Result<T, Error> {
    live.fresh().verifiers.as_ref().ok_or_else(no_ca).and_then(check)
}

/// Checks that the certificate has one of the allowed names, if any are configured.
fn check_names(files: &Files, certificate: &CertificateDer<'_>) -> Result<(), Error> {
    if files.allowed_common_names.is_empty() && files.allowed_hostnames.is_empty() {
        return Ok(());
    }
    let common_name = quorate_tls::common_name(certificate).unwrap_or_default();
    let hostname = files.allowed_hostnames.iter().any(|allowed| quorate_tls::has_hostname(certificate, allowed));
    if files.allowed_common_names.contains(&common_name) || hostname {
        return Ok(());
    }
    if crate::sys::rate_limit::allows_client("", &common_name) {
        tracing::warn!(common_name, "rejected a certificate that has none of the allowed names");
    }
    Err(CertificateError::ApplicationVerificationFailure.into())
}

/// The methods that both verifier traits of rustls have. `$signed` returns the bytes that the other side has signed in TLS 1.2.
macro_rules! signatures {
    ($verifier:ident, $signed:expr) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            with(&self.0, |ca| ca.$verifier.verify_tls12_signature(&$signed(message), cert, dss))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            with(&self.0, |ca| ca.$verifier.verify_tls13_signature(message, cert, dss))
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.current().verifiers.as_ref().map_or_else(Vec::new, |ca| ca.$verifier.supported_verify_schemes())
        }
    };
}

impl ClientCertVerifier for ClientVerifier {
    /// Sends no CA hints, because the list could not track reloads of the file. Clients then send the certificate that
    /// they have.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = with(&self.0, |ca| {
            let verified = ca.of_clients.verify_client_cert(end_entity, intermediates, now)?;
            ca.revoked.check(end_entity, intermediates)?;
            Ok(verified)
        })?;
        check_names(self.0.files(), end_entity)?;
        Ok(verified)
    }

    signatures!(of_clients, server_name::original);
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = with(&self.0, |ca| {
            let verified =
                ca.of_servers.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)?;
            ca.revoked.check(end_entity, intermediates)?;
            Ok(verified)
        })?;
        check_names(self.0.files(), end_entity)?;
        Ok(verified)
    }

    signatures!(of_servers, Cow::Borrowed);
}
