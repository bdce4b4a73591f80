//! Loads the certificates, keys, CAs and revocation lists of a plane from their files, as one set.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_tls::{AsGo, Roots, ShortKey};
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};

use super::Error;
use super::read;
use super::revoked::Revoked;
use crate::config::tls::{Files, Pair};

/// The certificates, keys and verifiers that handshakes use.
pub struct Material {
    pub server: Arc<CertifiedKey>,
    pub client: Arc<CertifiedKey>,
    /// Present when there is a CA.
    pub verifiers: Option<Verifiers>,
    pub ca_sha256: String,
}

/// Verifies the other side against the CA.
pub struct Verifiers {
    pub of_clients: Arc<dyn ClientCertVerifier>,
    pub of_servers: Arc<dyn ServerCertVerifier>,
    /// Checked separately: the two verifiers do not consult it.
    pub revoked: Revoked,
    trusted: Vec<CertificateDer<'static>>,
}

impl Material {
    pub fn load(files: &Files, provider: &Arc<CryptoProvider>) -> Result<Material, Error> {
        let server = load_pair(&files.server, provider)?;
        let client = match files.client == files.server {
            true => server.clone(),
            false => load_pair(&files.client, provider)?,
        };
        let (verifiers, ca_sha256) = match &files.trusted_ca {
            Some(path) => {
                let bytes = read("CA", path)?;
                (Some(verifiers(files, path, &bytes, provider)?), hex::encode(Sha256::digest(&bytes)))
            }
            None => (None, String::new()),
        };
        Ok(Material { server, client, verifiers, ca_sha256 })
    }

    /// A copy with the revocation list reloaded; `None` if there is no usable list.
    pub fn with_current_revocations(&self, files: &Files) -> Option<Material> {
        let Verifiers { of_clients, of_servers, trusted, revoked: _ } = self.verifiers.as_ref()?;
        let revoked = Revoked::load(files.revoked.as_ref()?, trusted).ok()?;
        let verifiers = Verifiers {
            of_clients: of_clients.clone(),
            of_servers: of_servers.clone(),
            revoked,
            trusted: trusted.clone(),
        };
        let (server, client, ca_sha256) = (self.server.clone(), self.client.clone(), self.ca_sha256.clone());
        Some(Material { server, client, verifiers: Some(verifiers), ca_sha256 })
    }
}

/// Reads a certificate with its intermediate CAs, and its key.
fn read_pair(pair: &Pair) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Error> {
    let what = "certificate";
    let chain = certificates(what, &pair.certificate, &read(what, &pair.certificate)?)?;
    let what = "private key";
    let key = PrivateKeyDer::from_pem_slice(&read(what, &pair.key)?).map_err(|error| Error::Pem {
        what,
        path: pair.key.clone(),
        reason: error.to_string(),
    })?;
    warn_of_open_key(&pair.key);
    Ok((chain, key))
}

pub(super) fn load_pair(pair: &Pair, provider: &Arc<CryptoProvider>) -> Result<Arc<CertifiedKey>, Error> {
    let (chain, key) = read_pair(pair)?;
    let (certificate, path) = (pair.certificate.clone(), pair.key.clone());
    if let Some(short) = ShortKey::of(&chain[0]) {
        return Err(Error::Certificate { path: certificate, reason: short.to_string() });
    }
    match quorate_tls::pair(chain, key, provider) {
        Ok(key) => Ok(Arc::new(key)),
        Err(source @ rustls::Error::InconsistentKeys(_)) => Err(Error::Pair { certificate, key: path, source }),
        Err(source) => Err(Error::Key { certificate, key: path, source }),
    }
}

pub(super) fn certificates(
    what: &'static str,
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let chain = CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>().map_err(|error| Error::Pem {
        what,
        path: path.to_owned(),
        reason: error.to_string(),
    })?;
    match chain.is_empty() {
        true => Err(Error::Empty { what, path: path.to_owned() }),
        false => Ok(chain),
    }
}

/// Warns about a key that all users can access. Group access is allowed, because Kubernetes mounts Secrets
/// group-readable.
fn warn_of_open_key(path: &Path) {
    if let Ok(metadata) = std::fs::metadata(path)
        && metadata.permissions().mode() & 0o007 != 0
    {
        let mode = format!("{:o}", metadata.permissions().mode() & 0o777);
        tracing::warn!(path = %path.display(), mode, "private key is accessible to all users of this machine; chmod it to 0600");
    }
}

/// The CAs of a file. If `many` is set, as for a system bundle, unusable CAs are skipped.
pub(super) fn roots(path: &Path, trusted: &[CertificateDer<'static>], many: bool) -> Result<Roots, Error> {
    let mut roots = Roots::default();
    for certificate in trusted {
        match roots.add(certificate.clone()) {
            Err(error) if !many => return Err(Error::Ca { path: path.to_owned(), reason: error.to_string() }),
            _ => {}
        }
    }
    Ok(roots)
}

fn verifiers(files: &Files, path: &Path, bytes: &[u8], provider: &Arc<CryptoProvider>) -> Result<Verifiers, Error> {
    let unusable = |reason: String| Error::Ca { path: path.to_owned(), reason };
    let trusted = certificates("CA", path, bytes)?;
    let many = files.machines_ca.is_some();
    if let Some(reason) = trusted.iter().filter(|_| !many).find_map(|certificate| ShortKey::of(certificate)) {
        tracing::warn!(path = %path.display(), %reason, "a CA's key is too short, so the certificates that it issued are rejected");
    }
    let roots = roots(path, &trusted, many)?;
    let of_clients = AsGo::of_clients(roots.clone(), provider.clone());
    let of_servers = AsGo::of_servers(roots, provider.clone());
    Ok(Verifiers {
        of_clients: Arc::new(of_clients.map_err(|error| unusable(error.to_string()))?),
        of_servers: Arc::new(of_servers.map_err(|error| unusable(error.to_string()))?),
        revoked: match files.revoked.as_deref() {
            Some(path) => Revoked::load(path, &trusted)?,
            None => Revoked::default(),
        },
        trusted,
    })
}

/// File metadata for detecting changes. Timestamps alone are not enough, because a Secret's files are replaced through
/// a symbolic link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stamps(Vec<Option<Stamp>>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    modified: (i64, i64),
    bytes: u64,
}

impl Stamps {
    pub fn of(files: &Files) -> Stamps {
        let Files {
            server,
            client,
            trusted_ca,
            revoked,
            allowed_common_names: _,
            allowed_hostnames: _,
            protocol: _,
            self_signed: _,
            machines_ca: _,
        } = files;
        let paths = [&server.certificate, &server.key, &client.certificate, &client.key];
        let paths = paths.into_iter().chain(trusted_ca.as_ref()).chain(revoked.as_ref());
        let stamp = |path: &PathBuf| {
            std::fs::metadata(path).ok().map(|found| Stamp {
                device: found.dev(),
                inode: found.ino(),
                modified: (found.mtime(), found.mtime_nsec()),
                bytes: found.size(),
            })
        };
        Stamps(paths.map(stamp).collect())
    }
}
