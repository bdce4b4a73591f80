//! Members that change their peer address. The correct order is `member update` first, then a restart at the new
//! address. Administrators also move the member first and update late or never, or mistype the address of a member that
//! has not moved and correct it later. None of this may cause quorum loss, because a member with a wrong address in the
//! configuration still dials its peers. The exception is a member that missed the replacement of all of them.

use quorate_core::log::MemberId;
use quorate_core::membership::{Change, Member};

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::event::What;
use crate::host::{Host, Process, peer_url};
use crate::hosts::Hosts;
use crate::membership::Operator;

/// Maximum delay between an update and the member's restart at its new address.
const FOLLOWS_MICROS_MAX: u64 = 1_500_000;
/// How long a member's address may differ from the configuration.
const NOTICED_MICROS: std::ops::Range<u64> = 1_000_000..8_000_000;
/// Interval between two checks of its address.
const LOOK_MICROS: u64 = 700_000;
/// Share of members that move without an update and never get one, as long as they can reach all their peers.
const FORGOTTEN_PERCENT: u64 = 30;

/// The member whose address differs from the configuration, or soon will. There is at most one at a time.
pub struct Displaced {
    id: MemberId,
    /// The address at which it restarts once the configuration has that address.
    goes_to: Option<String>,
    /// Its address is not updated unless that becomes necessary.
    is_forgotten: bool,
}

impl Cluster {
    pub(crate) fn move_member(&mut self, id: MemberId, chance: &mut Chance) {
        if self.operator.displaced.is_some() {
            return;
        }
        self.operator.moves += 1;
        let (url, way) = (peer_url(id, self.operator.moves), chance.between(0, 3));
        let mut displaced = Displaced { id, goes_to: Some(url.clone()), is_forgotten: false };
        match way {
            // Deviating from the correct order is only safe if all members respond on any connection.
            1 | 2 if !self.hosts.all_find_each_other() => return,
            1 => {
                displaced.is_forgotten = chance.percent(FORGOTTEN_PERCENT);
                self.operator.displaced = Some(displaced);
                self.with(id, Cluster::relocate);
                self.env.count("members moved before their update");
            }
            2 => self.mistype_url(id, url),
            _ => {
                self.operator.displaced = Some(displaced);
                self.update_urls(id, url);
            }
        }
        self.env.after(chance.between(NOTICED_MICROS.start, NOTICED_MICROS.end), What::LookForMoved);
    }

    /// Configures a URL at which the member does not listen.
    pub(crate) fn mistype_url(&mut self, id: MemberId, url: String) {
        self.operator.displaced = Some(Displaced { id, goes_to: None, is_forgotten: false });
        self.update_urls(id, url);
        self.env.count("addresses mistyped");
    }

    fn update_urls(&mut self, id: MemberId, url: String) {
        if let Some(seen) = self.hosts.see() {
            self.propose_change(&seen, Change::UpdatePeerUrls { id, peer_urls: vec![url] });
        }
    }

    /// The member is started at its new address.
    pub(crate) fn relocate(&mut self, host: &mut Host) {
        let displaced = self.operator.displaced.as_mut().filter(|displaced| displaced.id == host.id);
        let Some(url) = displaced.and_then(|displaced| displaced.goes_to.take()) else { return };
        self.env.count("members moved");
        self.env.mark(host.id, "comes back at another address", [0, 0, 0]);
        host.url = url;
        host.crash(self, false);
    }

    /// Checks whether the configuration has the member's actual address, and corrects it.
    pub(crate) fn look_for_moved(&mut self) {
        if !self.env.faults
            && let Some(displaced) = &mut self.operator.displaced
        {
            // Moves end with the faults: cancel one that has not started.
            displaced.goes_to = None;
        }
        let Some(Displaced { id, is_forgotten, ref goes_to }) = self.operator.displaced else { return };
        let goes_to = goes_to.clone();
        let host = self.hosts.get(&id).filter(|host| !host.removed);
        let known = self.hosts.leading().map(|process| process.machine.membership());
        let has_left = known.is_some_and(|known| known.get(id).is_none());
        let Some(host) = host.filter(|_| !has_left) else {
            self.operator.displaced = None;
            return;
        };
        let known = known.and_then(|known| known.get(id));
        if let Some(url) = goes_to {
            // The restart waits for the update, which may have been lost.
            if known.is_some_and(|known| !known.peer_urls.contains(&url)) {
                self.update_urls(id, url);
            }
            return self.env.after(LOOK_MICROS, What::LookForMoved);
        }
        if known.is_some_and(|known| known.peer_urls.contains(&host.url)) {
            // A new leader may not have applied an update yet that its predecessor has.
            let applied = self.hosts.leading().map(|process| process.machine.applied().index);
            if applied < self.operator.changes.last().copied() {
                return self.env.after(LOOK_MICROS, What::LookForMoved);
            }
            self.operator.displaced = None;
            return;
        }
        if let goes_to @ Some(_) = self.hosts.url_if_stranded(&self.env, host) {
            self.operator.displaced = Some(Displaced { id, goes_to, is_forgotten });
            self.with(id, Cluster::relocate);
        } else if !is_forgotten || !self.hosts.finds_all(host) {
            let url = host.url.clone();
            self.update_urls(id, url);
        }
        self.env.after(LOOK_MICROS, What::LookForMoved);
    }
}

impl Hosts {
    /// Whether this member is running and has the correct addresses of all members.
    fn finds_all(&self, host: &Host) -> bool {
        let Some(Process { lines, .. }) = host.process.as_deref() else { return false };
        let is_there = |host: &Host| lines.known.get(host.id).is_some_and(|known| known.peer_urls.contains(&host.url));
        lines.speaks_both_ways() && self.present().all(is_there)
    }

    fn all_find_each_other(&self) -> bool {
        self.present().all(|host| self.finds_all(host))
    }

    /// The configured URL of a member that does not listen there, and whose own configuration lists only peers that were
    /// removed or have lost their disks. Neither side has an address to dial, so no implementation could connect them. If the quorum needs
    /// this member, `member update` cannot commit either, and the administrator has to start it at that URL.
    fn url_if_stranded(&self, env: &Env, host: &Host) -> Option<String> {
        let known = &host.process.as_ref()?.lines.known;
        let peers = || self.values().filter(|peer| peer.id != host.id && !peer.removed && !peer.dir.lost);
        if env.faults || self.leader().is_some() || peers().any(|peer| known.get(peer.id).is_some()) {
            return None;
        }
        let configurations = peers().filter_map(|peer| Some(&peer.process.as_ref()?.lines.known));
        let newest = configurations.max_by_key(|configuration| configuration.index())?;
        newest.get(host.id)?.peer_urls.first().filter(|url| **url != host.url).cloned()
    }
}

impl Operator {
    /// A member's URLs were updated.
    pub(crate) fn urls_updated(&self, env: &mut Env, member: &Member) {
        let goes_to = self.displaced.as_ref().filter(|displaced| displaced.id == member.id);
        let goes_to = goes_to.and_then(|displaced| displaced.goes_to.as_ref());
        if goes_to.is_some_and(|url| member.peer_urls.contains(url)) {
            let after = env.chance.between(0, FOLLOWS_MICROS_MAX);
            env.after(after, What::Move { id: member.id });
        }
    }
}
