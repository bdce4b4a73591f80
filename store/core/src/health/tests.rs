//! Monitors that exchange their reports over a simulated network, with the default timers.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::*;

const TICK_US: u64 = 100 * MILLISECOND_US;

#[derive(Default)]
struct Member {
    monitor: Monitor,
    local: Local,
    sync_ms: u64,
    throttled_ms: u64,
    /// Added to its scheduling delay while it leads.
    leading_ms: u64,
    /// Added to each of its round trips.
    distance_ms: u64,
    /// Whether every second report from or to it is retransmitted.
    is_lossy: bool,
    /// The share of the reports to it that are retransmitted, at random.
    inbound_loss_percent: u64,
    is_down: bool,
    is_hung: bool,
    is_behind: bool,
    stalled_apply_us: u64,
    applied: Index,
}

struct Cluster {
    members: Vec<Member>,
    cut: Option<[usize; 2]>,
    leader: usize,
    now_us: u64,
    /// The second of each, and its reason.
    transfers: Vec<(u64, TransferReason)>,
    network: Vec<(u64, usize, usize, Report)>,
    sent: u64,
}

impl Cluster {
    /// Member 0 leads.
    fn new(prepare: impl Fn(usize, &mut Member)) -> Cluster {
        let mut members: Vec<Member> = (0..3).map(|_| Member { sync_ms: 2, ..Member::default() }).collect();
        members.iter_mut().enumerate().for_each(|(at, member)| prepare(at, member));
        Cluster { members, cut: None, leader: 0, now_us: 0, transfers: Vec::new(), network: Vec::new(), sent: 0 }
    }

    fn warm() -> Cluster {
        let mut cluster = Cluster::new(|_, _| {});
        cluster.pass_ms(6_000);
        cluster
    }

    fn pass_ms(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.now_us += TICK_US;
            self.network.sort_by_key(|(at_us, ..)| *at_us);
            for (at_us, from, to, report) in self.network.extract_if(.., |(at_us, ..)| *at_us <= self.now_us) {
                let monitor = &mut self.members[to].monitor;
                monitor.set_time(at_us.max(monitor.now_us));
                monitor.receive(from as u64, report);
            }
            (0..3).for_each(|at| self.tick(at));
        }
    }

    fn tick(&mut self, at: usize) {
        let (now_us, leads, member) = (self.now_us, self.leader == at, &mut self.members[at]);
        if member.is_down {
            return;
        }
        // The sync is placed in the past, however long it is.
        let meter = &mut member.monitor.meter;
        meter.note_log(now_us.saturating_sub(member.sync_ms * MILLISECOND_US), false, true);
        meter.note_log(now_us, !member.is_hung, member.is_hung);
        let is_log_stalled = meter.pending_sync_us(now_us) >= SECOND_US;
        member.applied = if member.is_behind { member.applied } else { now_us };
        let scheduling_us = (member.throttled_ms + u64::from(leads) * member.leading_ms) * MILLISECOND_US;
        member.monitor.set_time(now_us);
        member.monitor.observe(Local { scheduling_us, ..member.local });
        let situation = Situation {
            voters: vec![0, 1, 2],
            is_voter: true,
            others: (0..3).filter(|id| *id != at as u64).collect(),
            applied: member.applied,
            election_us: SECOND_US,
            has_leader: true,
            has_usable_disk: !is_log_stalled,
            is_log_stalled,
            stalled_apply_us: member.stalled_apply_us,
            needs_log: leads,
        };
        let reports = member.monitor.tick(&situation);
        let term = self.transfers.len() as u64 + 1;
        let can_elect = member.monitor.can_elect(&situation.voters);
        if leads && let Some((to, reason)) = member.monitor.choose_transfer(term, false, |_| can_elect) {
            self.leader = to as usize;
            self.transfers.push((now_us / SECOND_US, reason));
        }
        self.sent += u64::from(at == 0 && !reports.is_empty());
        for (to, report) in reports {
            let ends = [&self.members[at], &self.members[to as usize]];
            let is_lost = ends.iter().any(|end| end.is_lossy) && self.sent.is_multiple_of(2);
            let draw = BuildHasherDefault::<DefaultHasher>::default().hash_one((now_us, at, to)) % 100;
            let is_lost = is_lost || draw < ends[1].inbound_loss_percent;
            let delay_us =
                100 + ends.iter().map(|end| end.distance_ms * 500).sum::<u64>() + u64::from(is_lost) * 190_000;
            if self.cut.is_none_or(|cut| !(cut.contains(&at) && cut.contains(&(to as usize)))) {
                self.network.push((now_us + delay_us, at, to as usize, report));
            }
        }
    }

    fn reasons(&self) -> Vec<TransferReason> {
        self.transfers.iter().map(|(_, reason)| *reason).collect()
    }

    fn stalled(&self) -> Vec<usize> {
        (0..3).filter(|at| self.members[*at].monitor.is_stalled()).collect()
    }
}

