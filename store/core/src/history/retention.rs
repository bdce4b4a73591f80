//! Decides how far a member's sweep may advance, from the commit times and sizes in the blocks. Nothing here is replicated.

use super::block::Block;
use super::commits::Commits;
use super::state::load_purged;
use crate::backend::View;
use crate::mvcc::{Error, Position, State};

/// The limits of the compacted history that a member retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetentionLimits {
    /// The state at this time stays readable, in milliseconds since 1970.
    pub since_ms: i64,
    /// The size of the retained versions, measured like the quota.
    pub bytes_max: u64,
}

/// The oldest revision that is readable in a view, if the member retains history from `retain_from`.
///
/// # Errors
/// A store error.
pub fn oldest_revision(view: &dyn View, state: &State, retain_from: i64) -> Result<i64, Error> {
    let wanted = retain_from.max(load_purged(view)?).min(state.compact_revision);
    Ok(wanted.max(Position::load(view)?.target).max(1))
}

/// The oldest revision that the limits retain, and at least `oldest`. It may be above the compact revision. Revisions without a commit
/// time are not retained, because their age is unknown.
///
/// # Errors
/// A store error.
pub fn retain_from(view: &dyn View, state: &State, oldest: i64, limits: RetentionLimits) -> Result<i64, Error> {
    let mut commits = Commits::new(view)?;
    let Some(first) = commits.block_from(oldest)? else { return Ok(state.revision) };
    let from = first.first.max(oldest);
    let from = commits.last_until(from, state.revision, limits.since_ms)?.unwrap_or(from);
    let to_free = replaced_until(&mut commits, state.compact_revision)?.saturating_sub(limits.bytes_max);
    if to_free <= replaced_until(&mut commits, from)? {
        return Ok(from);
    }
    let last_freed = commits.last_where(from, state.compact_revision, |block| block.replaced_before < to_free)?;
    Ok(last_freed.as_ref().map_or(from, Block::last).max(from))
}

/// The size of the compacted versions that are retained to keep `oldest` readable.
///
/// # Errors
/// A store error.
pub fn retained_bytes(view: &dyn View, state: &State, oldest: i64) -> Result<u64, Error> {
    let mut commits = Commits::new(view)?;
    Ok(replaced_until(&mut commits, state.compact_revision)?.saturating_sub(replaced_until(&mut commits, oldest)?))
}

/// The size of the versions that revisions up to this one have made obsolete, rounded down to the end of a block.
fn replaced_until(commits: &mut Commits<'_>, revision: i64) -> Result<u64, Error> {
    Ok(match commits.block_until(revision)? {
        Some(block) if block.last() <= revision => block.replaced_after(),
        Some(block) => block.replaced_before,
        None => commits.block_from(revision)?.map_or(0, |block| block.replaced_before),
    })
}
