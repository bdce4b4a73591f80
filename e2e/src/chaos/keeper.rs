//! Clients with leases. Each grants a lease, attaches a key, renews the lease for a while, and then revokes it or lets it expire.

use std::collections::HashMap;
use std::time::Duration;

use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinHandle;

use super::board::Board;
use super::endpoints::{Endpoints, REQUEST_TIMEOUT};
use super::load::ask;
use crate::history::{Lease, Operation, Put, Request, Write};

const KEEPERS: u32 = 5;

/// The client number of the first keeper. The clients of the load have lower numbers.
const FIRST_CLIENT: u32 = 100;

/// The requested TTLs in seconds: some are shorter than an outage, some are longer.
const TTL_SECONDS: std::ops::RangeInclusive<i64> = 2..=8;

/// A lease is renewed this many times within its TTL.
const RENEWALS_PER_TTL: u32 = 4;

const RENEWALS_MAX: u32 = 24;

/// The ID of the first lease. The keepers choose the IDs, so they know a lease even if the response to its grant is
/// lost.
const FIRST_LEASE: i64 = 0x1000;

/// The record of the keepers' actions.
#[derive(Default)]
pub struct Kept {
    pub leases: Vec<Lease>,
    pub operations: Vec<Operation>,
    /// For each lease: when the last request ended that may have renewed it.
    pub last_asked: HashMap<i64, Duration>,
}

/// Running keepers.
pub struct Keepers {
    tasks: Vec<JoinHandle<Kept>>,
}

impl Keepers {
    pub fn start(endpoints: &Endpoints, board: &Board, seed: u64) -> Keepers {
        let tasks = (0..KEEPERS)
            .map(|number| {
                let keeper = Keeper {
                    number,
                    endpoints: endpoints.clone(),
                    board: board.clone(),
                    rng: ChaCha8Rng::seed_from_u64(seed ^ u64::from(FIRST_CLIENT + number) << 32),
                    member: number as usize % endpoints.len(),
                    kept: Kept::default(),
                };
                tokio::spawn(keeper.run())
            })
            .collect();
        Keepers { tasks }
    }

    /// Waits until the keepers end, which they do when the board is stopped. Returns what they did.
    pub async fn end(self) -> Kept {
        let mut all = Kept::default();
        for task in self.tasks {
            let kept = task.await.expect("a keeper neither panics nor is aborted");
            all.leases.extend(kept.leases);
            all.operations.extend(kept.operations);
            all.last_asked.extend(kept.last_asked);
        }
        all
    }
}

struct Keeper {
    number: u32,
    endpoints: Endpoints,
    board: Board,
    rng: ChaCha8Rng,
    member: usize,
    kept: Kept,
}

impl Keeper {
    async fn run(mut self) -> Kept {
        while !self.board.is_stopped() {
            self.member = self.rng.random_range(0..self.endpoints.len());
            if let Some(lease) = self.grant().await {
                let lease = self.keep(lease).await;
                self.kept.leases.push(lease);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.kept
    }

    /// Grants a lease and attaches a key. `None` if one of them fails. If the outcome of a grant is unknown, the lease is not used: no key
    /// is ever attached to it.
    async fn grant(&mut self) -> Option<Lease> {
        let id = FIRST_LEASE + i64::try_from(self.board.unique()).unwrap_or(i64::MAX - FIRST_LEASE);
        let request = LeaseGrantRequest { ttl: self.rng.random_range(TTL_SECONDS), id };
        let start = self.board.now();
        let mut client = self.endpoints.lease(self.member);
        let granted = tokio::time::timeout(REQUEST_TIMEOUT, client.lease_grant(request)).await.ok()?.ok()?;
        self.kept.last_asked.insert(id, self.board.now());
        let ttl = Duration::from_secs(granted.into_inner().ttl.unsigned_abs());
        let lease = Lease { id, ttl, renewed: vec![start], revoked: None };
        let key = format!("lease/{:02}", self.number).into();
        let put = Put { key, value: format!("{}/lease", self.board.unique()).into(), lease: id };
        let write = Request::Write(Write { puts: vec![put], ..Write::default() });
        let operation = ask(&self.endpoints, &self.board, FIRST_CLIENT + self.number, self.member, write).await;
        self.kept.operations.push(operation);
        Some(lease)
    }

    async fn keep(&mut self, mut lease: Lease) -> Lease {
        for _ in 0..self.rng.random_range(0..RENEWALS_MAX) {
            if self.board.is_stopped() {
                return lease;
            }
            tokio::time::sleep(lease.ttl / RENEWALS_PER_TTL).await;
            match self.renew(&mut lease).await {
                Renewal::Done => {}
                Renewal::Gone => return lease,
                Renewal::Unknown => self.member = (self.member + 1) % self.endpoints.len(),
            }
        }
        if self.rng.random_ratio(1, 3) {
            lease.revoked = Some(self.board.now());
            let mut client = self.endpoints.lease(self.member);
            let revoke = client.lease_revoke(LeaseRevokeRequest { id: lease.id });
            // The outcome does not matter: this lease is no longer renewed.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, revoke).await;
        } else {
            tokio::time::sleep(lease.ttl).await;
        }
        lease
    }

    async fn renew(&mut self, lease: &mut Lease) -> Renewal {
        let start = self.board.now();
        let mut client = self.endpoints.lease(self.member);
        let request = futures::stream::iter([LeaseKeepAliveRequest { id: lease.id }]);
        let response = async {
            let mut responses = client.lease_keep_alive(request).await?.into_inner();
            responses.message().await
        };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, response).await;
        self.kept.last_asked.insert(lease.id, self.board.now());
        match response {
            Ok(Ok(Some(response))) if response.ttl > 0 => {
                lease.renewed.push(start);
                Renewal::Done
            }
            Ok(Ok(Some(_))) => Renewal::Gone,
            Ok(Ok(None) | Err(_)) | Err(_) => Renewal::Unknown,
        }
    }
}

enum Renewal {
    Done,
    /// The lease does not exist any more.
    Gone,
    Unknown,
}
