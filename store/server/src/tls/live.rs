//! The material in use, replaced when its files change.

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

/// Files are looked at no more often than this: a handshake costs milliseconds, six stats nothing beside it, but a storm of
/// connections should not become a storm of stats.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Files that cannot be used are tried again at each look, and the same error is logged this often.
const LOG_EVERY: Duration = Duration::from_secs(600);

pub struct Live {
    files: Files,
    provider: Arc<CryptoProvider>,
    material: ArcSwap<Material>,
    /// Held while files are read, so that they are read once.
    seen: Mutex<Seen>,
}

struct Seen {
    at: Instant,
    stamps: Stamps,
    failing: Failing,
}

impl Seen {
    fn new(stamps: Stamps) -> Seen {
        Seen { at: Instant::now(), stamps, failing: Failing::default() }
    }
}

/// The error of files that cannot be used that was logged last, and when.
#[derive(Default)]
struct Failing(Option<(String, Instant)>);

impl Failing {
    /// Whether to log the error, which is then noted as logged.
    fn is_news(&mut self, error: String, now: Instant) -> bool {
        let is_news = self.0.as_ref().is_none_or(|(logged, at)| *logged != error || now - *at >= LOG_EVERY);
        if is_news {
            self.0 = Some((error, now));
        }
        is_news
    }
}

impl Live {
    pub fn load(files: Files, provider: Arc<CryptoProvider>) -> Result<Live, Error> {
        let stamps = Stamps::of(&files);
        let material = ArcSwap::from_pointee(Material::load(&files, &provider)?);
        let seen = Mutex::new(Seen::new(stamps));
        Ok(Live { files, provider, material, seen })
    }

    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The material as it is.
    pub fn current(&self) -> Arc<Material> {
        self.material.load_full()
    }

    /// The material for a handshake, read again when files changed. Files that cannot be used leave the old material: a rotation
    /// is often seen half done.
    pub fn fresh(&self) -> Arc<Material> {
        if let Ok(mut seen) = self.seen.try_lock()
            && seen.at.elapsed() >= LOOK_INTERVAL
        {
            let now = Instant::now();
            seen.at = now;
            let stamps = Stamps::of(&self.files);
            if stamps != seen.stamps {
                match self.replace() {
                    Ok(()) => *seen = Seen::new(stamps),
                    Err(error) if seen.failing.is_news(error.to_string(), now) => {
                        tracing::warn!(%error, "changed TLS files cannot be used; keeping the old ones");
                    }
                    Err(_) => {}
                }
            }
        }
        self.current()
    }

    pub fn reload(&self) -> Result<(), Error> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = Stamps::of(&self.files);
        self.replace()?;
        *seen = Seen::new(stamps);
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
    fn files_that_stay_unusable_are_logged_once_and_then_now_and_then() {
        let (mut failing, start) = (Failing::default(), Instant::now());
        let mut logs = |error: &str, seconds| failing.is_news(error.to_owned(), start + Duration::from_secs(seconds));
        assert!(logs("the key is of another certificate", 0));
        assert!((1..600).all(|second| !logs("the key is of another certificate", second)));
        assert!(logs("the key is of another certificate", 600));
        assert!(logs("there is no key", 601));
    }
}
