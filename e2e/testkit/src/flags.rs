//! Flags that many tests pass to their members.

use std::path::Path;

use quorate_harness::member_flags;

/// An election timeout longer than a busy machine stalls a process, so that the leader changes only when a test changes it.
/// An election fails the requests in flight. When a leader dies, the next one is elected correspondingly later.
pub const STEADY: &str = "--election-timeout=5000";

/// The variable of `--transfer-from-slow-leader`. Test members set it to false, so that a busy machine does not move their leader.
pub const TRANSFERS: &str = "QUORATE_TRANSFER_FROM_SLOW_LEADER";

/// The peer URL of a single member, which is never dialled. A fixed URL gives Quorate and etcd the same IDs.
pub const PEER: &str = "http://127.0.0.1:1";

/// The flags of a cluster whose only member is `a` at [`PEER`].
pub fn single_member_flags(data_dir: &Path, client_url: &str) -> Vec<String> {
    // No other member joins, so any ephemeral port will do.
    let mut flags = member_flags("a", data_dir, client_url, "http://127.0.0.1:0", PEER);
    flags.push(format!("--initial-cluster=a={PEER}"));
    flags
}
