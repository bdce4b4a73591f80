//! Repair tokens, for logging in to a member that has stopped applying the log because its data is corrupt. Such a
//! member sees no new tokens and has stale users, perhaps with outdated passwords. The token that it issues therefore
//! only authorizes a rebuild.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{Credentials, draw, equal_in_constant_time};

/// Whether the member needs repair, and its current repair token.
#[derive(Default)]
pub struct Repair(Mutex<State>);

#[derive(Default)]
enum State {
    #[default]
    NotNeeded,
    /// Holds the most recently issued token.
    Needed(Option<String>),
}

impl Repair {
    /// Called by the storage thread when it stops applying entries.
    pub fn begin(&self) {
        *self.lock() = State::Needed(None);
    }

    /// Called when the state was replaced and entries are applied again.
    pub(super) fn end(&self) {
        *self.lock() = State::NotNeeded;
    }

    pub fn is_needed(&self) -> bool {
        matches!(*self.lock(), State::Needed(_))
    }

    /// Issues a token for an authenticated root user, replacing the previous token. Returns `None` if no repair is
    /// needed.
    pub fn let_in(&self) -> Option<String> {
        match &mut *self.lock() {
            State::NotNeeded => None,
            State::Needed(token) => Some(token.insert(draw()).clone()),
        }
    }

    pub fn knows(&self, credentials: &Credentials) -> bool {
        match &*self.lock() {
            State::Needed(Some(token)) => credentials
                .token
                .as_deref()
                .is_some_and(|given| equal_in_constant_time(given.as_bytes(), token.as_bytes())),
            _ => false,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic exits the process. Until then, the guarded state remains usable.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_token_is_valid_until_the_next_one_or_the_end_of_the_repair() {
        let repair = Repair::default();
        let of = |token: &str| Credentials { token: Some(token.into()), ..Credentials::default() };
        assert_eq!((repair.is_needed(), repair.let_in()), (false, None));
        repair.begin();
        assert!(repair.is_needed() && !repair.knows(&Credentials::default()) && !repair.knows(&of("")));
        let first = repair.let_in().unwrap();
        assert!(repair.knows(&of(&first)));
        let second = repair.let_in().unwrap();
        assert!(repair.knows(&of(&second)) && !repair.knows(&of(&first)));
        repair.end();
        assert!(!repair.knows(&of(&second)) && !repair.is_needed());
    }
}
