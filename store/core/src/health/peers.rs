//! The reports of the other members, and the round trips that they measure.

use std::collections::BTreeMap;

use super::loss::Losses;
use super::{SECOND_US, Situation};
use crate::log::{Index, MemberId};

/// What a member sends to every other one after each sample. Its encoding is part of the peer protocol.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Report {
    /// On the sender's monotonic clock.
    #[prost(uint64, tag = "1")]
    pub(super) sent_us: u64,
    /// `sent_us` of the receiver's last report, plus the time since it arrived. The rest until now is a round trip.
    #[prost(uint64, optional, tag = "2")]
    pub(super) echo_us: Option<u64>,
    #[prost(uint64, tag = "3")]
    pub(super) applied: Index,
    /// It has a leader, and keeps up with it.
    #[prost(bool, tag = "4")]
    pub(super) is_serving: bool,
    #[prost(bool, tag = "5")]
    pub(super) can_lead: bool,
    #[prost(bool, tag = "6")]
    pub(super) is_slow: bool,
    #[prost(uint64, tag = "7")]
    pub(super) peak_us: u64,
    /// The delay that it recently had as a leader, which may return with that role.
    #[prost(uint64, tag = "8")]
    pub(super) penalty_us: u64,
    /// The usual round trip to a quorum.
    #[prost(uint64, tag = "9")]
    pub(super) distance_us: u64,
    /// The fewest and the most other voters that it has reached in the last seconds.
    #[prost(uint32, tag = "10")]
    pub(super) reached_min: u32,
    #[prost(uint32, tag = "11")]
    pub(super) reached_max: u32,
    #[prost(enumeration = "super::Preference", tag = "12")]
    pub(super) preference: i32,
    /// It has recently transferred leadership on request.
    #[prost(bool, tag = "13")]
    pub(super) suspends_preference: bool,
    #[prost(bool, tag = "14")]
    pub(super) is_log_stalled: bool,
    // Tag 15 was the sender's leader.
    /// As in `Links`.
    #[prost(uint32, tag = "16")]
    pub(super) losses: u32,
    /// The sender hears that a majority serves without the receiver.
    #[prost(bool, tag = "17")]
    pub(super) has_serving_majority: bool,
}

impl Report {
    /// The delay to expect if the sender leads.
    pub(super) fn expected_us(&self) -> u64 {
        self.peak_us.max(self.penalty_us)
    }

    pub(super) fn expected_with_distance_us(&self) -> u64 {
        self.expected_us().saturating_add(self.distance_us)
    }
}

#[derive(Debug)]
pub(super) struct Peer {
    pub report: Report,
    received_us: u64,
    /// Since when it could lead, without an interruption.
    pub steady_since_us: u64,
    /// The last ones. With packet loss, only some are long.
    round_trips_us: [u64; 3],
    /// The round trip without queues and retransmissions. It falls immediately, and rises within a minute.
    distance_us: Option<u64>,
}

impl Peer {
    /// The shortest of the last round trips. Unlike the distance, it follows a change within a second.
    pub fn round_trip_us(&self) -> u64 {
        self.round_trips_us.into_iter().min().unwrap_or(0)
    }
}

/// This member's connection to the other voters.
#[derive(Debug, Clone, Copy)]
pub(super) struct Links {
    /// The number of those that it reaches in both directions.
    pub reached: u32,
    pub distance_us: u64,
    pub delay_us: u64,
    /// It reaches a quorum only with a lossy link.
    pub is_lossy: bool,
    /// How often the worst link of its best quorum has recently been late.
    pub losses: u32,
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    /// The members that have reported recently.
    recent: BTreeMap<MemberId, Peer>,
    /// Kept while a member is silent, because repeated retransmissions cause that.
    losses: BTreeMap<MemberId, Losses>,
}

fn lifetime_us(situation: &Situation) -> u64 {
    situation.election_us.max(SECOND_US)
}

