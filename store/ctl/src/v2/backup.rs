//! The v2 command `backup`: creates the data directory of a new single-member cluster with all data of a running one. etcdctl copies the
//! files for this, but those of RocksDB cannot be copied while they change, so this saves and restores a snapshot.

use std::path::Path;
use std::process::{Command, Stdio};

use super::Error;
use super::client::Client;
use crate::client::Client as Grpc;
use crate::command::snapshot::{SERVER, receive, server_program};
use crate::flags::{Flag, Kind, Parsed, flag};

const DATA_DIR: Flag =
    flag("data-dir", Kind::Text(""), "the data directory of a running member of the cluster at --endpoints");
const BACKUP_DIR: Flag = flag("backup-dir", Kind::Text(""), "the data directory to create");
const BACKUP_WAL_DIR: Flag =
    flag("backup-wal-dir", Kind::Text(""), "the WAL directory to create (inside --backup-dir if none given)");

pub(super) const FLAGS: &[Flag] = &[
    DATA_DIR,
    BACKUP_DIR,
    BACKUP_WAL_DIR,
    flag("wal-dir", Kind::Text(""), "has no effect: the WAL is not read"),
    flag("with-v3", Kind::Bool(false), "has no effect: v3 data is always included"),
];

/// The cluster of the member in a data directory, in hexadecimal.
fn cluster_of(data_dir: &str) -> Option<u64> {
    let member: serde_json::Value =
        serde_json::from_slice(&std::fs::read(Path::new(data_dir).join("member/member.json")).ok()?).ok()?;
    u64::from_str_radix(member["identity"]["cluster_id"].as_str()?, 16).ok()
}

pub(super) async fn run(client: &Client, parsed: &Parsed) -> Result<(), Error> {
    let (data_dir, backup_dir) = (parsed.text(&DATA_DIR), parsed.text(&BACKUP_DIR).trim_end_matches('/'));
    let Some(cluster) = cluster_of(data_dir).filter(|_| !backup_dir.is_empty()) else {
        return Err(Error::other("backup needs --backup-dir, and a --data-dir with a member of Quorate"));
    };
    let server = server_program().ok_or_else(|| Error::other(crate::Error::NoServer(SERVER)))?;
    let stopped = |error| {
        Error::Other(format!(
            "{error}; backup needs a running member. To back up a stopped one, copy its data directory"
        ))
    };
    let grpc = Grpc::connect(&client.options).await.map_err(stopped)?;
    let status = grpc
        .maintenance()
        .status(quorate_api::etcdserverpb::StatusRequest {})
        .await
        .map_err(|status| Error::other(status.message()))?;
    if status.get_ref().header.is_none_or(|header| header.cluster_id != cluster) {
        return Err(Error::Other(format!("--endpoints is not the cluster {cluster:x} of {data_dir}")));
    }
    let parent = Path::new(backup_dir).parent().unwrap_or(Path::new(""));
    let unwritable = |error| Error::Other(format!("cannot create a file next to {backup_dir}: {error}"));
    std::fs::create_dir_all(parent).map_err(unwritable)?;
    let mut snapshot = tempfile::NamedTempFile::new_in(parent).map_err(unwritable)?;
    receive(&grpc, snapshot.as_file_mut(), None).await.map_err(Error::other)?;
    let mut restore = Command::new(server);
    restore.args(["snapshot", "restore"]).arg(snapshot.path()).arg(format!("--data-dir={backup_dir}"));
    // A new token gives the copy a new cluster id, so that it never joins the original.
    restore.arg(format!("--initial-cluster-token=backup-{:x}", rand::random::<u64>()));
    restore.args(parsed.given(&BACKUP_WAL_DIR).then(|| format!("--wal-dir={}", parsed.text(&BACKUP_WAL_DIR))));
    let restored = restore.stdout(Stdio::null()).status();
    crate::go::process::outcome(SERVER.as_bytes(), restored)
        .map_err(|failure| Error::Other(format!("cannot create {backup_dir}: {failure}")))
}
