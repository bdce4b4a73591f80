//! Certificate revocation lists (CRLs). As in etcd, certificates are matched by serial number. Intermediate CAs are
//! checked too, so a certificate issued by a revoked one is rejected. The file is trusted, so a list's signature and
//! dates are ignored.
//!
//! Unlike in etcd, a list applies only to the certificates of its issuer. Names are compared attribute by attribute,
//! because tools may write them in a different order or string type than the CA's certificate has.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::path::Path;

use rustls::CertificateError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::x509::X509Name;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::Error;
use super::read;

const WHAT: &str = "revocation list";

/// The OID and value of each attribute of a name.
type Name = BTreeSet<(String, Vec<u8>)>;

/// The revoked serial numbers, by issuer.
#[derive(Debug, Default)]
pub struct Revoked(BTreeMap<Name, BTreeSet<Vec<u8>>>);

fn parts(name: &X509Name<'_>) -> Name {
    name.iter_attributes().map(|part| (part.attr_type().to_id_string(), part.as_slice().to_vec())).collect()
}

/// The lists in a file: any number in PEM, or one in DER.
fn lists(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, Error> {
    const PEM: &[u8] = b"-----BEGIN";
    let bytes = read(WHAT, path)?;
    if !bytes.windows(PEM.len()).any(|text| text == PEM) {
        return Ok(vec![bytes.into()]);
    }
    let lists = CertificateRevocationListDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    match lists {
        Ok(lists) if lists.is_empty() => Err(Error::Empty { what: WHAT, path: path.to_owned() }),
        Ok(lists) => Ok(lists),
        Err(error) => Err(Error::Revoked { path: path.to_owned(), reason: error.to_string() }),
    }
}

impl Revoked {
    /// Reads a CRL file, and warns about lists whose issuer is not among the trusted CAs.
    ///
    /// # Errors
    /// The file cannot be read, or is not a CRL.
    pub fn load(path: &Path, trusted: &[CertificateDer<'_>]) -> Result<Revoked, Error> {
        let subject = |ca: &CertificateDer<'_>| Some(parts(parse_x509_certificate(ca).ok()?.1.subject()));
        let trusted: Vec<Name> = trusted.iter().filter_map(subject).collect();
        let mut revoked = Revoked::default();
        for list in lists(path)? {
            let (_, list) = parse_x509_crl(&list)
                .map_err(|_| Error::Revoked { path: path.to_owned(), reason: "it is not a valid CRL".to_owned() })?;
            let issuer = parts(list.issuer());
            if !trusted.contains(&issuer) {
                // The issuer may be an intermediate CA, or this is a mistake that would otherwise go unnoticed.
                tracing::warn!(
                    path = %path.display(),
                    issuer = %list.issuer(),
                    "a revocation list was not issued by a trusted CA: it applies only to certificates from its \
                     issuer"
                );
            }
            let numbers = list.iter_revoked_certificates().map(|one| one.serial().to_bytes_be());
            revoked.0.entry(issuer).or_default().extend(numbers);
        }
        Ok(revoked)
    }

    /// Checks the certificate that the other side presented, and its intermediate CAs.
    ///
    /// # Errors
    /// One of them is revoked.
    pub fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        for shown in iter::once(end_entity).chain(intermediates) {
            let (_, certificate) = parse_x509_certificate(shown).map_err(|_| CertificateError::BadEncoding)?;
            let numbers = self.0.get(&parts(certificate.issuer()));
            if numbers.is_some_and(|numbers| numbers.contains(&certificate.serial.to_bytes_be())) {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(())
    }
}
