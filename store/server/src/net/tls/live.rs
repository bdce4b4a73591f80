//! The TLS certificates, keys and CAs in use, reloaded when their files change.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::Error;
use super::material::{Material, Stamps};
use crate::config::tls::Files;

/// Minimum interval between checks of the files. Six stat calls are negligible next to a handshake of milliseconds, but
/// a storm of connections should not cause a storm of stat calls.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Unusable files are retried at each check, and the same error is logged at this interval.
const LOG_EVERY: Duration = Duration::from_secs(600);

pub struct Live {
    files: Files,
    provider: Arc<CryptoProvider>,
    material: ArcSwap<Material>,
    /// Held while files are read, so that they are read once.
    last_check: Mutex<LastCheck>,
}

struct LastCheck {
    at: Instant,
    stamps: Stamps,
    failing: Failing,
}

impl LastCheck {
    fn new(stamps: Stamps) -> LastCheck {
        LastCheck { at: Instant::now(), stamps, failing: Failing::default() }
    }
}

/// The last logged error about unusable files, and when it was logged.
#[derive(Default)]
struct Failing(Option<(String, Instant)>);

impl Failing {
    /// Whether to log the error. If so, it counts as logged.
    fn should_log(&mut self, error: String, now: Instant) -> bool {
        let should_log = self.0.as_ref().is_none_or(|(logged, at)| *logged != error || now - *at >= LOG_EVERY);
        if should_log {
            self.0 = Some((error, now));
        }
        should_log
    }
}

impl Live {
    pub fn load(files: Files, provider: Arc<CryptoProvider>) -> Result<Live, Error> {
        let stamps = Stamps::of(&files);
        let material = ArcSwap::from_pointee(Material::load(&files, &provider)?);
        let last_check = Mutex::new(LastCheck::new(stamps));
        Ok(Live { files, provider, material, last_check })
    }

    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The current material, without checking the files.
    pub fn current(&self) -> Arc<Material> {
        self.material.load_full()
    }

    /// The material for a handshake, reloaded if the files have changed. If they are unusable, the old material stays:
    /// a rotation is often observed half done.
    pub fn fresh(&self) -> Arc<Material> {
        if let Ok(mut last_check) = self.last_check.try_lock()
            && last_check.at.elapsed() >= CHECK_INTERVAL
        {
            let now = Instant::now();
            last_check.at = now;
            let stamps = Stamps::of(&self.files);
            if stamps != last_check.stamps {
                match self.replace() {
                    Ok(()) => *last_check = LastCheck::new(stamps),
                    Err(error) if last_check.failing.should_log(error.to_string(), now) => {
                        tracing::warn!(%error, "changed TLS files cannot be used; keeping the old ones");
                    }
                    Err(_) => {}
                }
            }
        }
        self.current()
    }

    pub fn reload(&self) -> Result<(), Error> {
        let mut last_check = self.last_check.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = Stamps::of(&self.files);
        self.replace()?;
        *last_check = LastCheck::new(stamps);
        Ok(())
    }

    fn replace(&self) -> Result<(), Error> {
        let material = Material::load(&self.files, &self.provider).inspect_err(|_| {
            // A revocation must not wait for the repair of another file.
            if let Some(material) = self.current().with_current_revocations(&self.files) {
                self.material.store(Arc::new(material));
            }
        })?;
        tracing::info!(certificate = %self.files.server.certificate.display(), "reloaded TLS files");
        self.material.store(Arc::new(material));
        Ok(())
    }
}

impl fmt::Debug for Live {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live").field("files", &self.files).finish_non_exhaustive()
    }
}

/// Presents the certificate of one side of a plane.
#[derive(Debug)]
pub struct Side {
    live: Arc<Live>,
    outgoing: bool,
}

impl Side {
    pub fn server(live: Arc<Live>) -> Side {
        Side { live, outgoing: false }
    }

    pub fn client(live: Arc<Live>) -> Side {
        Side { live, outgoing: true }
    }

    fn key(&self) -> Arc<CertifiedKey> {
        let material = self.live.fresh();
        if self.outgoing { material.client.clone() } else { material.server.clone() }
    }
}

impl ResolvesServerCert for Side {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.key())
    }
}

impl ResolvesClientCert for Side {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.key())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_error_is_logged_once_per_interval() {
        let (mut failing, start) = (Failing::default(), Instant::now());
        let mut logs =
            |error: &str, seconds| failing.should_log(error.to_owned(), start + Duration::from_secs(seconds));
        assert!(logs("the key is of another certificate", 0));
        assert!((1..600).all(|second| !logs("the key is of another certificate", second)));
        assert!(logs("the key is of another certificate", 600));
        assert!(logs("there is no key", 601));
    }
}
