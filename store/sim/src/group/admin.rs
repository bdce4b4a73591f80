//! The faults, and the administrator of each site, who follows the manual once the faults have ended.

use quorate_api::admin::{Attempt, PromoteRequest};
use quorate_core::command::Request;
use quorate_core::integrity::corrupt;
use quorate_core::standby::{self, Phase, Step, epoch, group, peers, promotion};

use super::member::Member;
use super::site::{Site, step};
use super::world::{SITES, TICK_MS, World};
use crate::options::Bug;
use crate::standby::Error;

const FAULT_INTERVAL_MS: u64 = 2_000;
const OUTAGE_MS_MAX: u64 = 10_000;
const COMMAND_INTERVAL_MS_MAX: u64 = 8_000;

pub(super) fn inject_faults(world: &mut World) {
    if !world.has_faults() || world.chance.between(0, FAULT_INTERVAL_MS) >= TICK_MS {
        return;
    }
    let (at, until) =
        (world.chance.between(0, SITES as u64) as usize, world.now_ms + world.chance.between(0, OUTAGE_MS_MAX));
    match world.chance.between(0, 12) {
        0..2 => {
            world.cut_until_ms[at] = until;
            world.record(at, "group: outages of the link between the others");
        }
        2 => {
            (world.sites[at].term, world.down_until_ms[at]) = (world.sites[at].term + 1, until);
            world.record(at, "group: outages of a site");
        }
        3 => world.sites[at].term += 1,
        4..6 if !(world.is_planned && world.sites[at].is_etcd) => disarm(world, at),
        6..9 if world.sites[at].phase() != Phase::Seeding => world.backups[at] = Some(world.sites[at].clone()),
        9..11 if !world.is_planned => restore(world, at),
        11 if world.has_recoveries && !world.is_planned && !world.sites[at].is_etcd => {
            world.sites[at].recover();
            world.record(at, "group: quorum recoveries");
        }
        _ => {}
    }
}

fn disarm(world: &mut World, at: usize) {
    for id in world.sites[at].fences() {
        world.apply(at, Request::Alarm(corrupt(id, false))).expect("the Alarm API does not fail");
        world.record(at, "group: alarms disarmed");
    }
}

fn restore(world: &mut World, at: usize) {
    let Some(backup) = world.backups[at].take() else { return };
    let is_rollback = backup.is_etcd || world.chance.percent(50);
    world.record(at, if is_rollback { "group: sites rolled back" } else { "group: sites restored from a snapshot" });
    let site = if is_rollback { backup } else { backup.restored(world.chance.next()) };
    replace(world, at, site);
    if !is_rollback && world.sites[at].has_flag && world.bug != Some(Bug::RestoredIsPrimary) {
        world.apply(at, step(0, Step::Restored(true))).expect("the restore is fresh");
    }
    let site = &world.sites[at];
    assert!(is_rollback || !site.has_flag || !site.is_writable(), "a restored site with a source accepts writes");
    // Its clients may write before a standby reconnects.
    if world.chance.percent(50) {
        let until = world.now_ms + world.chance.between(0, 2 * OUTAGE_MS_MAX);
        (0..SITES).filter(|link| *link != at).for_each(|link| world.cut_until_ms[link] = until);
    }
}

fn replace(world: &mut World, at: usize, site: Site) {
    let Site { term, has_flag, .. } = world.sites[at];
    world.sites[at] = Site { term: term + 1, has_flag, ..site };
    world.ledger.forget(at);
    world.apply(at, world.sites[at].initial_level()).expect("a site takes its level");
}

pub(super) async fn run(member: Member<'_>) {
    loop {
        member.sleep(member.random(COMMAND_INTERVAL_MS_MAX)).await;
        let (has_faults, is_planned) = (member.world.borrow().has_faults(), member.world.borrow().is_planned);
        // A failed command is not repeated immediately.
        let _ = match member.random(6) {
            _ if !has_faults => repair(member).await,
            _ if member.read(|site| site.is_etcd) => Ok(()),
            0 => promote(member, PromoteRequest::default()).await,
            1 | 2 if !is_planned => force(member).await,
            3 if needs_rejoin(member) => rejoin(member).await,
            _ => Ok(()),
        };
    }
}

