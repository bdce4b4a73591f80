//! Verifies certificates as Go does. webpki builds the chain and checks signatures, validity and usage, on copies without
//! the parts that Go ignores (`shown`). `constraints` adds the checks that webpki omits. Revocation is left to the caller.

use std::cell::Cell;
use std::iter;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::constraints::{self, Purpose, Violation};
use crate::hostname::has_hostname;
use crate::roots::Roots;
use crate::sanitized::{Originals, Role, Shown, readable, source};
use crate::short_key::ShortKey;

#[derive(Debug)]
pub struct AsGo<V: ?Sized> {
    /// Supplies the signature schemes and the names of the CAs. It verifies nothing.
    verifier: Arc<V>,
    trust: Trust,
}

#[derive(Debug)]
struct Trust {
    roots: Roots,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AsGo<WebPkiServerVerifier> {
    /// Verifies servers with these CAs.
    ///
    /// # Errors
    /// There is no CA.
    pub fn of_servers(roots: impl Into<Roots>, provider: Arc<CryptoProvider>) -> Result<Self, VerifierBuilderError> {
        let trust = Trust { roots: roots.into(), algorithms: provider.signature_verification_algorithms };
        let verifier = WebPkiServerVerifier::builder_with_provider(trust.roots.store().clone(), provider).build()?;
        Ok(AsGo { verifier, trust })
    }
}

impl AsGo<dyn ClientCertVerifier> {
    /// Like `AsGo::of_servers`, for clients.
    ///
    /// # Errors
    /// There is no CA.
    pub fn of_clients(roots: impl Into<Roots>, provider: Arc<CryptoProvider>) -> Result<Self, VerifierBuilderError> {
        let trust = Trust { roots: roots.into(), algorithms: provider.signature_verification_algorithms };
        let verifier = WebPkiClientVerifier::builder_with_provider(trust.roots.store().clone(), provider).build()?;
        Ok(AsGo { verifier, trust })
    }
}

impl Trust {
    /// Checks that the certificate is trusted itself, or has a valid chain to a trusted one.
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), Error> {
        let issuers = intermediates.iter().map(|issuer| Shown::of(issuer, Role::Issuer));
        let shown: Option<Vec<Shown>> = iter::once(Shown::of(certificate, Role::Leaf)).chain(issuers).collect();
        let shown = shown.ok_or(CertificateError::BadEncoding)?;
        let chain: Vec<CertificateDer<'_>> = shown.iter().map(|shown| shown.certificate.clone()).collect();
        let leaf = EndEntityCert::try_from(&chain[0]).map_err(rejected)?;
        if self.roots.contains(certificate) {
            return constraints::check_leaf(certificate, now, purpose).map_err(rejected);
        }
        let originals: Vec<Originals<'_>> =
            self.algorithms.all.iter().map(|algorithm| Originals { algorithm: *algorithm, shown: &shown }).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            originals.iter().map(|original| original as &dyn SignatureVerificationAlgorithm).collect();
        let usage = match purpose {
            Purpose::Client => KeyUsage::client_auth(),
            Purpose::Server => KeyUsage::server_auth(),
        };
        // After a rejected path webpki tries the others, as with an expired root and its renewal.
        let violation = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            let issuers = path
                .intermediate_certificates()
                .map(|copy| Some(&*intermediates[source(&shown, &copy.der())?.checked_sub(1)?]));
            let received: Option<Vec<&[u8]>> = iter::once(Some(&**certificate)).chain(issuers).collect();
            self.check_chain(&received.ok_or(webpki::Error::UnknownIssuer)?, path.anchor(), now, purpose).map_err(
                |found| {
                    violation.set(Some(found));
                    webpki::Error::UnknownIssuer
                },
            )
        };
        match leaf.verify_for_usage(&algorithms, &self.roots.store().roots, &chain[1..], now, usage, None, Some(&check))
        {
            Ok(_) => Ok(()),
            Err(error) => Err(violation.take().map_or_else(|| rejected(error), rejected)),
        }
    }

    /// `chain` has the certificates as they were received, from the end-entity certificate to the last intermediate CA.
    fn check_chain(
        &self,
        chain: &[&[u8]],
        anchor: &TrustAnchor<'_>,
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), Violation> {
        let issuers = chain.iter().copied().chain(self.roots.certificate_of(anchor).map(AsRef::as_ref));
        issuers
            .enumerate()
            .skip(1)
            .try_for_each(|(at, issuer)| constraints::check_issuer(issuer, &chain[..at], now, purpose))?;
        constraints::check_leaf(chain[0], now, purpose)?;
        constraints::check_policies(chain)
    }
}

/// Translates a reason into rustls' own error if there is one, because that decides which alert the other side gets.
fn rejected(reason: impl std::error::Error + Send + Sync + 'static) -> Error {
    let reason: Arc<dyn std::error::Error + Send + Sync> = Arc::new(reason);
    let known = match reason.downcast_ref::<webpki::Error>() {
        Some(webpki::Error::UnknownIssuer) => Some(CertificateError::UnknownIssuer),
        Some(webpki::Error::InvalidSignatureForPublicKey) => Some(CertificateError::BadSignature),
        Some(webpki::Error::CertExpired { time, not_after }) => {
            Some(CertificateError::ExpiredContext { time: *time, not_after: *not_after })
        }
        Some(webpki::Error::CertNotValidYet { time, not_before }) => {
            Some(CertificateError::NotValidYetContext { time: *time, not_before: *not_before })
        }
        Some(webpki::Error::RequiredEkuNotFoundContext(_)) => Some(CertificateError::InvalidPurpose),
        _ => None,
    };
    known.unwrap_or_else(|| CertificateError::Other(OtherError(reason))).into()
}

/// The methods that both verifier traits of rustls have.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, &readable(cert), dss, &self.trust.algorithms)
                .map_err(|error| ShortKey::of(cert).map_or(error, rejected))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, &readable(cert), dss, &self.trust.algorithms)
                .map_err(|error| ShortKey::of(cert).map_or(error, rejected))
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.verifier.supported_verify_schemes()
        }
    };
}

impl ServerCertVerifier for AsGo<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify(end_entity, intermediates, now, Purpose::Server)?;
        if !has_hostname(end_entity, &server_name.to_str()) {
            // The error of rustls lists the names that the certificate has.
            verify_server_name(&ParsedCertificate::try_from(&readable(end_entity))?, server_name)?;
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for AsGo<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(end_entity, intermediates, now, Purpose::Client).map(|()| ClientCertVerified::assertion())
    }

    signatures!();
}
