//! The trusted certificates. webpki's trust anchors keep only subject, key and name constraints, so the certificates are kept next to them.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, TrustAnchor};
use rustls::{Error, RootCertStore};

/// The certificates of a CA file.
#[derive(Debug, Clone)]
pub struct Roots {
    store: Arc<RootCertStore>,
    /// With the index of their anchor in `store`.
    certificates: Vec<(usize, CertificateDer<'static>)>,
}

impl Roots {
    /// Skips the certificates that cannot be parsed, as is usual for those of the system.
    pub fn from_parsable(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Roots {
        let mut roots = Roots::default();
        for certificate in certificates {
            let _ = roots.add(certificate);
        }
        roots
    }

    /// # Errors
    /// The certificate cannot be parsed.
    pub fn add(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        let store = Arc::make_mut(&mut self.store);
        store.add(certificate.clone())?;
        if let Some(anchor) = store.roots.last_mut() {
            // `constraints` checks them on the certificate.
            anchor.name_constraints = None;
        }
        self.certificates.push((self.store.len() - 1, certificate));
        Ok(())
    }

    pub(crate) fn store(&self) -> &Arc<RootCertStore> {
        &self.store
    }

    pub(crate) fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|(_, trusted)| trusted == certificate)
    }

    /// Anchors are compared by address, because an expired root and its renewal have equal ones.
    pub(crate) fn certificate_of(&self, anchor: &TrustAnchor<'_>) -> Option<&CertificateDer<'static>> {
        let found =
            self.certificates.iter().find(|(index, _)| std::ptr::eq(&raw const self.store.roots[*index], anchor));
        found.map(|(_, certificate)| certificate)
    }
}

impl Default for Roots {
    fn default() -> Roots {
        Arc::new(RootCertStore::empty()).into()
    }
}

/// Trusts these anchors unconditionally, because their certificates are unknown. Prefer [`Roots::add`].
impl From<Arc<RootCertStore>> for Roots {
    fn from(store: Arc<RootCertStore>) -> Roots {
        Roots { store, certificates: Vec::new() }
    }
}
