//! Decides which peers a member can send to, and over which connection.
//!
//! Which peers: the members of the applied configuration, and callers with a newer configuration. A member that joins
//! or returns after an outage first applies old configurations, in which the current leader may be missing or have a
//! different address. It must still respond to that leader, or the leader stops sending when its inflight window is
//! full and the member never catches up. Each caller therefore sends its own URLs. They are used while its connection
//! is open and this member has applied no newer configuration. (etcd uses `X-PeerURLs` for this.)
//!
//! Which connection: the outbound one, to the URLs from the configuration or from the caller; failing that, the inbound
//! one that the peer opened. One working direction is therefore enough: a member with a new address, a wrong URL, or
//! TLS that the others do not have yet gets responses as soon as it connects.
//!
//! Both the server's peer transport and the simulator's network use this module. To send to `id`:
//! 1. `Reach::ids` must contain `id`, or nothing is sent;
//! 2. `PeerConnections::path` selects the connection; with `None`, the peer is reported as unreachable;
//! 3. `Reach::urls` gives the URLs to keep dialling while there is no outbound connection. A change of URLs closes no
//!    connection.

use std::collections::{BTreeMap, BTreeSet};

use super::Membership;
use crate::log::{Index, MemberId};

/// Maximum number of remembered callers: many times the size of a cluster.
const CALLERS_MAX: usize = 64;
/// Maximum number of URLs per caller; a member normally has one or two. Too many or too long URLs are not remembered.
const URLS_MAX: usize = 64;
const URL_BYTES_MAX: usize = 4096;

/// The data that a caller sends about itself after connecting, and again when its configuration has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAnnouncement {
    /// Index of the configuration that contains the URLs.
    pub index: Index,
    pub urls: Vec<String>,
}

impl PeerAnnouncement {
    /// The announcement that member `this` sends to a peer that last received the configuration with index `last_sent`.
    /// `None` if nothing has changed, or if `this` is not yet in its own configuration, as when a joining member first
    /// connects.
    pub fn new(this: MemberId, membership: &Membership, last_sent: Option<Index>) -> Option<PeerAnnouncement> {
        let index = membership.index();
        let member = membership.get(this).filter(|_| last_sent != Some(index))?;
        Some(PeerAnnouncement { index, urls: member.peer_urls.clone() })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Caller {
    /// Identifies the connection, so that closing an older connection does not remove this entry.
    visit: u64,
    word: PeerAnnouncement,
}

/// The open connections between this member and a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerConnections {
    /// There is an outbound connection.
    pub dialled: bool,
    /// There is an inbound connection on which the peer accepts frames: both sides use peer protocol 4 or later.
    pub accepted: bool,
}

/// Which member opened the connection that is used for sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    Dialled,
    Accepted,
}

impl PeerConnections {
    /// The single connection for all messages to the peer, so that they arrive in order. The outbound connection is
    /// preferred, because then the configuration determines the peer, rather than a caller that claims its id.
    pub fn path(self) -> Option<Path> {
        match self {
            PeerConnections { dialled: true, .. } => Some(Path::Dialled),
            PeerConnections { accepted: true, .. } => Some(Path::Accepted),
            _ => None,
        }
    }
}

/// The URLs that connected peers have announced. The configuration is passed in with each query.
#[derive(Debug, Default)]
pub struct Reach {
    visits: u64,
    callers: BTreeMap<MemberId, Caller>,
}

impl Reach {
    /// Records a caller's URLs, replacing earlier ones, and returns an id for this connection. Returns `None` if there
    /// are too many callers or URLs; the caller's messages are then received but get no response.
    pub fn arrived(&mut self, id: MemberId, word: PeerAnnouncement) -> Option<u64> {
        let is_one_too_many = self.callers.len() >= CALLERS_MAX && !self.callers.contains_key(&id);
        let bytes: usize = word.urls.iter().map(String::len).sum();
        if is_one_too_many || word.urls.len() > URLS_MAX || bytes > URL_BYTES_MAX {
            return None;
        }
        self.visits += 1;
        self.callers.insert(id, Caller { visit: self.visits, word });
        Some(self.visits)
    }

    /// Records that the connection with this id has closed.
    pub fn left(&mut self, id: MemberId, visit: u64) {
        if self.callers.get(&id).is_some_and(|caller| caller.visit == visit) {
            self.callers.remove(&id);
        }
    }

