//! What the members of a mixed cluster run, as each reports it at `/version` on its peer URLs.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use quorate_core::feature;
use quorate_core::log::MemberId;
use quorate_etcd::release::{Quorate, Versions};

use crate::peer::Phase;
use crate::state::store::Store;
use crate::version;

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn own(store: &Store) -> Quorate {
    Quorate {
        version: version::QUORATE.to_owned(),
        member_id: store.identity().member_id,
        disk_id: store.peers().local().disk_id.clone(),
        feature_level: feature::KNOWN,
        has_promised: store.peers().phase() >= Phase::Promised,
        is_disk_full: store.status().disk_full.is_some(),
    }
}

/// # Errors
/// The reason why the member does not respond, for an administrator.
pub(super) async fn of_member(store: &Store, id: MemberId) -> Result<Versions, String> {
    let response = store.peers().request(id, Request::get("/version").body(Bytes::new()), TIMEOUT).await;
    let content = response.map_err(|error| error.to_string())?.into_body();
    let versions: Versions =
        serde_json::from_slice(&content).map_err(|_| String::from_utf8_lossy(&content).trim().to_owned())?;
    match &versions.quorate {
        Some(other) if other.member_id != id => Err(format!("member {:x} runs at its URL", other.member_id)),
        _ => Ok(versions),
    }
}
