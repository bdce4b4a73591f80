//! The member from which a backup is read. If it stops while sending its state, or cannot respond, the backup fails
//! over to the next endpoint.

use std::time::Duration;

use quorate_backup::Error as Backup;
use quorate_backup::create::SourceError;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::{Context, connect};
use crate::Error;
use crate::client::{Client, Options, is_transient};

/// Maximum number of attempts to read a state. During a rolling update, each member restarts once.
const ATTEMPTS_MAX: usize = 5;
/// Delay before the next attempt. If there is only one endpoint, this gives its member time to restart.
const PAUSE: Duration = Duration::from_secs(1);

/// A connection to one member, with the count of failover attempts.
pub struct Source {
    pub client: Client,
    pub options: Options,
    /// The connect timeout.
    timeout: Duration,
    attempts: usize,
    /// One for each endpoint while members reject the request, and more once one has started to send.
    attempts_max: usize,
}

/// The error for a member's stream that has broken.
pub fn cut_off(client: &Client, status: Status) -> SourceError {
    let (_, name) = client.endpoint();
    format!("{name} did not send its whole state: {}", Error::Rpc(status)).into()
}

/// Whether the member stopped before it had sent everything, or stored parts that the backup relied on were deleted.
fn is_cut_off(error: &Error) -> bool {
    matches!(
        error,
        Error::Backup(Backup::Source(_) | Backup::Unfinished | Backup::Vanished { .. }) | Error::NoChecksum(_)
    )
}

/// Whether another member may succeed where this one failed.
fn may_succeed_elsewhere(error: &Error) -> bool {
    // In a mixed cluster, some endpoints run etcd.
    let Error::Rpc(status) = error else { return matches!(error, Error::TimelineEnded | Error::NoBackups) };
    // The member may be busy sending its state to other clients, or its data may be corrupt.
    is_transient(status) || matches!(status.code(), Code::ResourceExhausted | Code::DataLoss)
}

impl Source {
    /// Connects to the first endpoint that responds.
    pub async fn connect(context: &Context) -> Result<Source, Error> {
        let (options, timeout) = (context.settings.client.clone().for_transfer(), context.settings.command_timeout);
        let client = connect(&options, Instant::now() + timeout).await?;
        let attempts_max = options.endpoints.len().min(ATTEMPTS_MAX);
        Ok(Source { client, options, timeout, attempts: 1, attempts_max })
    }

    /// Connects to the next endpoint after this error.
    ///
    /// # Errors
    /// The given error, if a retry would not help, the attempts are used up, or no endpoint responds.
    pub async fn go_on(&mut self, error: Error) -> Result<(), Error> {
        if is_cut_off(&error) {
            // The next attempt gets further, because stored parts are not uploaded again.
            self.attempts_max = ATTEMPTS_MAX;
        } else if !may_succeed_elsewhere(&error) {
            return Err(error);
        }
        if self.attempts >= self.attempts_max {
            return Err(self.final_error(error));
        }
        let (failed, name) = self.client.endpoint();
        match error {
            Error::NoBackups => eprintln!("Skipping {name}, which does not support `backup`"),
            _ => eprintln!("Retrying with the next endpoint: {error}"),
        }
        sleep(PAUSE).await;
        self.options.endpoints.rotate_left(failed + 1);
        match connect(&self.options, Instant::now() + self.timeout).await {
            Ok(client) => self.client = client,
            // `connect` has already printed why no endpoint responds.
            Err(Error::DeadlineExceeded) => return Err(self.final_error(error)),
            Err(other) => return Err(other),
        }
        self.attempts += 1;
        Ok(())
    }

    fn final_error(&self, error: Error) -> Error {
        if is_cut_off(&error) { Error::CutOff { attempts: self.attempts, source: Box::new(error) } } else { error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_member_is_tried_when_that_may_help() {
        for (error, expected) in [
            (Error::Backup(Backup::Unfinished), (true, false)),
            (Error::NoChecksum(5), (true, false)),
            (Status::unavailable("no leader").into(), (false, true)),
            (Status::data_loss("corrupt cluster").into(), (false, true)),
            (Status::resource_exhausted("too many requests").into(), (false, true)),
            (Status::permission_denied("permission denied").into(), (false, false)),
            (Error::NoBackups, (false, true)),
        ] {
            assert_eq!((is_cut_off(&error), may_succeed_elsewhere(&error)), expected, "{error}");
        }
    }
}
