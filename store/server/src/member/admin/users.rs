//! The Admin calls that manage authentication and the operator's users.

use std::collections::{BTreeSet, HashMap};

use quorate_api::admin::{CompareUsersResponse, SetUsersRequest};
use quorate_api::{Error as ApiError, MANAGED_USER_PREFIX};
use quorate_core::auth::{Auth, Change, Proof};
use quorate_core::changes::users_hash;
use quorate_core::command::Request as Command;
use quorate_core::feature;
use sha2::{Digest, Sha256};
use tokio::sync::MutexGuard;
use tonic::Status;

use super::AdminService;
use crate::standby::managed::{delete_users, has_users_of_source};
use crate::state::call::Call;
use crate::state::store::Store;

/// The digest and the bcrypt hash of each managed user's password. The operator repeats its request every minute, and bcrypt is slow.
#[derive(Default)]
pub(super) struct KnownPasswords(HashMap<String, ([u8; 32], String)>);

impl KnownPasswords {
    /// The stored hash if it matches the password, and otherwise a new one.
    async fn hash(&mut self, store: &Store, name: &str, password: String) -> Result<String, ApiError> {
        let (digest, hasher) = (<[u8; 32]>::from(Sha256::digest(&password)), store.access().hasher());
        let stored = match store.auth().proof(name) {
            Some(Proof::Password(hash)) => String::from_utf8_lossy(&hash).into_owned(),
            _ => String::new(),
        };
        let hash = match self.0.get(name) {
            Some((known, hash)) if *known == digest && *hash == stored => stored,
            _ if hasher.is_right(password.clone(), stored.clone().into()).await? => stored,
            _ => hasher.hash(password).await?,
        };
        self.0.insert(name.to_owned(), (digest, hash.clone()));
        Ok(hash)
    }
}

/// Replicates the changes that follow from the current users and roles.
async fn change(store: &Store, call: &Call, changes: impl FnOnce(&Auth) -> Vec<Change>) -> Result<(), ApiError> {
    store.reader(call).linearizable().await?;
    let changes = changes(&store.auth());
    for change in changes {
        if store.status().feature_level < feature::USERS {
            return Err(ApiError::NotCapable);
        }
        // The users of a standby are those of its source.
        if store.standby().is_standby() {
            return Err(quorate_core::standby::rejection());
        }
        let (kind, subject) = (change.name(), change.subject().to_owned());
        store.writer(call).propose_own(Command::Auth(change)).await?;
        tracing::info!(change = kind, subject, by = "the operator", "users or roles changed");
    }
    Ok(())
}

impl AdminService {
    pub(super) async fn enable_auth(&self, call: &Call, enabled: bool) -> Result<(), Status> {
        Ok(change(&*self.store()?, call, |auth| auth.changes_to_enable(enabled)).await?)
    }

    /// Returns whether authentication is enabled. A standby only deletes the users that would change, and only if its source has no quorum.
    pub(super) async fn manage_users(&self, request: SetUsersRequest) -> Result<bool, Status> {
        let store = self.store()?;
        if store.standby().is_standby() {
            let changed = self.diff_local_users(request).await?.changed;
            if !changed.is_empty() {
                delete_users(&*self.primary()?, &changed).await?;
            }
        } else {
            let (_lock, changes) = self.prepare(request).await?;
            change(&store, Call::internal(), changes).await?;
        }
        Ok(store.auth().is_enabled())
    }

    pub(super) async fn diff_users(&self, request: SetUsersRequest) -> Result<CompareUsersResponse, Status> {
        let equals_source = has_users_of_source(&*self.primary()?).await;
        Ok(CompareUsersResponse { equals_source, ..self.diff_local_users(request).await? })
    }

    /// Compares without contacting the source.
    async fn diff_local_users(&self, request: SetUsersRequest) -> Result<CompareUsersResponse, Status> {
        let store = self.store()?;
        store.reader(Call::internal()).linearizable().await?;
        let ((_lock, changes), auth) = (self.prepare(request).await?, store.auth());
        let subjects: BTreeSet<String> = changes(&auth).iter().map(|change| change.subject().to_owned()).collect();
        let existing: BTreeSet<&str> = auth.users().collect();
        let (changed, missing) = subjects.into_iter().partition(|name| existing.contains(name.as_str()));
        let (auth_enabled, users_hash) = (auth.is_enabled(), Some(users_hash(&auth)));
        Ok(CompareUsersResponse { auth_enabled, changed, missing, equals_source: false, users_hash })
    }

    /// Validates the request and hashes its passwords. Returns the lock on the managed users, and what computes their changes.
    async fn prepare(
        &self,
        request: SetUsersRequest,
    ) -> Result<(MutexGuard<'_, KnownPasswords>, impl FnOnce(&Auth) -> Vec<Change>), Status> {
        let SetUsersRequest { mut users, unlisted } = request;
        let mut names = BTreeSet::new();
        if let Some(user) =
            users.iter().find(|user| !user.name.starts_with(MANAGED_USER_PREFIX) || !names.insert(user.name.clone()))
        {
            let message =
                format!("the user name {:?} is repeated, or does not start with {MANAGED_USER_PREFIX}", user.name);
            return Err(Status::invalid_argument(message));
        }
        let busy = |_| Status::unavailable("an earlier request is still changing the users");
        let (store, mut passwords) = (self.store()?, self.passwords.try_lock().map_err(busy)?);
        passwords.0.retain(|name, _| names.contains(name));
        for user in &mut users {
            if let Some(password) = user.password.take_if(|password| !password.is_empty()) {
                user.password = Some(passwords.hash(&store, &user.name, password).await?);
            }
        }
        let changes = move |auth: &Auth| {
            let kept = unlisted.iter().flat_map(|limit| auth.managed_users_within(limit));
            users.extend(kept.filter(|user| names.insert(user.name.clone())));
            auth.changes_to_manage(&users)
        };
        Ok((passwords, changes))
    }
}