async fn promote(member: Member<'_>, request: PromoteRequest) -> Result<(), Error> {
    let number = member.read(|site| site.state().attempt) + 1;
    member.step(Step::Request(Attempt { number, request: Some(request), ..Default::default() })).await
}

pub(super) async fn is_force_rejected(member: Member<'_>) -> bool {
    let (found, own) = (member.describe_peers().await, member.read(Site::info));
    let state = epoch::state(&own);
    let is_following = standby::is_standby(state) && !peers::is_source_out_of_service(&own, &found);
    let is_rejected = found.iter().any(|peer| {
        let is_source = is_following && peer.cluster_id == state.source_cluster_id;
        is_source || (peers::is_rival(&own, peer) && !member.has(Bug::ForceOverNewPrimary))
    });
    let has_successor = found.iter().any(|peer| {
        peers::is_writable(peer)
            && group(state).successor.is_some_and(|known| epoch::is_same(&epoch::current(peer), &known))
    });
    assert!(is_rejected || !has_successor, "a site may be forced although it reaches a newer primary");
    is_rejected
}

async fn force(member: Member<'_>) -> Result<(), Error> {
    member.step(Step::Attach(true)).await?;
    let own = member.read(Site::info);
    if member.world.borrow().has_recoveries
        && let Some(step) = peers::attach_primary(&own, member.term)
    {
        return member.step(step).await;
    }
    match member.read(Site::phase) {
        Phase::Primary if own.fences.is_empty() || is_force_rejected(member).await => Err(Error::Call),
        Phase::Primary => member.step(promotion::forced_step(&own, member.random(1 << 32) as u32, Vec::new())).await,
        _ => promote(member, PromoteRequest { force: true, ignore_fence: true, ..Default::default() }).await,
    }
}

fn needs_rejoin(member: Member<'_>) -> bool {
    let has_lost_source =
        || !member.source().is_ok_and(|source| source.read(Site::is_writable)) && !member.world.borrow().is_planned;
    member.read(|site| match site.phase() {
        Phase::Primary => {
            group(site.state()).successor.is_some() || (!site.is_writable() && !member.world.borrow().is_planned)
        }
        _ => {
            site.state().diverged
                || has_lost_source()
                || (group(site.state()).successor.is_some() && !member.world.borrow().is_planned)
        }
    })
}

async fn rejoin(member: Member<'_>) -> Result<(), Error> {
    if !member.read(|site| site.has_flag) {
        let site = &mut member.world.borrow_mut().sites[member.at];
        (site.has_flag, site.term) = (true, site.term + 1);
        return Ok(());
    }
    let (found, own) = (member.describe_peers().await, member.read(Site::info));
    let (target, mut revision) = (peers::rejoin_target(&own, &found, true).ok_or(Error::Call)?, 0);
    if epoch::state(&own).phase() != Phase::Seeding {
        member.step(peers::freeze(&own, target)).await?;
        let frozen = member.read(Site::clone);
        member.world.borrow_mut().export(member.at, &frozen);
        revision = frozen.machine.revision();
    }
    if !peers::is_writable(target) {
        member.world.borrow_mut().ledger.forget_revocations(member.at);
    }
    member.step(peers::reset(&member.read(Site::info), target, revision)).await?;
    member.record("group: rejoins");
    Ok(())
}

async fn repair(member: Member<'_>) -> Result<(), Error> {
    if member.read(Site::fences).contains(&standby::OWN_FENCE) {
        return member.step(Step::Attach(true)).await;
    }
    let (is_etcd, is_seeding) = member.read(|site| (site.is_etcd, site.phase() == Phase::Seeding));
    if !needs_rejoin(member) || (!is_etcd && rejoin(member).await.is_ok()) || member.world.borrow().is_planned {
        return Ok(());
    }
    let has_primary = member.world.borrow().sites.iter().any(Site::is_writable);
    match (is_etcd, is_seeding) {
        (true, _) if !has_primary => disarm(&mut member.world.borrow_mut(), member.at),
        (true, _) => {}
        (false, true) if has_primary => {
            let empty = Site::new(member.random(u64::MAX), false, true);
            replace(&mut member.world.borrow_mut(), member.at, empty);
        }
        (false, _) => force(member).await?,
    }
    Ok(())
}
