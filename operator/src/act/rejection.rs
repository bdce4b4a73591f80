//! Turns the error of an action into the stall that the status shows.

use crate::plan::Stall;
use crate::status::rejection::{FAILING, NO_ANSWER, NOT_SUPPORTED, OVERRULED, REFUSED, TRIES_MIN};

use super::Error;

/// The user-facing text of an error.
pub fn message(error: &Error) -> String {
    match error {
        Error::Kubernetes(kube::Error::Api(status)) => status.message.clone(),
        error => error.to_string(),
    }
}

/// The stall for an action's failure, if it needs an administrator. `tries` counts the earlier failures.
pub fn stall(action: &'static str, error: &Error, tries: u32) -> Option<Stall> {
    let reason = match error {
        error if error.is_refused() => REFUSED,
        error if error.is_unsupported() => NOT_SUPPORTED,
        Error::Overruled { .. } => OVERRULED,
        error if error.is_unanswered() => NO_ANSWER,
        _ if tries >= TRIES_MIN => FAILING,
        _ => return None,
    };
    let said = match error {
        error if error.is_unanswered() => {
            format!("{error}: check for a hanging admission webhook, and see the API server's log")
        }
        error => message(error),
    };
    Some(Stall { reason, message: format!("{action}: {said}") })
}