    /// The URLs at which member `this` connects to a peer; empty if it does not connect to it.
    pub fn urls<'a>(&'a self, this: MemberId, membership: &'a Membership, id: MemberId) -> &'a [String] {
        if id == this {
            return &[];
        }
        let word = self.callers.get(&id).map(|caller| &caller.word).filter(|word| word.index > membership.index());
        match (word, membership.get(id)) {
            (Some(word), _) if !word.urls.is_empty() => &word.urls,
            (_, Some(member)) => &member.peer_urls,
            _ => &[],
        }
    }

    /// All members that member `this` can send to.
    pub fn ids(&self, this: MemberId, membership: &Membership) -> BTreeSet<MemberId> {
        let known = membership.members().map(|member| member.id).chain(self.callers.keys().copied());
        known.filter(|id| !self.urls(this, membership, *id).is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    fn membership(members: &[(MemberId, &str)]) -> Membership {
        let member =
            |(id, url): &(MemberId, &str)| Member { id: *id, peer_urls: vec![(*url).to_owned()], ..Default::default() };
        Membership::seeded(members.iter().map(member))
    }

    fn word(index: Index, url: &str) -> PeerAnnouncement {
        PeerAnnouncement { index, urls: vec![url.to_owned()] }
    }

    fn shown(reach: &Reach, membership: &Membership) -> Vec<(MemberId, String)> {
        let urls = |id| (id, reach.urls(1, membership, id).join(","));
        reach.ids(1, membership).into_iter().map(urls).collect()
    }

    #[test]
    fn a_caller_with_a_newer_configuration_is_trusted_until_that_configuration_is_applied() {
        let mut reach = Reach::default();
        let old = membership(&[(1, "a"), (2, "b")]);
        reach.arrived(3, word(3, "c")).unwrap();
        reach.arrived(2, word(3, "moved")).unwrap();
        assert_eq!(shown(&reach, &old), [(2, "moved".into()), (3, "c".into())]);
        let new = membership(&[(1, "a"), (2, "moved again"), (4, "d")]);
        assert_eq!(shown(&reach, &new), [(2, "moved again".into()), (4, "d".into())]);
    }

    #[test]
    fn a_caller_without_urls_is_reached_at_its_configured_urls() {
        let mut reach = Reach::default();
        reach.arrived(2, PeerAnnouncement { index: 9, urls: Vec::new() }).unwrap();
        reach.arrived(3, PeerAnnouncement { index: 9, urls: Vec::new() }).unwrap();
        assert_eq!(shown(&reach, &membership(&[(1, "a"), (2, "b")])), [(2, "b".into())]);
    }

    #[test]
    fn closing_an_older_connection_keeps_the_caller() {
        let mut reach = Reach::default();
        let first = reach.arrived(3, word(2, "c")).unwrap();
        let second = reach.arrived(3, word(3, "d")).unwrap();
        reach.left(3, first);
        assert_eq!(shown(&reach, &membership(&[(1, "a")])), [(3, "d".into())]);
        reach.left(3, second);
        assert_eq!(shown(&reach, &membership(&[(1, "a")])), []);
    }

    #[test]
    fn the_inbound_connection_is_used_while_there_is_no_outbound_one() {
        let path = |dialled, accepted| PeerConnections { dialled, accepted }.path();
        assert_eq!([path(true, true), path(true, false)], [Some(Path::Dialled); 2]);
        assert_eq!([path(false, true), path(false, false)], [Some(Path::Accepted), None]);
    }

    #[test]
    fn a_member_announces_its_urls_once_per_configuration_that_contains_it() {
        let both = membership(&[(1, "a"), (2, "b")]);
        assert_eq!(PeerAnnouncement::new(2, &both, None), Some(word(2, "b")));
        assert_eq!(PeerAnnouncement::new(2, &both, Some(1)), Some(word(2, "b")));
        assert_eq!(PeerAnnouncement::new(2, &both, Some(2)), None);
        assert_eq!(PeerAnnouncement::new(3, &both, None), None);
    }

    #[test]
    fn the_number_of_remembered_callers_and_urls_is_limited() {
        let mut reach = Reach::default();
        let urls = |count| PeerAnnouncement { index: 3, urls: vec![String::new(); count] };
        for id in 0..CALLERS_MAX as u64 {
            assert!(reach.arrived(id, urls(0)).is_some());
        }
        assert_eq!(reach.arrived(1_000, urls(0)), None);
        assert!(reach.arrived(3, urls(URLS_MAX)).is_some(), "a known caller may reconnect");
        assert_eq!(reach.arrived(3, urls(URLS_MAX + 1)), None);
        assert_eq!(reach.arrived(3, word(3, &"u".repeat(URL_BYTES_MAX + 1))), None);
    }
}
