//! Who calls and what they may: the users and roles as this member last applied them, their tokens, and their passwords.
//!
//! The storage thread tells of changes; calls bring [`Credentials`], which `identify` makes a [`Caller`] of. What a caller may is for
//! `quorate_core::auth`.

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

pub use credentials::{CommonName, Credentials};
pub use password::Hasher;
pub use repair::Repair;
pub use signature::Error;
pub use simple::{assigned_at, draw};

use crate::config;
use jwt::WebTokens;
use simple::SimpleTokens;

/// See the module.
pub struct Access {
    auth: ArcSwap<Auth>,
    /// Counts the changes of `auth`; for watches, which are looked at again then.
    changes: watch::Sender<u64>,
    tokens: Tokens,
    /// Whether the name in a client's certificate is that of a user.
    certificates: bool,
    hasher: Hasher,
    repair: Repair,
}

enum Tokens {
    Simple(SimpleTokens),
    Jwt(Box<WebTokens>),
}

/// Whom credentials name.
pub enum Identified {
    Caller(Caller),
    /// A simple token that this member does not know. It may have been assigned at a raft index that was not applied here yet.
    Unknown {
        assigned_at: Option<Index>,
    },
}

impl Access {
    /// `replayed`: tokens that were assigned up to this raft index are those of an earlier start, and forgotten.
    ///
    /// # Errors
    /// The keys of web tokens.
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
            hasher: Hasher::new(settings.bcrypt_cost),
            repair: Repair::default(),
        })
    }

    /// Users and roles as they are now.
    pub fn auth(&self) -> Arc<Auth> {
        self.auth.load_full()
    }

    /// Whether authentication is on. Without it, everybody may do everything.
    pub fn has_users(&self) -> bool {
        self.auth.load().is_enabled()
    }

    /// Whether the name in a client's certificate says who calls.
    pub fn takes_names(&self) -> bool {
        self.certificates && self.auth.load().is_enabled()
    }

    pub fn hasher(&self) -> &Hasher {
        &self.hasher
    }

    pub fn repair(&self) -> &Repair {
        &self.repair
    }

    /// Tells of every change of users and roles.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The storage thread's: before the rows of the same turn can be read.
    pub fn set(&self, auth: Arc<Auth>) {
        self.auth.store(auth);
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// The storage thread's: before whoever waits for the commands is answered.
    pub fn apply(&self, changes: Vec<TokenChange>) {
        if let Tokens::Simple(tokens) = &self.tokens {
            tokens.apply(changes, Instant::now());
        }
    }

    /// The storage thread's: the state was replaced by a snapshot.
    pub fn reset(&self, auth: Arc<Auth>) {
        if let Tokens::Simple(tokens) = &self.tokens {
            tokens.forget();
        }
        self.repair.end();
        self.set(auth);
    }

    /// A signed token for a user whose password was checked; `None` where tokens are assigned through the log.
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
        let auth = self.auth.load();
        if !auth.is_enabled() {
            return Ok(Identified::Caller(Caller::default()));
        }
        let auth_revision = auth.revision();
        let caller = match (&credentials.token, &credentials.common_name) {
            (Some(token), _) => match &self.tokens {
                // What it was permitted when it was made does not count: it only says who it is.
                Tokens::Simple(tokens) => match tokens.user(token, Instant::now()) {
                    Some(user) => Caller { user, auth_revision },
                    None => return Ok(Identified::Unknown { assigned_at: assigned_at(token) }),
                },
                Tokens::Jwt(tokens) => tokens.caller(token, SystemTime::now()).ok_or(ApiError::InvalidAuthToken)?,
            },
            (None, Some(name)) if self.certificates => Caller { user: name.to_string(), auth_revision },
            (None, _) => Caller::default(),
        };
        // No user has such a name, and no command could carry it.
        if caller.user.len() > NAME_BYTES_MAX {
            Err(ApiError::InvalidAuthToken)
        } else {
            Ok(Identified::Caller(caller))
        }
    }
}
