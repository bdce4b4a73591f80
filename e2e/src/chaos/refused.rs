//! Checks that a follower cannot depose a healthy leader when only their own connections are reset and refused.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::StatusRequest;

use super::Error;
use super::clients::in_clients_network;
use super::cluster::{BACK_WITHIN, Cluster, Network};
use super::plan::Plan;

/// Long enough that a busy machine causes no election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(8);
/// The follower logs this role when it starts a pre-vote.
const PRE_VOTE: &str = "PreCandidate";
/// A member logs this for each peer that it has dialed.
const DIALED: &str = "established TCP streaming connection";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What happened while the follower could not connect to its leader.
#[derive(Debug)]
pub struct Report {
    /// The follower started a pre-vote before its election timeout.
    pub campaigned_early: bool,
    /// The leader's term before the fault, and when all members served again.
    pub terms: [u64; 2],
}

/// Rejects all packets between the leader of three members and one follower, until that follower has campaigned.
///
/// # Errors
/// The harness failed, or the members do not serve before or after.
pub fn run(seed: u64) -> Result<Report, Error> {
    in_clients_network(move |clients| async move {
        let plan = Plan { members: 3, duration: Duration::ZERO, seed, tls: true, kinds: Vec::new(), go_clients: false };
        let flags = [format!("--election-timeout={}", ELECTION_TIMEOUT.as_millis())];
        let mut cluster = Cluster::start(&plan, clients, Network::Switched, &flags)?;
        cluster.all_back().await.map_err(|violation| cluster.late(violation, BACK_WITHIN))?;
        let leader = cluster.leader().await?;
        let pair = [leader, (leader + 1) % plan.members];
        let log = cluster.members[pair[1]].log().to_owned();
        let logged = |text: &str| std::fs::read_to_string(&log).unwrap_or_default().matches(text).count();
        // The follower may serve over the leader's connection alone, but only a URL that has worked shows a crash.
        let serving_since = Instant::now();
        while logged(DIALED) < plan.members - 1 && serving_since.elapsed() < BACK_WITHIN {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let (before, earlier, began) = (term(&cluster, leader).await?, logged(PRE_VOTE), Instant::now());
        cluster.change_links(true, |from, to, link| link.rejects = pair.contains(&from) && pair.contains(&to));
        while logged(PRE_VOTE) == earlier && began.elapsed() < ELECTION_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let campaigned_early = began.elapsed() < ELECTION_TIMEOUT * 3 / 4;
        cluster.mend_links();
        cluster.all_back().await.map_err(|violation| cluster.late(violation, BACK_WITHIN))?;
        Ok(Report { campaigned_early, terms: [before, term(&cluster, leader).await?] })
    })
}

async fn term(cluster: &Cluster, member: usize) -> Result<u64, Error> {
    let status = cluster.endpoints.maintenance(member).status(StatusRequest {}).await;
    status.map(|status| status.get_ref().raft_term).map_err(|status| cluster.late(status, BACK_WITHIN))
}
