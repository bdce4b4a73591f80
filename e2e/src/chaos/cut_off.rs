//! Measures how soon a follower serves again after its network has dropped every packet for a while. No side gets an error, so nothing
//! reports that the connections are dead.

use std::time::Duration;

use super::Error;
use super::clients::in_clients_network;
use super::cluster::{BACK_WITHIN, Cluster, Network};
use super::plan::Plan;

/// Cuts one follower of three members off from the others for the time `cut`. Returns the time from the end of the cut
/// until the follower serves a linearizable read.
///
/// # Errors The harness failed, or the members do not serve before or after.
pub fn run(cut: Duration, seed: u64) -> Result<Duration, Error> {
    in_clients_network(move |clients| async move {
        let plan = Plan { members: 3, duration: Duration::ZERO, seed, tls: true, kinds: Vec::new(), go_clients: false };
        let mut cluster = Cluster::start(&plan, clients, Network::Switched, &[])?;
        cluster.all_back().await.map_err(|violation| cluster.late(violation, BACK_WITHIN))?;
        let leader = cluster.leader().await?;
        let follower = (leader + 1) % plan.members;
        cluster.change_links(true, |from, to, link| link.cut |= (from == follower) != (to == follower));
        tokio::time::sleep(cut).await;
        cluster.mend_links();
        cluster.all_back().await.map_err(|violation| cluster.late(violation, BACK_WITHIN))
    })
}
