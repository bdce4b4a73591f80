//! The clients of one site. A standby forwards their requests like the server's `Primary`, and acknowledges them by the core's rules.

use bytes::Bytes;
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::Response;
use quorate_core::auth::Change;
use quorate_core::command::Request;
use quorate_core::standby::{Phase, forwarded, group};

use super::checks::LEDGER_PREFIX;
use super::member::{CALL_TIMEOUT_MS, Member};
use super::site::Site;
use crate::options::Bug;
use crate::standby::Error;

const PAUSE_MS_MAX: u64 = 2_000;

pub(super) async fn run(member: Member<'_>) {
    while member.world.borrow().has_clients() {
        member.sleep(member.random(PAUSE_MS_MAX)).await;
        // A failed request may have any outcome.
        let _ = request(member).await;
    }
}

async fn request(member: Member<'_>) -> Result<(), Error> {
    let unique = member.world.borrow_mut().unique();
    let (key, value) = (Bytes::from(format!("k{}", member.random(3))), Bytes::from(unique.to_string()));
    let put = |key, lease| Request::Put(pb::PutRequest { key, value: value.clone(), lease, ..Default::default() });
    match member.random(20) {
        0..3 => write(member, put(format!("{LEDGER_PREFIX}{unique}").into(), 0)).await,
        3..9 => write(member, put(key, 0)).await,
        9 => write(member, Request::DeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })).await,
        10..12 => {
            let id = unique.cast_signed();
            write(member, Request::LeaseGrant(pb::LeaseGrantRequest { ttl: 10, id })).await?;
            write(member, put(key, id)).await?;
            write(member, Request::LeaseRevoke { id, expiry: None }).await
        }
        12..14 if member.read(Site::phase) == Phase::Primary => {
            let request = match member.random(2) {
                0 => Request::Auth(Change::AuthRoleAdd(pb::AuthRoleAddRequest { name: unique.to_string() })),
                _ => Request::Compact(pb::CompactionRequest {
                    revision: member.read(|site| site.machine.revision()),
                    physical: false,
                }),
            };
            // Nothing can stop a change to the users of a fenced etcd, and the manual says so.
            member
                .call(member, |world, at| match &world.sites[at] {
                    site if site.is_etcd && !site.is_writable() => Err(Error::Call),
                    site if world.bug == Some(Bug::UsersByRevision)
                        && !site.is_writable()
                        && matches!(request, Request::Auth(_)) =>
                    {
                        world.sites[at].apply_despite_fence(request, world.now_ms)
                    }
                    _ => world.apply(at, request).map(drop),
                })
                .await
        }
        _ => read_and_renew(member).await,
    }
}

/// The site that executes this site's requests.
fn target(member: Member<'_>) -> Result<Member<'_>, Error> {
    match member.read(|site| (site.phase(), site.state().diverged || group(site.state()).successor.is_some())) {
        (Phase::Primary, _) => Ok(member),
        (Phase::Following | Phase::Checking, false) => member.source(),
        _ => Err(Error::Call),
    }
}

async fn catch_up(member: Member<'_>, revision: i64) -> Result<(), Error> {
    let has_arrived = |site: &Site| site.machine.revision() >= revision && site.phase() != Phase::Seeding;
    member.timeout(CALL_TIMEOUT_MS, member.until(has_arrived)).await.ok_or(Error::Call)
}

async fn write(member: Member<'_>, request: Request) -> Result<(), Error> {
    let (target, sent, seen) =
        (target(member)?, request.clone(), member.read(|site| group(site.state()).lease_changes));
    let (response, revision): (Response, i64) = member
        .call(target, |world, at| match world.sites[at].phase() {
            Phase::Primary => Ok((world.apply(at, sent)?, world.sites[at].machine.revision())),
            _ => Err(Error::Call),
        })
        .await?;
    if target.at != member.at {
        catch_up(member, revision).await?;
        let has_effects =
            member.read(|site| forwarded::has_effects(&site.rows, &request, &response, revision).unwrap_or(false));
        if !has_effects && !member.has(Bug::AcknowledgeByRevision) {
            return Err(Error::Call);
        }
        member.world.borrow_mut().check_forwarded(member.at, &request);
        if let Some(step) =
            forwarded::lease_step(&request, &response, Some(seen)).filter(|_| !member.has(Bug::ForgetRevocation))
        {
            member.step(step).await?;
        }
    }
    member.world.borrow_mut().acknowledge(member.at, &request, revision);
    Ok(())
}

/// A linearizable read, and a keep-alive. A fenced etcd serves both, so a standby also asks it for its alarms.
async fn read_and_renew(member: Member<'_>) -> Result<(), Error> {
    let (target, start) = (target(member)?, member.world.borrow().ledger.progress());
    let ignores_fence = member.has(Bug::RenewOnFencedSource) && target.at != member.at;
    let served = member
        .ask(target, move |site| (site.is_writable() || (site.is_etcd && ignores_fence)).then(|| site.info()))
        .await?;
    let primary = served.ok_or(Error::Call)?;
    catch_up(member, primary.revision).await?;
    member.world.borrow_mut().check_read(member.at, &primary, start);
    Ok(())
}
