//! Converts etcd's data directory before the member opens it, once no other member runs etcd (`etcd::conversion`).

use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_core::membership::Member;

use super::{Error, wait};
use crate::config::Config;
use crate::etcd::conversion::{self, Conversion};
use crate::net::tls::{self, Plane};
use crate::peer;
use crate::storage::datadir::{self, Directory, EtcdDirectory};
use crate::sys::pinned_dir::UserPath;

/// How long the other members may take to stop. etcd first transfers leadership, for up to 7 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks of the other members.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Converts the data directory if it is etcd's. The operator's members never do, because the operator would not know their cluster.
///
/// # Errors
/// The directory cannot be converted. etcd can still start on it, unless the error is from a rename.
pub async fn if_etcd(config: &Config) -> Result<(), Error> {
    if config.is_for_operator() {
        return Ok(());
    }
    let prepare = async || {
        let config = config.clone();
        wait::on_thread(move || -> Result<Option<Conversion>, Error> {
            let found = EtcdDirectory::find(&config.data_dir, config.wal_dir.as_deref())?;
            Ok(found.map(|directory| Conversion::prepare(directory, &config)).transpose()?)
        })
        .await
    };
    let Some(conversion) = wait::for_lock(prepare).await? else { return Ok(()) };
    // TLS settings that this server rejects must be found while etcd can still be started again.
    load_tls(config.client_tls.as_ref())?;
    let tls = load_tls(config.peer_tls.as_ref())?;
    if !config.force_new_cluster {
        await_stopped(config, tls.as_ref(), conversion.peers()).await?;
    }
    let config = config.clone();
    Ok(wait::on_thread(move || conversion.run(&config)).await?)
}

/// Reminds the administrator of etcd's files, which use disk space and contain old data.
pub fn log_kept_files(directory: &Directory) {
    for path in datadir::kept_files(directory) {
        tracing::info!(path = %path.user_path(), "etcd's files are kept only to undo the conversion; remove them when you no longer need that");
    }
}

fn load_tls(files: Option<&crate::config::tls::Files>) -> Result<Option<Plane>, Error> {
    let Some(files) = files else { return Ok(None) };
    tls::ensure_self_signed(files)?;
    Ok(Some(Plane::load(files, &[])?))
}

/// Waits until none of the peers runs etcd. An unreachable peer counts as stopped: if it returns with etcd, the two sides cannot reach
/// each other, and only the one with a majority commits.
async fn await_stopped(config: &Config, tls: Option<&Plane>, peers: &[Member]) -> Result<(), conversion::Error> {
    let probe = async |member: &Member| {
        let urls = member.peer_urls.iter().map(|url| peer::runs_etcd(tls, config.peer_local_address, url));
        join_all(urls).await.contains(&true).then(|| format!("{} ({})", member.name, member.peer_urls.join(",")))
    };
    let (deadline, mut is_logged) = (Instant::now() + STOP_TIMEOUT, false);
    loop {
        let members = join_all(peers.iter().map(probe)).await.into_iter().flatten().collect::<Vec<_>>().join(", ");
        if members.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(conversion::Error::PeersRunEtcd { members });
        }
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(members, "waiting for etcd to stop on the other members");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
