//! Reaches each member of a cluster separately: through the given endpoints where possible, because they may be tunnels, and otherwise
//! at the member's advertised URLs.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use quorate_api::etcdserverpb::{Member, MemberListRequest, StatusResponse};

use super::Options;
use super::failover::Failover;
use crate::{Error, history};

/// Connections to single members, which are kept between calls.
pub(crate) struct Members {
    options: Options,
    timeout: Duration,
    connections: Mutex<HashMap<Vec<String>, Failover>>,
}

/// A member with its connection and status, or the reason why it cannot be reached.
pub(crate) struct Reached {
    pub member: Member,
    pub status: Result<(Failover, StatusResponse), Error>,
}

impl Members {
    pub fn new(options: Options, timeout: Duration) -> Members {
        Members { options, timeout, connections: Mutex::default() }
    }

    /// Lists the members, and asks each for its status. This works without a quorum.
    pub async fn reach(&self, cluster: &Failover) -> Result<Vec<Reached>, Error> {
        let request = MemberListRequest { linearizable: false };
        let list = cluster.call(&request, |client, request| async move { client.cluster().member_list(request).await });
        let given = join_all(self.options.endpoints.iter().map(|endpoint| self.status(vec![endpoint.clone()])));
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
                None => self.status(member.client_ur_ls.clone()).await.and_then(|found| match is_its(&found.1) {
                    true => Ok(found),
                    false => Err(Error::Arguments("its client URL leads to another member: add it to --endpoints")),
                }),
            };
            Reached { member, status }
        };
        Ok(join_all(list?.members.into_iter().map(reach)).await)
    }

    async fn status(&self, endpoints: Vec<String>) -> Result<(Failover, StatusResponse), Error> {
        let connect = || Failover::new(Options { endpoints: endpoints.clone(), ..self.options.clone() }, self.timeout);
        let connection = {
            let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
            // One more attempt replaces an expired token or a closed connection.
            connections.entry(endpoints.clone()).or_insert_with(connect).retrying_for(Duration::from_millis(50))
        };
        Ok((connection.clone(), history::member_status(&connection).await?))
    }
}