#[test]
fn a_slow_leader_transfers_leadership_within_seconds_and_names_the_cause() {
    type Fault = fn(&mut Cluster);
    let faults: [(Cause, u64, Fault); 6] = [
        (Cause::Disk, 2_500, |cluster| cluster.members[0].stalled_apply_us = SECOND_US),
        (Cause::Disk, 2_500, |cluster| cluster.members[0].sync_ms = 100),
        (Cause::Cpu, 2_500, |cluster| (cluster.members[0].throttled_ms, cluster.members[0].sync_ms) = (50, 100)),
        (Cause::Network, 3_000, |cluster| cluster.members[0].is_lossy = true),
        (Cause::Network, 15_000, |cluster| cluster.members[0].inbound_loss_percent = 20),
        (Cause::Network, 4_000, |cluster| cluster.cut = Some([0, 1])),
    ];
    for (cause, within_ms, fault) in faults {
        let mut cluster = Cluster::warm();
        fault(&mut cluster);
        cluster.pass_ms(within_ms);
        assert_eq!(cluster.reasons(), [TransferReason::Slow(cause)]);
        assert_eq!(cluster.members[0].monitor.assessment().slow, Some(cause));
        cluster.pass_ms(600_000);
        assert_eq!((cluster.transfers.len(), cluster.members[2].monitor.assessment().slow), (1, None), "{cause:?}");
    }
}

#[test]
fn nothing_moves_for_a_spike_a_small_difference_equal_slowness_or_a_slow_or_flapping_follower() {
    let mut cluster = Cluster::warm();
    for (syncs_ms, for_ms) in [
        ([500, 2, 2], 1_500),
        ([2, 2, 2], 3_000),
        ([20, 1, 1], 60_000),
        ([250, 100, 100], 60_000),
        ([2, 500, 2], 60_000),
    ] {
        cluster.members.iter_mut().zip(syncs_ms).for_each(|(member, ms)| member.sync_ms = ms);
        cluster.pass_ms(for_ms);
    }
    cluster.members[1].local.preference = Preference::Preferred;
    cluster.members[1].sync_ms = 2;
    for period_ms in (1..40).map(|step| step * 200) {
        cluster.members[1].is_down = true;
        cluster.pass_ms(period_ms.max(1_500));
        cluster.members[1].is_down = false;
        cluster.pass_ms(period_ms);
    }
    assert_eq!(cluster.transfers, []);
}

#[test]
fn nothing_moves_in_hours_if_all_links_lose_equally_many_packets() {
    for percent in [1, 2, 3, 5, 10, 20] {
        let mut cluster = Cluster::new(|_, member| member.inbound_loss_percent = percent);
        cluster.pass_ms(2 * 3_600_000);
        assert_eq!(cluster.transfers, [], "{percent} %");
    }
}

#[test]
fn members_that_are_slow_only_while_they_lead_back_off_exponentially() {
    let mut cluster = Cluster::new(|_, member| member.leading_ms = 80);
    cluster.pass_ms(4 * 3_600_000);
    let in_hour = |hour: u64| cluster.transfers.iter().filter(|(second, _)| second / 3_600 == hour).count();
    assert!(in_hour(0) <= 18 && in_hour(3) <= 3, "{:?}", cluster.transfers);
}

#[test]
fn a_member_that_is_draining_or_has_just_started_is_not_chosen() {
    let mut cluster = Cluster::warm();
    (cluster.members[0].sync_ms, cluster.members[1].local.declines_leadership) = (100, true);
    cluster.members[2].monitor = Monitor::default();
    cluster.pass_ms(4_900);
    assert_eq!(cluster.leader, 0);
    cluster.pass_ms(1_000);
    assert_eq!(cluster.leader, 2);
}

#[test]
fn health_outranks_the_preference_and_a_recovered_member_leads_again_later() {
    let preferences = [Preference::LastResort, Preference::Normal, Preference::Preferred];
    let mut cluster = Cluster::new(|at, member| member.local.preference = preferences[at]);
    cluster.pass_ms(16_000);
    assert_eq!((cluster.leader, cluster.members[2].monitor.successors()), (2, vec![1]));
    for (slow, next) in [(2, 1), (1, 0)] {
        cluster.members[slow].sync_ms = 100;
        cluster.pass_ms(3_000);
        assert_eq!(cluster.leader, next);
    }
    cluster.members[2].sync_ms = 2;
    cluster.pass_ms(50_000);
    assert_eq!(cluster.leader, 0);
    cluster.pass_ms(10_000);
    assert_eq!((cluster.leader, cluster.transfers.len()), (2, 4));
}

#[test]
fn a_slow_leader_chooses_a_somewhat_faster_member_rather_than_the_last_resort() {
    let mut cluster = Cluster::warm();
    cluster.members[1].local.preference = Preference::LastResort;
    (cluster.members[0].sync_ms, cluster.members[2].sync_ms) = (60, 22);
    cluster.pass_ms(3_000);
    assert_eq!((cluster.leader, cluster.transfers.len()), (2, 1));
}

