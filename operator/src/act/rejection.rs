//! Turns the error of an action into the stall that the status shows.

use crate::plan::Stall;
use crate::reason::StallReason;
use crate::status::rejection::TRIES_MIN;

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
        error if error.is_rejected() => StallReason::Refused,
        error if error.is_unsupported() => StallReason::NotSupported,
        Error::Overruled { .. } => StallReason::Overruled,
        error if error.is_timeout() => StallReason::NoAnswer,
        _ if tries >= TRIES_MIN => StallReason::Failing,
        _ => return None,
    };
    let reported = match error {
        error if error.is_timeout() => {
            format!("{error}: check for a hanging admission webhook, and see the API server's log")
        }
        error => message(error),
    };
    Some(Stall::new(reason, format!("{action}: {reported}")))
}
