//! Identifies the client of a v2 request by HTTP basic authentication or by its certificate, among the users of the v3 API.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::request::Parts;
use quorate_api::Error as ApiError;
use quorate_core::auth::Proof;
use sha2::{Digest, Sha256};

use super::V2;
use crate::state::auth::CommonName;
use crate::state::call::Call;

/// More than the passwords that are in use concurrently. When it is reached, all are verified again.
const VERIFIED_MAX: usize = 4_096;

/// The passwords that have matched a stored hash. Every request has the password, and bcrypt would limit a core to about 15 requests
/// per second.
pub(super) struct Verified {
    salt: [u8; 32],
    digests: Mutex<HashSet<[u8; 32]>>,
}

impl Verified {
    pub fn new() -> Verified {
        Verified { salt: rand::random(), digests: Mutex::default() }
    }
}

fn basic(parts: &Parts) -> Option<(String, String)> {
    let (scheme, encoded) = parts.headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let text =
        String::from_utf8(STANDARD.decode(encoded).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?).ok()?;
    text.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
}

/// The user's name; empty if the request has no valid credentials, or authentication is disabled.
///
/// # Errors
/// Too many passwords are waiting to be verified, or `is_linearizable` is set and this member cannot catch up.
pub(super) async fn user(v2: &V2, call: &Call, parts: &Parts, is_linearizable: bool) -> Result<String, ApiError> {
    let health = v2.store.health();
    // A write is not authorized again when it is applied, so a lagging member must first learn the current users.
    if is_linearizable && (!health.has_read_index() || health.known_lag() > 0) {
        v2.store.reader(call).linearizable().await?;
    }
    identify(v2, parts).await
}

/// Like `user`. On a standby, the user of a linearizable request must also be current in the source.
pub(super) async fn user_of_keys(
    v2: &V2,
    call: &Call,
    parts: &Parts,
    is_linearizable: bool,
) -> Result<String, ApiError> {
    let name = user(v2, call, parts, is_linearizable).await?;
    if !is_linearizable || !v2.store.standby().is_standby() {
        return Ok(name);
    }
    v2.primary.await_user(call, &name).await?;
    // The password may have changed during the wait.
    identify(v2, parts).await
}

async fn identify(v2: &V2, parts: &Parts) -> Result<String, ApiError> {
    let store = &v2.store;
    if !store.access().has_users() {
        return Ok(String::new());
    }
    if !parts.headers.contains_key(AUTHORIZATION) {
        // The certificate of a proxy does not identify its clients.
        let is_direct = !parts.headers.contains_key("x-forwarded-for");
        let name = parts.extensions.get::<CommonName>().filter(|_| is_direct && store.access().takes_names());
        return Ok(name.map(|name| name.0.to_string()).unwrap_or_default());
    }
    let (name, password) = basic(parts).unwrap_or_default();
    let Some(Proof::Password(hash)) = store.auth().proof(&name) else { return Ok(String::new()) };
    let digest =
        Sha256::new().chain_update(v2.passwords.salt).chain_update(&hash).chain_update(&password).finalize().into();
    let digests = || v2.passwords.digests.lock().unwrap_or_else(PoisonError::into_inner);
    if digests().contains(&digest) {
        return Ok(name);
    }
    if !store.access().hasher().is_right(password, hash).await? {
        if crate::sys::rate_limit::allows_client(&name, "invalid v2 password") {
            tracing::warn!(user = name, "invalid password in a v2 request");
        }
        return Ok(String::new());
    }
    let mut digests = digests();
    if digests.len() >= VERIFIED_MAX {
        digests.clear();
    }
    digests.insert(digest);
    Ok(name)
}
