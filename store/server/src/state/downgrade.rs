//! Cancels a downgrade, for a client or after all members have been downgraded.

use quorate_api::Error as ApiError;
use quorate_core::command::Request;
use quorate_core::feature;

use super::store::Store;

/// Cancels a downgrade, using the command that raises the level, which every version understands.
///
/// # Errors
/// The proposal failed.
pub async fn cancel_downgrade(store: &Store) -> Result<(), ApiError> {
    store.propose_own(Request::FeatureLevel(feature::BEFORE)).await.map(drop)
}
