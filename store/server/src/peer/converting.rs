//! Responds to peers while this member's data directory is still etcd's, so that the members can find a quorum before they convert.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use quorate_core::log::{Index, MemberId, Term};
use quorate_core::membership::Membership;

use super::handshake::{self, Acceptance, Channel, FEATURE_LEVEL, PROTOCOL_MAX, Refusal};
use super::incoming::{self, Caller, PeerListener};
use super::timeline::Report;
use crate::net::tls::Plane;
use crate::storage::datadir::Fork;

/// More than any cluster has members.
const CALLERS_MAX: usize = 64;

/// A member before and during its conversion.
pub(crate) struct Converting {
    pub cluster_id: u64,
    pub member_id: MemberId,
    pub membership: Membership,
    /// The term and index of the last entry.
    pub last: (Term, Index),
    pub tls: Option<Plane>,
    /// Set when the conversion starts.
    pub fork: OnceLock<Fork>,
    /// The members of this cluster that already run Raft, and have dialed this one.
    pub callers: Mutex<BTreeSet<MemberId>>,
}

impl Converting {
    /// Accepts peers on one listener until it is dropped.
    pub(crate) async fn serve(self: Arc<Self>, listener: PeerListener, is_tls: bool) {
        incoming::accept_all(listener, move |caller| self.clone().respond(caller, is_tls)).await;
    }

    pub(crate) fn take_callers(&self) -> BTreeSet<MemberId> {
        std::mem::take(&mut self.callers.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn respond(self: Arc<Self>, caller: Caller, is_tls: bool) -> Result<(), handshake::Error> {
        incoming::with_handshake_timeout(async {
            let tls = self.tls.as_ref().filter(|_| is_tls);
            let mut stream = incoming::accept_tls(caller.into_stream()?.0, tls, self.member_id).await?;
            let hello = handshake::receive(&mut stream).await?;
            if hello.channel == Channel::Discover {
                handshake::answer(&mut stream, hello.protocol_max, Ok(&self.acceptance())).await?;
                return incoming::send_configuration(stream, self.cluster_id, &self.membership).await;
            }
            let checked = hello.check(self.cluster_id, self.member_id, 0, &self.membership);
            if checked.is_ok() {
                let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
                if callers.len() < CALLERS_MAX {
                    callers.insert(hello.from);
                }
            }
            Ok(handshake::answer(&mut stream, hello.protocol_max, Err(&Refusal::Converting)).await?)
        })
        .await
    }

    fn acceptance(&self) -> Acceptance {
        let report = match self.fork.get() {
            Some(fork) => Report::forked(*fork, &self.membership),
            None => Report::Waiting { member_id: self.member_id, last: self.last },
        };
        Acceptance { protocol: PROTOCOL_MAX, feature_level: FEATURE_LEVEL, report: Some(report), ..Default::default() }
    }
}
