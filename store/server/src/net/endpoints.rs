//! Chooses among the endpoints of another cluster, and remembers which have failed. The proxies and a standby's source share this.

use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::config::RegistryEndpoint;

/// An endpoint, with the preferences of its SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub endpoint: RegistryEndpoint,
    /// Lower ones are tried first.
    pub priority: u16,
    /// The share of the turns within a priority; 0 counts as 1.
    pub weight: u16,
}

impl From<RegistryEndpoint> for Target {
    fn from(endpoint: RegistryEndpoint) -> Target {
        Target { endpoint, priority: 0, weight: 0 }
    }
}

/// No endpoint could be used.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", if .0.is_empty() { "no endpoint is known".to_owned() } else { .0.join("; ") })]
pub(crate) struct Unreachable(Vec<String>);

/// Endpoints that take turns. One that has failed is tried only after all others, until its retry delay has passed.
pub(crate) struct Endpoints {
    /// With the time of the last failure.
    targets: Mutex<Vec<(Target, Option<Instant>)>>,
    turn: AtomicUsize,
    retry_delay: Duration,
}

impl Endpoints {
    pub fn new(targets: impl IntoIterator<Item = impl Into<Target>>, retry_delay: Duration) -> Endpoints {
        // Processes that start together spread over the endpoints.
        let turn = AtomicUsize::new(rand::random::<u32>() as usize);
        Endpoints {
            targets: Mutex::new(targets.into_iter().map(|target| (target.into(), None)).collect()),
            turn,
            retry_delay,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Target, Option<Instant>)>> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn all(&self) -> Vec<RegistryEndpoint> {
        self.lock().iter().map(|(target, _)| target.endpoint.clone()).collect()
    }

    /// Replaces the endpoints, unless the list is empty. Returns whether they have changed.
    pub fn update(&self, endpoints: Vec<RegistryEndpoint>) -> bool {
        let is_changed = !endpoints.is_empty() && endpoints != self.all();
        if is_changed {
            *self.lock() = endpoints.into_iter().map(|endpoint| (endpoint.into(), None)).collect();
        }
        is_changed
    }

    pub fn failed(&self, endpoint: &RegistryEndpoint) {
        let mut targets = self.lock();
        targets
            .iter_mut()
            .filter(|(target, _)| target.endpoint == *endpoint)
            .for_each(|(_, at)| *at = Some(Instant::now()));
    }

    /// All endpoints, in the order in which to try them now.
    fn candidates(&self) -> Vec<RegistryEndpoint> {
        let mut targets = self.lock().clone();
        targets.iter_mut().for_each(|(_, at)| _ = at.take_if(|at| at.elapsed() >= self.retry_delay));
        targets.sort_by_key(|(target, failed_at)| (*failed_at, target.priority));
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        for equals in targets.chunk_by_mut(|a, b| (a.1, a.0.priority) == (b.1, b.0.priority)) {
            let weight = |(target, _): &(Target, _)| usize::from(target.weight.max(1));
            let (ticket, mut tickets) = (turn % equals.iter().map(weight).sum::<usize>(), 0);
            let first = equals.iter().position(|target| {
                tickets += weight(target);
                ticket < tickets
            });
            equals.rotate_left(first.unwrap_or(0));
        }
        targets.into_iter().map(|(target, _)| target.endpoint).collect()
    }

    /// Calls `attempt` for one endpoint after another, until it succeeds.
    ///
    /// # Errors
    /// It has failed for all.
    pub async fn first<T, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        attempt: impl Fn(RegistryEndpoint) -> F,
    ) -> Result<T, Unreachable> {
        let mut failures = Vec::new();
        for endpoint in self.candidates() {
            match attempt(endpoint.clone()).await {
                Ok(result) => return Ok(result),
                Err(error) => failures.push(format!("{endpoint}: {error}")),
            }
            self.failed(&endpoint);
        }
        failures.sort();
        Err(Unreachable(failures))
    }
}

/// The connection that concurrent calls share, until one of them abandons it.
pub(crate) struct Current<T> {
    connection: Mutex<Option<Arc<T>>>,
    opening: tokio::sync::Mutex<()>,
}

impl<T> Default for Current<T> {
    fn default() -> Current<T> {
        Current { connection: Mutex::default(), opening: tokio::sync::Mutex::default() }
    }
}

impl<T> Current<T> {
    fn lock(&self) -> MutexGuard<'_, Option<Arc<T>>> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn get(&self) -> Option<Arc<T>> {
        self.lock().clone()
    }

    /// The connection. `open` runs only if there is none, and not concurrently. `opened` is called with its result.
    ///
    /// # Errors
    /// The error of `open`.
    pub async fn get_or_open<E>(
        &self,
        open: impl Future<Output = Result<T, E>>,
        opened: impl FnOnce(&Arc<T>),
    ) -> Result<Arc<T>, E> {
        if let Some(connection) = self.get() {
            return Ok(connection);
        }
        let _opening = self.opening.lock().await;
        if let Some(connection) = self.get() {
            return Ok(connection);
        }
        let connection = Arc::new(open.await?);
        opened(&connection);
        Ok(self.lock().insert(connection).clone())
    }

    /// Forgets the connection if it satisfies `is_unusable`.
    pub fn abandon_if(&self, is_unusable: impl FnOnce(&T) -> bool) {
        self.lock().take_if(|connection| is_unusable(connection));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(port: u16, priority: u16, weight: u16) -> Target {
        Target { endpoint: RegistryEndpoint { host: "host".to_owned(), port, is_tls: false }, priority, weight }
    }

    #[test]
    fn endpoints_take_turns_by_weight_and_a_failed_one_comes_last() {
        let endpoints = Endpoints::new([target(1, 0, 1), target(2, 0, 3), target(3, 1, 9)], Duration::MAX);
        let ports = || endpoints.candidates().iter().map(|endpoint| endpoint.port).collect::<Vec<_>>();
        let mut firsts = [(); 4].map(|()| ports()[0]);
        firsts.sort_unstable();
        assert_eq!(firsts, [1, 2, 2, 2]);
        endpoints.failed(&target(2, 0, 0).endpoint);
        assert_eq!(ports(), [1, 3, 2]);
    }
}
