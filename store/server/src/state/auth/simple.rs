//! Simple tokens: random strings that every member keeps in memory, from applying their assignment until they have been
//! unused for their TTL. A restart discards them, and clients then authenticate again.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::apply::TokenChange;
use quorate_core::log::Index;
use rand::seq::IndexedRandom;

/// Length of the random part, as in etcd.
const LETTERS: usize = 16;
const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The simple tokens that this member knows.
pub struct SimpleTokens {
    /// How long an unused token stays valid.
    life: Duration,
    /// Assignments up to this index predate this run and are ignored.
    after: Index,
    tokens: Mutex<HashMap<String, Token>>,
}

struct Token {
    user: String,
    until: Instant,
}

/// The random part of a new token.
pub fn draw() -> String {
    let mut random = rand::rng();
    (0..LETTERS).filter_map(|_| ALPHABET.choose(&mut random)).map(|letter| char::from(*letter)).collect()
}

/// The raft index at which a token was assigned; `None` if it is not a simple token.
pub fn assigned_at(token: &str) -> Option<Index> {
    let (_, index) = token.split_once('.')?;
    index.parse().ok()
}

impl SimpleTokens {
    pub fn new(life: Duration, after: Index) -> SimpleTokens {
        SimpleTokens { life, after, tokens: Mutex::default() }
    }

    /// Returns the token's user and resets the token's TTL.
    pub fn user(&self, token: &str, now: Instant) -> Option<String> {
        let mut tokens = self.lock();
        let known = tokens.get_mut(token).filter(|known| known.until > now)?;
        known.until = now + self.life;
        Some(known.user.clone())
    }

    /// Applies token assignments and revocations.
    pub fn apply(&self, changes: Vec<TokenChange>, now: Instant) {
        if changes.is_empty() {
            return;
        }
        let mut tokens = self.lock();
        for change in changes {
            match change {
                TokenChange::Assigned { index, .. } if index <= self.after => {}
                TokenChange::Assigned { user, token, .. } => {
                    if tokens.len() == tokens.capacity() {
                        // Drop expired tokens before the map grows, so that it never exceeds twice the size of the live
                        // tokens.
                        tokens.retain(|_, known| known.until > now);
                    }
                    tokens.insert(token, Token { user, until: now + self.life });
                }
                TokenChange::Revoked { user } => tokens.retain(|_, known| known.user != user),
                TokenChange::RevokedAll => tokens.clear(),
            }
        }
    }

    /// Discards all tokens after a snapshot replaced the state, because the revocations that it covers are unknown.
    pub fn forget(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Token>> {
        // A panic exits the process. Until then, the guarded state remains usable.
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(user: &str, token: &str, index: Index) -> TokenChange {
        TokenChange::Assigned { user: user.to_owned(), token: token.to_owned(), index }
    }

    #[test]
    fn a_token_lives_while_it_is_used_and_until_its_user_is_revoked() {
        let tokens = SimpleTokens::new(Duration::from_secs(300), 7);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        tokens.apply(vec![assigned("a", "old.7", 7), assigned("a", "a.8", 8), assigned("b", "b.9", 9)], at(0));
        assert_eq!(tokens.user("old.7", at(0)), None, "it was assigned before the restart");
        assert_eq!(tokens.user("a.8", at(299)).as_deref(), Some("a"));
        assert_eq!(tokens.user("a.8", at(598)).as_deref(), Some("a"), "each use restarts its TTL");
        assert_eq!(tokens.user("b.9", at(300)), None);
        assert_eq!(tokens.user("a.8", at(898)), None);
        tokens.apply(vec![assigned("a", "a.10", 10), assigned("b", "b.11", 11)], at(900));
        tokens.apply(vec![TokenChange::Revoked { user: "a".to_owned() }], at(900));
        assert_eq!((tokens.user("a.10", at(900)), tokens.user("b.11", at(900)).as_deref()), (None, Some("b")));
        tokens.apply(vec![TokenChange::RevokedAll], at(900));
        assert_eq!(tokens.user("b.11", at(900)), None);
    }

    #[test]
    fn expired_tokens_do_not_accumulate() {
        let tokens = SimpleTokens::new(Duration::from_secs(1), 0);
        let start = Instant::now();
        for index in 1..=10_000 {
            tokens.apply(vec![assigned("a", &format!("t.{index}"), index)], start + Duration::from_secs(2 * index));
        }
        assert!(tokens.lock().len() < 10);
    }

    #[test]
    fn a_token_has_sixteen_random_letters_and_carries_its_assignment_index() {
        let drawn = draw();
        assert!(drawn.len() == LETTERS && drawn.bytes().all(|byte| byte.is_ascii_alphabetic()), "{drawn}");
        assert_ne!(drawn, draw());
        assert_eq!((assigned_at("abc.12"), assigned_at("abc"), assigned_at("a.b.c")), (Some(12), None, None));
    }
}
