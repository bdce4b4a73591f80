//! Compares this member's HashKV with those of the others: after its start, after each compaction, when the last comparison lacks a member
//! that may be comparable now, and otherwise hourly.
//!
//! Every member hashes a compaction anyway, so that comparison costs nothing. A difference there is confirmed on the current data. If a
//! majority of the voters then agrees against this member, it stops. An alarm would stop the writes of all, so it raises one only where
//! etcd's leader would: for an etcd member, if the administrator has enabled etcd's checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use http::{Request, StatusCode};
use quorate_api::Error as ApiError;
use quorate_core::command::Request as Command;
use quorate_core::log::MemberId;
use quorate_core::{integrity, mvcc};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::versions;
use crate::config::Config;
use crate::state::call::Call;
use crate::state::store::Store;

/// Interval between looks for a new compaction, and between attempts without a quorum.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const COMPARISON_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// Delay before a difference is examined again, if a voter has not responded.
const UNDECIDED_INTERVAL: Duration = Duration::from_secs(30);
/// HashKV reads the whole database.
const HASH_TIMEOUT: Duration = Duration::from_secs(300);
/// A peer that has not applied the revision yet is asked again this often, with this delay.
const LAG_RETRIES: (u32, Duration) = (20, Duration::from_millis(100));

/// Limits the scans that peers can cause.
static SCANS: Semaphore = Semaphore::const_new(1);

/// etcd's `HashKVRequest` in JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Query {
    pub revision: i64,
}

/// etcd's `HashKVResponse` in JSON.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Hashed {
    header: Header,
    hash: u32,
    compact_revision: i64,
    /// etcd 3.5 does not send it.
    hash_revision: i64,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct Header {
    revision: i64,
}

/// What is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    Hash(u32),
    /// The member has a revision that this one lacks after a later linearizable read, so they have applied a write differently.
    Ahead,
}

/// The members that are ahead or whose hashes cover the same revisions as this member's, which is among them.
pub(super) type Comparison = BTreeMap<MemberId, Content>;

/// This member's hash at a revision.
pub(super) async fn own(store: &Store, revision: i64) -> Result<Hashed, ApiError> {
    let mvcc::HashKv { hash, compact_revision, hash_revision } = match store.compaction_hashes().at(revision).await {
        Some(hashed) => hashed,
        None => {
            let turn = SCANS.acquire().await;
            let view = store.reader(Call::internal()).served_view()?.past_the_cache();
            let hashed = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                mvcc::hash_kv(&*view, &view.state, revision)
            });
            hashed.await.map_err(|_| ApiError::Stopped)?.map_err(|error| store.health().client_error(error))?
        }
    };
    Ok(Hashed { header: Header { revision: store.status().revision }, hash, compact_revision, hash_revision })
}

/// A hash may take minutes, so the wait ends early if the peer stops responding to other requests.
async fn of_peer(store: &Store, id: MemberId, revision: i64) -> Option<Hashed> {
    let until_unresponsive = async {
        while versions::of_member(store, id).await.is_ok() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        hashed = request_hash(store, id, revision) => hashed,
        () = until_unresponsive => None,
    }
}

async fn request_hash(store: &Store, id: MemberId, revision: i64) -> Option<Hashed> {
    let query = serde_json::to_vec(&Query { revision }).ok()?;
    for _ in 0..LAG_RETRIES.0 {
        let request = Request::get("/members/hashkv").body(query.clone().into());
        let response = store.peers().request(id, request, HASH_TIMEOUT).await.ok()?;
        if response.status() == StatusCode::OK {
            return serde_json::from_slice(response.body()).ok();
        }
        String::from_utf8_lossy(response.body()).contains("future revision").then_some(())?;
        tokio::time::sleep(LAG_RETRIES.1).await;
    }
    None
}

async fn compare_at(store: &Store, revision: i64) -> Result<Comparison, ApiError> {
    let (this, membership) = (store.identity().member_id, store.membership());
    let others = membership.members().map(|member| member.id).filter(|id| *id != this);
    let others = join_all(others.map(async |id| Some((id, of_peer(store, id, revision).await?))));
    let (own, others) = tokio::join!(own(store, revision), others);
    let own = own?;
    store.reader(Call::internal()).linearizable().await?;
    let newest = store.status().revision;
    let content = |(id, other): (MemberId, Hashed)| match other.header.revision > newest {
        true => Some((id, Content::Ahead)),
        // A compaction at revision 0 changes no hash, and a restarted etcd forgets it.
        false => {
            (other.compact_revision.max(0) == own.compact_revision.max(0)).then_some((id, Content::Hash(other.hash)))
        }
    };
    Ok(others.into_iter().flatten().filter_map(content).chain([(this, Content::Hash(own.hash))]).collect())
}

/// Compares the current data, and records the result for `Migration.Status`. Returns the revision too.
///
/// # Errors
/// There is no quorum, or this member cannot hash its data.
pub(super) async fn compare(store: &Store) -> Result<(i64, Comparison), ApiError> {
    store.reader(Call::internal()).linearizable().await?;
    let revision = store.status().revision;
    let comparison = compare_at(store, revision).await?;
    let own = comparison.get(&store.identity().member_id);
    // A difference is reported until that member has been compared again.
    let mut are_equal = store.peers().compared_hashes().load().1.clone();
    are_equal.retain(|id, is_equal| !*is_equal && store.membership().get(*id).is_some());
    are_equal.extend(comparison.iter().map(|(id, content)| (*id, Some(content) == own)));
    store.peers().compared_hashes().store(Arc::new((revision, are_equal)));
    Ok((revision, comparison))
}

