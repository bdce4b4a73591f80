//! Downgrade: returns the cluster to formats that the previous version can read, so that members can be replaced with
//! that version.
//!
//! A downgrade sets the lowest feature level. The previous version does not know about downgrades. Members of both
//! versions still keep the same state, because any increase of the level ends the downgrade, and every version handles
//! an increase the same way.
//!
//! Row of `meta`: `downgrade` → index ∥ target.

use bytes::{Buf, BufMut, Bytes};
use quorate_api::Error as ApiError;
use quorate_api::admin::timeline::Cause;

use super::checks::Rejection;
use super::{Response, Turn};
use crate::auth::Auth;
use crate::backend::{Family, View};
use crate::command::Request;
use crate::feature;
use crate::log::Index;
use crate::membership::Membership;
use crate::mvcc::Error;
use crate::mvcc::rows::FORMAT;

const KEY: &[u8] = b"downgrade";

const USERS: &str = "etcdserver: cannot downgrade while authentication is on: the oldest compatible version has no users and would serve \
                     all clients unchecked; disable it first (auth disable)";
const JOINT: &str = "etcdserver: cannot downgrade during a joint membership change: retry when it has completed";

/// An enabled downgrade. A canceled one is kept until the feature level is restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Downgrade {
    /// The cluster version to report.
    pub target: String,
    /// Index of the last entry that the older version cannot read.
    pub unreadable: Index,
}

impl Downgrade {
    /// # Errors
    /// A backend error or a malformed row.
    pub(super) fn load(view: &dyn View) -> Result<Option<Downgrade>, Error> {
        let Some(value) = view.get(Family::Meta, KEY)? else { return Ok(None) };
        let bad = || Error::malformed(Family::Meta, KEY, "it is not a downgrade");
        let mut body = value.strip_prefix(&[FORMAT]).filter(|body| body.len() >= 8).ok_or_else(bad)?;
        let unreadable = body.get_u64();
        let target = std::str::from_utf8(body).map_err(|_| bad())?.to_owned();
        Ok(Some(Downgrade { target, unreadable }))
    }

    fn encode(&self) -> Vec<u8> {
        let mut value = vec![FORMAT];
        value.put_u64(self.unreadable);
        value.put_slice(self.target.as_bytes());
        value
    }
}

/// If a feature in use is unknown to the previous version, returns the error message for the downgrade request.
pub fn newer_in_use(auth: &Auth, membership: &Membership) -> Option<&'static str> {
    if auth.is_enabled() {
        Some(USERS)
    } else if membership.is_joint() {
        Some(JOINT)
    } else {
        None
    }
}

impl Turn<'_> {
    pub(super) fn downgrade(&mut self, target: String) -> Result<Response, Rejection> {
        let machine = &mut *self.machine;
        if let Some(reason) = newer_in_use(&machine.auth, &machine.membership) {
            return Err(ApiError::Unmapped(reason.to_owned()).into());
        }
        machine.core.feature_level = feature::BASE_LEVEL;
        machine.downgrade = Some(Downgrade { target, unreadable: machine.applied.index });
        #[cfg(feature = "next-minor")]
        self.rows.delete(Family::Members, Bytes::from_static(crate::next_minor::ROW));
        self.store_downgrade();
        // The previous version does not maintain the change log.
        self.end_timeline(Cause::Start);
        Ok(Response::Done)
    }

    /// Rejects commands that were proposed before the feature level was lowered and need a higher level.
    pub(super) fn ensure_feature_level(&mut self, request: &Request) -> Result<(), ApiError> {
        let Some(downgrade) = &mut self.machine.downgrade else { return Ok(()) };
        if request.feature_level() <= self.machine.core.feature_level {
            return Ok(());
        }
        downgrade.unreadable = self.machine.applied.index;
        self.store_downgrade();
        Err(match request {
            Request::Downgrade { .. } => ApiError::DowngradeInProcess,
            _ => ApiError::NotCapable,
        })
    }

    pub(super) fn raise_level(&mut self, level: u32) {
        let current = &mut self.machine.core.feature_level;
        *current = level.max(*current);
        #[cfg(feature = "next-minor")]
        if level == feature::KNOWN {
            let (key, release) = (crate::next_minor::ROW, crate::next_minor::RELEASE);
            self.rows.put(Family::Members, Bytes::from_static(key), Bytes::from_static(release.as_bytes()));
        }
        if *current >= feature::DOWNGRADES && self.machine.downgrade.take().is_some() {
            self.store_downgrade();
        }
    }

    fn store_downgrade(&mut self) {
        let key = Bytes::from_static(KEY);
        match &self.machine.downgrade {
            Some(downgrade) => self.rows.put(Family::Meta, key, downgrade.encode().into()),
            None => self.rows.delete(Family::Meta, key),
        }
    }
}
