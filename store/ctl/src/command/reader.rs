//! Detects that the reader of standard output has gone. `quoratectl watch key | head -n 3` finishes only when both
//! processes have exited, so a streaming command must notice a closed pipe even while it has nothing to print.

use std::io::{self, stdout};
use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::Error;

/// Runs a command until it finishes or its reader closes the pipe, which is not a failure.
pub async fn while_read(command: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    tokio::select! {
        biased;
        done = command => done,
        () = gone() => Ok(()),
    }
}

/// Returns when standard output is a pipe without a reader.
async fn gone() {
    if closed().await.is_err() {
        // Standard output is a file, which no other process can close.
        std::future::pending::<()>().await;
    }
}

async fn closed() -> io::Result<()> {
    // Nothing is written through this handle, so the pipe can stay in blocking mode.
    let pipe = Sender::from_owned_fd_unchecked(stdout().as_fd().try_clone_to_owned()?)?;
    while !pipe.ready(Interest::ERROR).await?.is_error() {}
    Ok(())
}
