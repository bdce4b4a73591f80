//! The flags that every Quorate or etcd member needs.

use std::path::Path;

/// The name, data directory and URLs of a member. It listens for peers on `listen_peer`, and advertises `peer`.
pub fn member_flags(name: &str, data_dir: &Path, client: &str, listen_peer: &str, peer: &str) -> Vec<String> {
    vec![
        format!("--name={name}"),
        format!("--data-dir={}", data_dir.display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={listen_peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
    ]
}
