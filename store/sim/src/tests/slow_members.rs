//! Tests that leadership settles while disks stay slow, and that it moves to a preferred member.

use quorate_api::etcdserverpb::PutRequest;
use quorate_core::command::Request;
use quorate_core::health::Preference;

use super::regressions::{process, three_voters};
use crate::leases::propose;

#[test]
fn leadership_moves_once_to_a_fast_disk_and_never_among_slow_ones() {
    for (fast, transfers) in [(0, 0), (1, 1), (2, 1)] {
        let mut cluster = three_voters();
        let (leader, term) = (cluster.hosts.leader().unwrap().id, cluster.hosts.leader_term());
        let fast: Vec<_> = (1..=3).filter(|id| *id != leader).take(fast).collect();
        cluster.hosts.values_mut().filter(|host| !fast.contains(&host.id)).for_each(|host| host.fsync_micros = 150_000);
        for _ in 0..3_000 {
            propose(process(&mut cluster, leader), Request::Put(PutRequest { key: "k".into(), ..Default::default() }));
            cluster.run_until(cluster.env.now + 100_000);
        }
        assert_eq!((cluster.env.world.violation.take(), cluster.hosts.leader_term()), (None, term + transfers));
        assert_eq!(fast.contains(&cluster.hosts.leader().unwrap().id), transfers > 0);
    }
}

#[test]
fn leadership_moves_once_to_the_preferred_member() {
    let mut cluster = three_voters();
    let (preferred, term) = (cluster.hosts.leader().unwrap().id % 3 + 1, cluster.hosts.leader_term());
    cluster.hosts.get_mut(&preferred).unwrap().preference = Preference::Preferred;
    cluster.run_until(cluster.env.now + 300_000_000);
    assert_eq!((cluster.env.world.violation.take(), cluster.hosts.leader_term()), (None, term + 1));
    assert_eq!(cluster.hosts.leader().unwrap().id, preferred);
}
