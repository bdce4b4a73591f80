//! Waiting for the tasks of many clients.

use tokio::task::JoinSet;

use crate::error::{Error, Result};

/// Waits for all; the first failure is the outcome.
pub async fn all_well(mut tasks: JoinSet<Result<()>>) -> Result<()> {
    while let Some(joined) = tasks.join_next().await {
        joined.expect("a client does not panic")?;
    }
    Ok(())
}

/// Returns when one fails, and never if none does.
pub async fn first_failure(tasks: &mut JoinSet<Result<()>>) -> Error {
    while let Some(joined) = tasks.join_next().await {
        if let Err(error) = joined.expect("a client does not panic") {
            return error;
        }
    }
    std::future::pending().await
}