impl Peers {
    pub fn receive(&mut self, now_us: u64, from: MemberId, report: Report) {
        let new =
            Peer { report, received_us: now_us, steady_since_us: now_us, round_trips_us: [0; 3], distance_us: None };
        let peer = self.recent.entry(from).or_insert(new);
        (peer.report, peer.received_us) = (report, now_us);
        // The echo of an earlier process lies in the future.
        if let Some(round_trip_us) = report.echo_us.and_then(|echo_us| now_us.checked_sub(echo_us)) {
            peer.round_trips_us = [peer.round_trips_us[1], peer.round_trips_us[2], round_trip_us];
            let raised_us = peer.distance_us.map_or(u64::MAX, |distance_us| distance_us + distance_us / 64 + 50);
            let distance_us = *peer.distance_us.insert(round_trip_us.min(raised_us));
            self.losses.entry(from).or_default().record(round_trip_us - distance_us);
        }
    }

    /// Forgets the members that are silent or were removed.
    pub fn expire(&mut self, now_us: u64, situation: &Situation) {
        self.recent
            .retain(|id, peer| situation.others.contains(id) && now_us <= peer.received_us + lifetime_us(situation));
        self.losses.retain(|id, _| situation.others.contains(id));
    }

    pub fn note_unsteady(&mut self, now_us: u64, own_reached: u32) {
        for peer in self.recent.values_mut() {
            if !peer.report.can_lead || peer.report.is_slow || peer.report.reached_max < own_reached {
                peer.steady_since_us = now_us;
            }
        }
    }

    pub fn get(&self, id: MemberId) -> Option<&Peer> {
        self.recent.get(&id)
    }

    pub fn all(&self) -> impl Iterator<Item = (MemberId, &Peer)> {
        self.recent.iter().map(|(id, peer)| (*id, peer))
    }

    pub fn voters<'a>(&'a self, situation: &'a Situation) -> impl Iterator<Item = (MemberId, &'a Peer)> {
        self.all().filter(|(id, _)| situation.voters.contains(id))
    }

    pub fn echo_us(&self, now_us: u64, id: MemberId) -> Option<u64> {
        self.recent.get(&id).map(|peer| peer.report.sent_us.saturating_add(now_us - peer.received_us))
    }

    pub fn links(&self, situation: &Situation) -> Links {
        let linked = || self.voters(situation).filter(|(_, peer)| peer.report.echo_us.is_some());
        let (mut distances_us, mut round_trips_us): (Vec<u64>, Vec<u64>) = linked()
            .map(|(_, peer)| (peer.distance_us.unwrap_or(0), peer.round_trips_us.into_iter().max().unwrap_or(0)))
            .unzip();
        distances_us.sort_unstable();
        round_trips_us.sort_unstable();
        let reached = u32::try_from(distances_us.len()).unwrap_or(u32::MAX);
        let needed = situation.quorum() - usize::from(situation.is_voter);
        let slowest = needed.checked_sub(1).and_then(|last| distances_us.get(last).zip(round_trips_us.get(last)));
        let (distance_us, delay_us) = match slowest {
            Some((&distance_us, round_trip_us)) => (distance_us, round_trip_us.saturating_sub(distance_us)),
            None if needed == 0 => (0, 0),
            None => (0, lifetime_us(situation)),
        };
        let losses = || linked().map(|(id, _)| self.losses.get(&id).copied().unwrap_or_default());
        let mut counts: Vec<u32> = losses().map(Losses::count).collect();
        counts.sort_unstable();
        Links {
            reached,
            distance_us,
            delay_us,
            is_lossy: slowest.is_some() && losses().filter(|link| !link.is_lossy()).count() < needed,
            losses: counts.into_iter().take(needed).max().unwrap_or(0),
        }
    }

    /// The voters that report that they serve.
    pub fn serving<'a>(&'a self, situation: &'a Situation) -> impl Iterator<Item = (MemberId, &'a Report)> {
        self.voters(situation).map(|(id, peer)| (id, &peer.report)).filter(|(_, report)| report.is_serving)
    }

    /// The index that a majority has applied without this member, if that majority serves.
    pub fn applied_by_majority(&self, situation: &Situation) -> Option<Index> {
        let serving = || self.serving(situation).map(|(_, report)| report);
        let mut applied: Vec<Index> = serving().map(|report| report.applied).collect();
        applied.sort_unstable();
        // A member also speaks for those that this one does not hear.
        let reported = serving().filter(|report| report.has_serving_majority).map(|report| report.applied).min();
        applied.into_iter().nth_back(situation.quorum() - 1).or(reported)
    }
}
