//! `move-leader`: transfers leadership to another member.

use quorate_api::etcdserverpb::{MoveLeaderRequest, StatusRequest};

use super::{Context, text};
use crate::Error;
use crate::client::Options;
use crate::go::number;
use crate::render::cluster::Moved;

pub async fn run(context: &Context) -> Result<(), Error> {
    let [target] = context.args() else { return Err(Error::Arguments("move-leader command needs 1 argument")) };
    let target_id = number::parse_uint(&text(target), 16).map_err(Error::TargetMember)?;
    context.settings.format.ensure_not_table()?;
    context.settings.format.ensure_not_fields()?;
    let (leader, options) = leader(context).await?;
    let request = MoveLeaderRequest { target_id };
    let response = context.call_with(&options, async |client| client.maintenance().move_leader(request).await).await?;
    context.print(&Moved { from: leader, to: target_id, response: response.into_inner() })
}

/// The leader among the endpoints, with options that reach only it: only the leader can transfer leadership. An
/// endpoint's failure is reported only if the leader is not among the others.
async fn leader(context: &Context) -> Result<(u64, Options), Error> {
    let all = &context.settings.client;
    let mut failure = None;
    for endpoint in &all.endpoints {
        let options = Options { endpoints: vec![endpoint.clone()], ..all.clone() };
        match context.call_with(&options, async |client| client.maintenance().status(StatusRequest {}).await).await {
            Ok(response) => {
                let status = response.into_inner();
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    return Ok((status.leader, options));
                }
            }
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or_else(|| Error::NoLeaderAmong(all.endpoints.join(" "))))
}
