//! Password hashing with bcrypt. It runs on blocking threads, because one hash takes as long as thousands of requests.

use std::sync::Arc;

use bcrypt::{BcryptError, Version};
use quorate_api::Error;
use tokio::sync::Semaphore;

/// bcrypt ignores bytes beyond this length, so longer passwords are rejected, as in etcd.
const BYTES_MAX: usize = 72;
/// Maximum queued passwords per thread. At the usual cost the last one waits about ten seconds, which is longer than
/// clients wait.
const WAITING_MAX: usize = 128;

/// Hashes on at most half of the CPUs at a time. Further requests wait in FIFO order.
#[derive(Clone)]
pub struct Hasher {
    cost: u32,
    threads: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

impl Hasher {
    pub fn new(cost: u32) -> Hasher {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (cpus / 2).max(1);
        let waiting = Arc::new(Semaphore::new(threads * WAITING_MAX));
        Hasher { cost, threads: Arc::new(Semaphore::new(threads)), waiting }
    }

    /// Returns the hash to store for a password.
    ///
    /// # Errors
    /// The password is too long, the queue is full, or the server is stopping.
    pub async fn hash(&self, password: String) -> Result<String, Error> {
        if password.len() > BYTES_MAX {
            return Err(Error::Unmapped("bcrypt: password length exceeds 72 bytes".to_owned()));
        }
        let cost = self.cost;
        let hashed = self.run(move || bcrypt::hash_with_result(password, cost)).await?;
        hashed.map(|parts| parts.format_for_version(Version::TwoA)).map_err(|error| failed(&error))
    }

    /// Whether the password matches the stored hash.
    ///
    /// # Errors
    /// The queue is full, or the server is stopping.
    pub async fn is_right(&self, password: String, hash: bytes::Bytes) -> Result<bool, Error> {
        // An invalid hash matches no password.
        let verify =
            move || std::str::from_utf8(&hash).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false));
        self.run(verify).await
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        // This error makes a Go client try the next member. Any other error would make it abandon the watch that it is
        // logging in for, and all clients of a member log in again when that member restarts.
        let _waits = self.waiting.try_acquire().map_err(|_| Error::NoConnection)?;
        let thread = self.threads.clone().acquire_owned().await.map_err(|_| Error::Stopped)?;
        let task = tokio::task::spawn_blocking(move || {
            let done = work();
            // The permit is held until the work is done, even if the caller has gone.
            drop(thread);
            done
        });
        task.await.map_err(|_| Error::Stopped)
    }
}

fn failed(error: &BcryptError) -> Error {
    Error::Unmapped(format!("etcdserver: cannot hash the password: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hash_has_etcds_format_and_matches_only_its_password() {
        let hasher = Hasher::new(4);
        let hash = hasher.hash("secret".to_owned()).await.unwrap();
        assert!(hash.starts_with("$2a$04$") && hash.len() == 60, "{hash}");
        let is_right = async |password: &str, hash: &str| {
            hasher.is_right(password.to_owned(), bytes::Bytes::copy_from_slice(hash.as_bytes())).await.unwrap()
        };
        assert!(is_right("secret", &hash).await);
        assert!(!is_right("Secret", &hash).await && !is_right("", &hash).await);
        assert!(!is_right("", "").await, "a user without a password");
        assert!(hasher.hash("p".repeat(73)).await.is_err());
    }

    #[tokio::test]
    async fn a_full_queue_sends_the_client_to_another_member() {
        let hasher = Hasher::new(4);
        let all = u32::try_from(hasher.waiting.available_permits()).unwrap();
        let others = hasher.waiting.acquire_many(all).await.unwrap();
        assert_eq!(hasher.hash("secret".to_owned()).await, Err(Error::NoConnection));
        drop(others);
        assert!(hasher.hash("secret".to_owned()).await.is_ok());
    }
}
