//! The member from which a backup is read. If it ends while it sends its state, or cannot answer, the next endpoint is asked.

use std::time::Duration;

use quorate_backup::Error as Backup;
use quorate_backup::create::SourceError;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::{Context, connect};
use crate::Error;
use crate::client::{Client, Options, may_pass};

/// How often a state is read from its beginning, at most. While a cluster is updated, each member ends once.
const ATTEMPTS_MAX: usize = 5;
/// Pause before the next attempt. If there is only one endpoint, its member may start again meanwhile.
const PAUSE: Duration = Duration::from_secs(1);

/// See the module.
pub struct Source {
    pub client: Client,
    pub options: Options,
    /// How long connecting may take.
    patience: Duration,
    attempts: usize,
    /// One for each endpoint while members refuse, and more after one has begun to send.
    attempts_max: usize,
}

/// The error of a member's stream that has broken.
pub fn cut_off(client: &Client, status: Status) -> SourceError {
    let (_, name) = client.endpoint();
    format!("{name} did not send all of its state: {}", Error::Rpc(status)).into()
}

/// Whether a member has ended before it had sent everything, or somebody has deleted what it would not have had to send again.
fn is_cut_off(error: &Error) -> bool {
    matches!(
        error,
        Error::Backup(Backup::Source(_) | Backup::Unfinished | Backup::Vanished { .. }) | Error::NoChecksum(_)
    )
}

/// Whether another member may answer where this one does not.
fn may_answer_elsewhere(error: &Error) -> bool {
    let Error::Rpc(status) = error else { return matches!(error, Error::TimelineEnded) };
    // It may be busy sending its state to others, or its data may be damaged.
    may_pass(status) || matches!(status.code(), Code::ResourceExhausted | Code::DataLoss)
}

impl Source {
    /// Connects to the first endpoint that answers.
    pub async fn connect(context: &Context) -> Result<Source, Error> {
        let (options, patience) = (context.settings.client.clone().for_transfer(), context.settings.command_timeout);
        let client = connect(&options, Instant::now() + patience).await?;
        let attempts_max = options.endpoints.len().min(ATTEMPTS_MAX);
        Ok(Source { client, options, patience, attempts: 1, attempts_max })
    }

    /// Connects to the next endpoint after this error.
    ///
    /// # Errors
    /// The given one, if another attempt would not help, there were enough, or no endpoint answers.
    pub async fn go_on(&mut self, error: Error) -> Result<(), Error> {
        if is_cut_off(&error) {
            // The next attempt gets further, because what is stored is not written again.
            self.attempts_max = ATTEMPTS_MAX;
        } else if !may_answer_elsewhere(&error) {
            return Err(error);
        }
        if self.attempts >= self.attempts_max {
            return Err(self.given_up(error));
        }
        eprintln!("Going on with the next endpoint: {error}");
        sleep(PAUSE).await;
        let (failed, _) = self.client.endpoint();
        self.options.endpoints.rotate_left(failed + 1);
        match connect(&self.options, Instant::now() + self.patience).await {
            Ok(client) => self.client = client,
            // It was told by now why none answers.
            Err(Error::DeadlineExceeded) => return Err(self.given_up(error)),
            Err(other) => return Err(other),
        }
        self.attempts += 1;
        Ok(())
    }

    fn given_up(&self, error: Error) -> Error {
        if is_cut_off(&error) { Error::CutOff { attempts: self.attempts, source: Box::new(error) } } else { error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_member_is_asked_where_that_may_help() {
        for (error, expected) in [
            (Error::Backup(Backup::Unfinished), (true, false)),
            (Error::NoChecksum(5), (true, false)),
            (Status::unavailable("no leader").into(), (false, true)),
            (Status::data_loss("corrupt cluster").into(), (false, true)),
            (Status::resource_exhausted("too many requests").into(), (false, true)),
            (Status::permission_denied("permission denied").into(), (false, false)),
            (Error::NoBackups, (false, false)),
        ] {
            assert_eq!((is_cut_off(&error), may_answer_elsewhere(&error)), expected, "{error}");
        }
    }
}
