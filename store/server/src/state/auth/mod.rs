//! Authentication state of a member: users and roles as last applied, tokens, and password hashing.
//!
//! The storage thread reports changes. Requests carry [`Credentials`], which `identify` resolves to a [`Caller`].
//! Permission checks are in `quorate_core::auth`.

mod credentials;
pub(crate) mod jwt;
mod password;
mod repair;
mod signature;
mod simple;

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use arc_swap::ArcSwap;
use quorate_api::Error as ApiError;
use quorate_core::apply::TokenChange;
use quorate_core::auth::{Auth, Caller, NAME_BYTES_MAX};
use quorate_core::log::Index;
use tokio::sync::watch;

pub(crate) use credentials::equal_in_constant_time;
pub use credentials::{CommonName, Credentials};
pub use password::Hasher;
pub use repair::Repair;
pub use signature::Error;
pub use simple::{assigned_at, draw};

use crate::config;
use jwt::WebTokens;
use simple::SimpleTokens;

/// The member's authentication state, shared by the storage thread and the request handlers.
pub struct Access {
    auth: ArcSwap<Auth>,
    /// Counts changes to `auth`, so that watches can recheck their permissions.
    changes: watch::Sender<u64>,
    tokens: Tokens,
    /// Whether the common name of a client certificate is used as the user name.
    certificates: bool,
    /// Whether only the root role has access to the keys that store v2 data. This is not checked again when a command is applied.
    reserves_v2_keys: bool,
    hasher: Hasher,
    repair: Repair,
}

enum Tokens {
    Simple(SimpleTokens),
    Jwt(Box<WebTokens>),
}

/// The result of resolving credentials.
pub enum Identified {
    Caller(Caller),
    /// A simple token that this member does not know. It may have been assigned at a raft index that was not applied here yet.
    Unknown {
        assigned_at: Option<Index>,
    },
}

impl Access {
    /// `replayed`: tokens assigned up to this raft index belong to an earlier run and are ignored.
    ///
    /// # Errors
    /// The JWT keys cannot be loaded.
    pub fn new(settings: &config::Access, auth: Arc<Auth>, replayed: Index) -> Result<Access, Error> {
        let tokens = match &settings.tokens {
            config::Tokens::Simple { life } => Tokens::Simple(SimpleTokens::new(*life, replayed)),
            config::Tokens::Jwt(jwt) => Tokens::Jwt(Box::new(WebTokens::new(jwt)?)),
        };
        Ok(Access {
            auth: ArcSwap::new(auth),
            changes: watch::Sender::new(0),
            tokens,
            certificates: settings.certificates,
            reserves_v2_keys: false,
            hasher: Hasher::new(settings.bcrypt_cost),
            repair: Repair::default(),
        })
    }

    pub(crate) fn reserving_v2_keys(self, reserves_v2_keys: bool) -> Access {
        let access = Access { reserves_v2_keys, ..self };
        access.set(access.auth());
        access
    }

    /// Whether these users and roles permit less than the state machine does.
    pub(crate) fn is_stricter(&self) -> bool {
        self.reserves_v2_keys
    }

    /// The current users and roles.
    pub fn auth(&self) -> Arc<Auth> {
        self.auth.load_full()
    }

    /// Whether authentication is enabled. If it is not, every request is permitted.
    pub fn has_users(&self) -> bool {
        self.auth.load().is_enabled()
    }

    /// Whether callers are identified by the common name of their client certificate.
    pub fn takes_names(&self) -> bool {
        self.certificates && self.auth.load().is_enabled()
    }

    pub fn hasher(&self) -> &Hasher {
        &self.hasher
    }

    pub fn repair(&self) -> &Repair {
        &self.repair
    }

    /// Subscribes to changes of users and roles.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Called by the storage thread, before the rows of the same batch become readable.
    pub fn set(&self, auth: Arc<Auth>) {
        let limit = bytes::Bytes::from_static(quorate_v2::layout::PREFIX);
        self.auth.store(if self.reserves_v2_keys { Arc::new(auth.reserving(&limit)) } else { auth });
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// Called by the storage thread, before it responds to the waiters of these commands.
    pub fn apply(&self, changes: Vec<TokenChange>) {
        if let Tokens::Simple(tokens) = &self.tokens {
            tokens.apply(changes, Instant::now());
        }
    }

    /// Called by the storage thread after a snapshot replaced the state.
    pub fn reset(&self, auth: Arc<Auth>) {
        if let Tokens::Simple(tokens) = &self.tokens {
            tokens.forget();
        }
        self.repair.end();
        self.set(auth);
    }

    /// Issues a JWT for an authenticated user. Returns `None` with simple tokens, which are assigned through the log.
    ///
    /// # Errors
    /// There is no key to sign with.
    pub fn sign(&self, caller: &Caller) -> Option<Result<String, ApiError>> {
        match &self.tokens {
            Tokens::Simple(_) => None,
            Tokens::Jwt(tokens) => Some(tokens.make(caller, SystemTime::now())),
        }
    }

    /// # Errors
    /// InvalidAuthToken.
    pub fn identify(&self, credentials: &Credentials) -> Result<Identified, ApiError> {
        if credentials.is_member {
            return Ok(Identified::Caller(Caller::MEMBER));
        }
        let auth = self.auth.load();
        if !auth.is_enabled() {
            return Ok(Identified::Caller(Caller::default()));
        }
        let auth_revision = auth.revision();
        let caller = match (&credentials.token, &credentials.common_name) {
            (Some(token), _) => match &self.tokens {
                // A simple token only identifies the user. The current permissions apply, not those at the time of
                // issue.
                Tokens::Simple(tokens) => match tokens.user(token, Instant::now()) {
                    Some(user) => Caller { user, auth_revision },
                    None => return Ok(Identified::Unknown { assigned_at: assigned_at(token) }),
                },
                Tokens::Jwt(tokens) => tokens.caller(token, SystemTime::now()).ok_or(ApiError::InvalidAuthToken)?,
            },
            (None, Some(name)) if self.certificates => Caller { user: name.to_string(), auth_revision },
            (None, _) => Caller::default(),
        };
        // No user can have such a long name, and it would not fit in a command.
        if caller.user.len() > NAME_BYTES_MAX {
            Err(ApiError::InvalidAuthToken)
        } else {
            Ok(Identified::Caller(caller))
        }
    }
}
