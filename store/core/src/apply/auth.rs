//! Authentication in the state machine: checks each command's permissions, and applies changes to users and roles.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};

use super::checks::Rejection;
use super::lease::each_attached;
use super::{Response, Turn};
use crate::auth::{Auth, Caller, Change, Proof, Touched};
use crate::backend::{Family, View};
use crate::command::{Command, Request};
use crate::log::Index;
use crate::mvcc;

/// A change to the tokens that members keep in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenChange {
    Assigned {
        user: String,
        token: String,
        /// Raft index of the command.
        index: Index,
    },
    /// Invalidates the tokens of a user who was deleted or whose password changed.
    Revoked {
        user: String,
    },
    RevokedAll,
}

/// Collects the leases that a transaction attaches keys to, in either branch.
fn leases_of(txn: &pb::TxnRequest, leases: &mut BTreeSet<i64>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Op::RequestPut(put)) => _ = leases.insert(put.lease),
            Some(Op::RequestTxn(nested)) => leases_of(nested, leases),
            _ => {}
        }
    }
}

/// Checks a request against these users and roles. The inner result is the client's.
///
/// # Errors
/// The keys of a lease cannot be read.
pub fn permit(
    auth: &Auth,
    view: &dyn View,
    caller: &Caller,
    request: &Request,
) -> Result<Result<(), ApiError>, mvcc::Error> {
    let mut permitted = auth.permit(caller, request);
    if permitted.is_err() || auth.permit_root(caller).is_ok() {
        return Ok(permitted);
    }
    let mut leases = BTreeSet::new();
    match request {
        Request::Put(put) => _ = leases.insert(put.lease),
        Request::Txn(txn) => leases_of(txn, &mut leases),
        Request::LeaseRevoke { id, expiry: None } => _ = leases.insert(*id),
        _ => {}
    }
    // A caller that attaches a key to a lease or revokes it can cause all its keys to be deleted, so it needs write permission on them.
    for lease in leases.into_iter().filter(|lease| *lease != 0) {
        each_attached(view, lease, &[], |key| {
            permitted = auth.permit_write(caller, key, &[]);
            Ok(permitted.is_ok())
        })?;
        if permitted.is_err() {
            break;
        }
    }
    Ok(permitted)
}

impl Turn<'_> {
    /// Checks a command against the current users and roles. As in etcd, alarm errors take precedence.
    pub(super) fn permit(&self, command: &Command) -> Result<(), Rejection> {
        let auth = &self.machine.auth;
        if !auth.is_enabled() {
            return Ok(());
        }
        Ok(permit(auth, &self.rows, &command.caller(), &self.machine.checked(&command.request))??)
    }

    pub(super) fn auth(&mut self, change: Change) -> Result<Response, Rejection> {
        let revoked = match &change {
            Change::Authenticate(request) => return self.authenticate(request),
            Change::AuthUserDelete(request) => Some(TokenChange::Revoked { user: request.name.clone() }),
            Change::AuthUserChangePassword(request) => Some(TokenChange::Revoked { user: request.name.clone() }),
            Change::AuthDisable(_) => Some(TokenChange::RevokedAll),
            _ => None,
        };
        let before = self.machine.auth.clone();
        let touched = Arc::make_mut(&mut self.machine.auth).apply(change)?;
        self.record_auth(&before, &touched);
        self.store_auth(&touched);
        self.tokens.extend(revoked);
        Ok(Response::Auth(self.header()))
    }

    /// Writes the rows of the changed users and roles.
    pub(super) fn store_auth(&mut self, touched: &Touched) {
        for (key, value) in self.machine.auth.rows(touched) {
            match value {
                Some(value) => self.rows.put(Family::Auth, key, value),
                None => self.rows.delete(Family::Auth, key),
            }
        }
        self.auth_changed = true;
    }

    /// Issues a token. The proposing member has already checked the password. The token contains the raft index, so
    /// other members can tell whether they must apply more entries before they know the token.
    fn authenticate(&mut self, request: &pb::InternalAuthenticateRequest) -> Result<Response, Rejection> {
        let auth = &self.machine.auth;
        if !auth.is_enabled() {
            return Err(ApiError::AuthNotEnabled.into());
        }
        match auth.proof(&request.name) {
            Some(Proof::Password(_)) => {}
            Some(Proof::NoPassword) => return Err(ApiError::NoPasswordUser.into()),
            None => return Err(ApiError::AuthFailed.into()),
        }
        let index = self.machine.applied.index;
        // etcd's members name the previous entry.
        let token = format!("{}.{}", request.simple_token, index - u64::from(self.machine.etcd.is_some()));
        self.tokens.push(TokenChange::Assigned { user: request.name.clone(), token: token.clone(), index });
        Ok(Response::Authenticate(pb::AuthenticateResponse { header: self.header(), token }))
    }
}