#[test]
fn a_member_stays_slow_through_short_recoveries() {
    let mut cluster = Cluster::warm();
    for (sync_ms, for_ms, expected) in
        [(100, 3_000, Some(Cause::Disk)), (2, 8_000, Some(Cause::Disk)), (2, 3_000, None)]
    {
        cluster.members[1].sync_ms = sync_ms;
        cluster.pass_ms(for_ms);
        assert_eq!(cluster.members[1].monitor.assessment().slow, expected);
    }
}

#[test]
fn a_cpu_quota_is_named_although_it_delays_no_tick() {
    let mut cluster = Cluster::warm();
    (cluster.members[0].sync_ms, cluster.members[0].local.cpu_wait_us) = (100, 80 * MILLISECOND_US);
    cluster.pass_ms(3_000);
    assert_eq!(cluster.reasons(), [TransferReason::Slow(Cause::Cpu)]);
}

#[test]
fn a_member_that_hears_only_one_of_the_others_stalls() {
    for unheard in [0, 2] {
        let mut cluster = Cluster::new(|_, member| member.local.keeps_leadership = true);
        (cluster.cut, cluster.members[1].is_behind) = (Some([1, unheard]), true);
        cluster.pass_ms(4_000);
        assert_eq!(cluster.stalled(), [1]);
    }
}

#[test]
fn a_leader_whose_disk_hangs_stays_if_a_follower_could_not_vote_either() {
    let mut cluster = Cluster::warm();
    for hung in [1, 0] {
        cluster.members[hung].is_hung = true;
        cluster.pass_ms(5_000);
    }
    assert_eq!(cluster.transfers, []);
}

#[test]
fn a_lossy_leader_is_replaced_although_the_link_of_the_others_is_sometimes_late() {
    let mut cluster = Cluster::new(|at, member| member.inbound_loss_percent = [20, 0, 1][at]);
    cluster.pass_ms(40_000);
    assert_eq!(cluster.reasons(), [TransferReason::Slow(Cause::Network)]);
}

#[test]
fn a_requested_transfer_suspends_the_preference() {
    let mut cluster = Cluster::warm();
    cluster.members[1].local.preference = Preference::Preferred;
    cluster.members[2].monitor.note_requested_transfer();
    cluster.pass_ms(590_000);
    assert_eq!(cluster.leader, 0);
    cluster.pass_ms(11_000);
    assert_eq!(cluster.reasons(), [TransferReason::Preference]);
}

#[test]
fn a_distant_member_leads_only_if_it_is_preferred_or_faster_despite_the_distance() {
    for (preference, expected) in [(Preference::Normal, &[TransferReason::Distance][..]), (Preference::Preferred, &[])]
    {
        let mut cluster = Cluster::new(|_, _| {});
        (cluster.members[0].distance_ms, cluster.members[0].local.preference) = (80, preference);
        cluster.pass_ms(600_000);
        assert_eq!((&cluster.reasons()[..], cluster.members[0].monitor.assessment().slow), (expected, None));
    }
    let mut cluster = Cluster::new(|at, member| (member.sync_ms, member.distance_ms) = [(40, 0), (40, 0), (1, 80)][at]);
    cluster.pass_ms(60_000);
    assert_eq!(cluster.transfers, []);
}

#[test]
fn a_member_stalls_while_it_is_far_behind_a_majority_that_serves() {
    let mut cluster = Cluster::warm();
    cluster.members[1].is_behind = true;
    cluster.pass_ms(2_800);
    assert_eq!(cluster.stalled(), [0; 0]);
    cluster.pass_ms(800);
    assert_eq!(cluster.stalled(), [1]);
    cluster.members[1].is_behind = false;
    cluster.pass_ms(500);
    assert_eq!(cluster.stalled(), [1]);
    cluster.pass_ms(700);
    assert_eq!(cluster.stalled(), [0; 0]);
}

#[test]
fn a_hung_disk_stalls_a_leader_at_once_and_a_follower_later_unless_the_others_fail_too() {
    for (hung, down, expected) in
        [(&[0][..], None, &[0][..]), (&[1], None, &[]), (&[0, 1, 2], None, &[]), (&[0], Some(2), &[])]
    {
        let mut cluster = Cluster::warm();
        cluster.members[0].local.keeps_leadership = true;
        for (at, member) in cluster.members.iter_mut().enumerate() {
            (member.is_hung, member.is_down) = (hung.contains(&at), down == Some(at));
        }
        cluster.pass_ms(if down.is_some() { 2_500 } else { 1_200 });
        assert_eq!(cluster.stalled(), expected, "{hung:?}");
        let can_elect = cluster.members[0].monitor.others_can_elect(&[0, 1, 2]);
        assert_eq!(can_elect, !hung.contains(&1));
        cluster.pass_ms(2_000);
        assert_eq!(cluster.stalled(), if hung.len() == 1 && down.is_none() { hung } else { &[] });
    }
}
