//! Queries each member for its state, and one of them for the Raft configuration.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::crd::id::Id;
use crate::desired::Desired;
use crate::member_client::{Access, Member};
use crate::observed::{Configuration, MemberPhase, MemberState, Observed, ObservedMember};

/// A closed connection fails sooner than this. A member that takes this long would not respond on a new connection
/// either.
const SILENT: Duration = Duration::from_secs(1);

/// Connections to the members that responded, by ordinal. Idle members are polled every few seconds, and a new
/// connection costs many times as much as the request.
#[derive(Default)]
pub struct Connections(Mutex<BTreeMap<u32, Member>>);

impl Connections {
    fn all(&self) -> MutexGuard<'_, BTreeMap<u32, Member>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

/// Ordinal, address and host name of every pod that has an address.
pub fn hosts(desired: &Desired, observed: &Observed) -> Vec<(u32, String, String)> {
    observed
        .pods
        .iter()
        .filter_map(|(ordinal, pod)| Some((*ordinal, pod.address.clone()?, desired.pod_host(*ordinal))))
        .collect()
}

/// The states by ordinal, and the configuration if a member of `cluster` could read it linearizably. Without a record,
/// the cluster of the first running member is used. No member runs before the bootstrap is recorded.
pub async fn ask(
    hosts: Vec<(u32, String, String)>,
    access: &Access,
    cluster: Option<Id>,
    connections: &Connections,
) -> (BTreeMap<u32, ObservedMember>, Option<Configuration>) {
    let mut kept = std::mem::take(&mut *connections.all());
    let responses = join_all(hosts.into_iter().map(|(ordinal, address, host)| {
        let kept = kept.remove(&ordinal);
        async move { (ordinal, ask_one(&address, &host, access, kept).await) }
    }))
    .await;
    let members =
        responses.iter().filter_map(|(ordinal, response)| Some((*ordinal, response.as_ref().ok()?.0.clone())));
    connections.all().extend(members);
    let states = responses.iter().filter_map(|(_, response)| response.as_ref().ok().map(|(_, state)| state));
    let cluster =
        cluster.or_else(|| states.filter(|one| one.phase == MemberPhase::Running).find_map(|one| one.cluster_id));
    let mut seen = BTreeMap::new();
    let mut able = Vec::new();
    for (ordinal, response) in responses {
        match response {
            Ok((member, state)) => {
                let is_ours = state.phase == MemberPhase::Running && cluster.is_some() && state.cluster_id == cluster;
                // A linearizable read needs a leader.
                if is_ours && state.leader_id.is_some() {
                    able.push((!state.leads(), ordinal, member));
                }
                seen.insert(ordinal, ObservedMember::Answered(Box::new(state)));
            }
            Err(reason) => {
                seen.insert(ordinal, ObservedMember::Silent { reason });
            }
        }
    }
    // The leader first.
    able.sort_by_key(|(follows, ordinal, _)| (*follows, *ordinal));
    for (_, ordinal, mut member) in able {
        match member.configuration().await {
            Ok(configuration) if Some(configuration.cluster_id) == cluster => return (seen, Some(configuration)),
            Ok(_) => tracing::warn!(ordinal, "the configuration belongs to another cluster"),
            Err(error) => tracing::info!(ordinal, %error, "cannot read the configuration linearizably"),
        }
    }
    (seen, None)
}

async fn ask_one(
    address: &str,
    host: &str,
    access: &Access,
    kept: Option<Member>,
) -> Result<(Member, MemberState), String> {
    let (member, state) = match ask_again(kept).await? {
        Some(responded) => responded,
        None => {
            let mut member = Member::connect(address, host, access).await.map_err(|error| error.to_string())?;
            let state = member.state().await.map_err(|error| error.to_string())?;
            (member, state)
        }
    };
    // Pod IP addresses are reused, and without TLS nothing else would detect that.
    if host.split('.').next() != Some(state.name.as_str()) {
        return Err(format!("the address belongs to {:?}", state.name));
    }
    Ok((member, state))
}

/// Queries on an existing connection. `None` if there is none, or it has closed.
async fn ask_again(kept: Option<Member>) -> Result<Option<(Member, MemberState)>, String> {
    let Some(mut member) = kept else { return Ok(None) };
    let asked = Instant::now();
    match member.state().await {
        Ok(state) => Ok(Some((member, state))),
        Err(error) if asked.elapsed() >= SILENT => Err(error.to_string()),
        Err(_) => Ok(None),
    }
}
