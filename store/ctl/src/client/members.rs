//! Reaches each member of a cluster separately: through the given endpoints where possible, because they may be tunnels, and otherwise
//! at the member's advertised URLs.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use quorate_api::etcdserverpb::{Member, MemberListRequest, StatusResponse};

use super::failover::Failover;
use crate::{Error, history};

/// Connections to single members, which are kept between calls.
#[derive(Default)]
pub(crate) struct Members {
    connections: Mutex<HashMap<Vec<String>, Failover>>,
}

/// A member with its connection and status, or the reason why it cannot be reached.
pub(crate) struct Reached {
    pub member: Member,
    pub status: Result<(Failover, StatusResponse), Error>,
}

impl Members {
    /// Lists the members, and asks each for its status. This works without a quorum.
    pub async fn reach(&self, cluster: &Failover) -> Result<Vec<Reached>, Error> {
        let request = MemberListRequest { linearizable: false };
        let list = cluster.call(&request, |client, request| async move { client.cluster().member_list(request).await });
        let given =
            join_all(cluster.options().endpoints.iter().map(|endpoint| self.status(cluster, vec![endpoint.clone()])));
        let (list, given) = tokio::join!(list, given);
        let given: Vec<_> = given.into_iter().flatten().collect();
        let reach = |member: Member| async {
            // A gRPC proxy lists itself without an ID, and answers with the status of a member.
            let is_its = |status: &StatusResponse| {
                member.id == 0 || status.header.is_some_and(|header| header.member_id == member.id)
            };
            let status = match given.iter().find(|(_, status)| is_its(status)) {
                Some(found) => Ok(found.clone()),
                None if member.client_ur_ls.is_empty() => Err(Error::Arguments("the member has not started yet")),
                None => {
                    self.status(cluster, member.client_ur_ls.clone()).await.and_then(|found| match is_its(&found.1) {
                        true => Ok(found),
                        false => Err(Error::Arguments("its client URL leads to another member: add it to --endpoints")),
                    })
                }
            };
            Reached { member, status }
        };
        Ok(join_all(list?.members.into_iter().map(reach)).await)
    }

    async fn status(&self, cluster: &Failover, endpoints: Vec<String>) -> Result<(Failover, StatusResponse), Error> {
        let connect = || cluster.to(endpoints.clone());
        let connection = {
            let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
            // One more attempt replaces an expired token or a closed connection.
            connections.entry(endpoints.clone()).or_insert_with(connect).retrying_for(Duration::from_millis(50))
        };
        Ok((connection.clone(), history::member_status(&connection).await?))
    }
}