/// The settings of etcd's own checks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checks {
    leaders_interval: Duration,
    raises_alarm: bool,
}

impl Checks {
    pub fn of(config: &Config) -> Checks {
        Checks {
            leaders_interval: config.corrupt_check.unwrap_or(COMPARISON_INTERVAL_MAX),
            raises_alarm: config.corrupt_check.is_some() || config.compact_hash_check,
        }
    }
}

/// Never returns.
pub(super) async fn watch(store: &Store, checks: Checks) {
    store.health().until(|state| !state.joining).await;
    // When the next comparison is due, and the compact revision at the last one.
    let (mut due, mut last_compacted) = (Instant::now(), store.status().compact_revision);
    let mut last = Last { began: due, ended: due, revision: 0, comparison: Comparison::new(), backoff: POLL_INTERVAL };
    loop {
        let compacted = store.status().compact_revision;
        if compacted > std::mem::replace(&mut last_compacted, compacted).max(0) && due > Instant::now() {
            // The peers hash a compaction while they perform it.
            tokio::time::sleep(POLL_INTERVAL).await;
            match compare_at(store, compacted).await.unwrap_or_default() {
                comparison if differs(&comparison) => due = Instant::now(),
                comparison if comparison.len() > 1 && is_complete(store, &comparison) => {
                    due = Instant::now() + COMPARISON_INTERVAL_MAX
                }
                _ => {}
            }
        }
        let began = Instant::now();
        let is_leaders_turn = store.is_leader() && last.ended.elapsed() >= checks.leaders_interval;
        if (due <= began || is_leaders_turn || last.is_worth_repeating(store))
            && let Ok((revision, comparison)) = compare(store).await
        {
            let is_undecided =
                differs(&comparison) && store.membership().voter_ids().any(|id| !comparison.contains_key(&id));
            due = Instant::now() + if is_undecided { UNDECIDED_INTERVAL } else { COMPARISON_INTERVAL_MAX };
            let outvoted = judge(store, revision, &comparison);
            if checks.raises_alarm && store.is_leader() {
                join_all(outvoted.into_iter().map(|id| raise_alarm(store, id))).await;
            }
            let backoff = if is_complete(store, &comparison) {
                POLL_INTERVAL
            } else {
                COMPARISON_INTERVAL_MAX.min(2 * last.backoff)
            };
            last = Last { began, ended: Instant::now(), revision, comparison, backoff };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The last comparison of the current data.
struct Last {
    began: Instant,
    ended: Instant,
    revision: i64,
    comparison: Comparison,
    /// The delay before it is repeated for a member that it lacks. It doubles while a connected member cannot be compared.
    backoff: Duration,
}

impl Last {
    /// Whether it lacks a connected member that may be comparable now: that was down or catching up, or the revision was compacted.
    fn is_worth_repeating(&self, store: &Store) -> bool {
        let may_succeed = |(id, uptime): (MemberId, Duration)| {
            let has_changed = uptime < self.began.elapsed() + POLL_INTERVAL || store.status().revision != self.revision;
            !self.comparison.contains_key(&id) && uptime >= POLL_INTERVAL && has_changed
        };
        self.ended.elapsed() >= self.backoff && store.peers().connected().into_iter().any(may_succeed)
    }
}

/// Whether it includes every connected member.
fn is_complete(store: &Store, comparison: &Comparison) -> bool {
    store.peers().connected().keys().all(|id| comparison.contains_key(id))
}

fn differs(comparison: &Comparison) -> bool {
    comparison.values().min() != comparison.values().max()
}

/// A member that runs Quorate stops itself instead.
async fn raise_alarm(store: &Store, id: MemberId) {
    if !store.status().alarms.is_corrupt(id)
        && versions::of_member(store, id).await.is_ok_and(|versions| versions.quorate.is_none())
        && let Err(error) =
            store.writer(Call::internal()).propose_own(Command::Alarm(integrity::corrupt(id, true))).await
    {
        tracing::warn!(member = format!("{id:x}"), %error, "cannot raise the CORRUPT alarm");
    }
}

/// Returns the other members that differ from a majority of the voters.
fn judge(store: &Store, revision: i64, comparison: &Comparison) -> Vec<MemberId> {
    let own = comparison.get(&store.identity().member_id);
    let differing: Vec<_> = comparison.iter().filter(|(_, hash)| Some(*hash) != own).collect();
    let voters: Vec<MemberId> = store.membership().voter_ids().collect();
    let has_majority =
        |hash: &Content| voters.iter().filter(|id| comparison.get(id) == Some(hash)).count() > voters.len() / 2;
    if differing.iter().any(|(_, hash)| has_majority(hash)) {
        store.health().report_corruption(&format_args!("its hash at revision {revision} differs from the majority's"));
    } else if differing.is_empty() {
        tracing::info!(
            revision,
            peers = comparison.len() - 1,
            "the hashes of the peers that have responded equal this member's"
        );
    } else {
        let members = differing.iter().map(|(id, _)| format!("{id:x}")).collect::<Vec<_>>().join(", ");
        tracing::error!(
            revision,
            members,
            "the data of these members differs from this member's: see `quoratectl migrate check`"
        );
    }
    differing.iter().map(|(id, _)| **id).filter(|_| own.is_some_and(has_majority)).collect()
}
