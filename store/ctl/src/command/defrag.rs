//! `defrag`: defragments the endpoints one at a time, because a member may not respond while it is being defragmented.

use quorate_api::etcdserverpb::DefragmentRequest;
use tokio::time::Instant;

use super::{Context, endpoint, write};
use crate::Error;
use crate::flags::{Flag, Kind, flag};
use crate::go::duration;

const CLUSTER: Flag = flag("cluster", Kind::Bool(false), "defragment every member of the cluster");

/// etcdutl's flag for a stopped member.
const DATA_DIR: Flag = flag("data-dir", Kind::Text(""), "not supported: members are defragmented online");

pub const FLAGS: &[Flag] = &[CLUSTER, DATA_DIR];

const UNSUPPORTED: &str = "a Quorate member is defragmented online and keeps serving: start it, and omit --data-dir";

pub async fn run(context: &Context) -> Result<(), Error> {
    if context.parsed.given(&DATA_DIR) {
        return Err(Error::NotOffline(UNSUPPORTED));
    }
    let mut failed = false;
    for (name, options) in endpoint::endpoints(context, &CLUSTER).await? {
        let start = Instant::now();
        let call =
            context.call_with(&options, async |client| client.maintenance().defragment(DefragmentRequest {}).await);
        let result = call.await;
        let took = duration::format(start.elapsed());
        match result {
            Ok(_) => write(format!("Finished defragmenting etcd member[{name}]. took {took}\n").as_bytes())?,
            // If this endpoint has rejected the client, for example its password, the others will too.
            Err(error @ Error::Client(_)) => return Err(error),
            Err(error) => {
                failed = true;
                eprintln!("Failed to defragment etcd member[{name}]. took {took}. ({error})");
            }
        }
    }
    if failed { Err(Error::Reported) } else { Ok(()) }
}
