//! Whoever a backup is sent to, as the thread sees it that reads the data.
//!
//! While they are read, the rows that are compacted meanwhile stay on the disk. So a client that has stopped to take anything is given up, or a
//! backup tool that hangs would let the disk of a busy cluster fill up.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tonic::Status;

use super::slots::Slot;
use crate::store::Store;

/// A client may take nothing for so long, such as while its own disk or bucket does not answer.
const SILENCE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Client<T> {
    messages: mpsc::Sender<Result<T, Status>>,
    runtime: Handle,
    slot: Arc<Slot>,
    silence_max: Duration,
}

impl<T> Client<T> {
    pub fn new(messages: mpsc::Sender<Result<T, Status>>, store: &Store, slot: Arc<Slot>) -> Client<T> {
        Client { messages, runtime: store.0.runtime.clone(), slot, silence_max: SILENCE_MAX }
    }

    pub fn is_there(&self) -> bool {
        !self.messages.is_closed()
    }

    /// Sends a message as soon as few enough wait for the client. Not for async code: it blocks the thread.
    ///
    /// # Errors
    /// The client is gone, or takes nothing.
    pub fn send(&self, message: T) -> io::Result<()> {
        let sending = async { tokio::time::timeout(self.silence_max, self.messages.send(Ok(message))).await };
        let reason = match self.runtime.block_on(self.slot.wait(sending)) {
            Some(Ok(sent)) => return sent.map_err(|_| io::ErrorKind::BrokenPipe.into()),
            Some(Err(_)) => format!("the client has read nothing for {} s", self.silence_max.as_secs()),
            None => "the client had stopped reading, and another backup has replaced this one".to_owned(),
        };
        Err(io::Error::new(io::ErrorKind::TimedOut, reason))
    }

    /// Ends the stream with an error, which waits for the client without a thread or a slot.
    pub fn fail(self, status: Status)
    where
        T: Send + 'static,
    {
        let messages = self.messages;
        self.runtime.spawn(async move { messages.send(Err(status)).await });
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Runtime;

    use super::*;

    #[test]
    fn a_client_that_takes_nothing_is_given_up() {
        let runtime = Runtime::new().unwrap();
        let (messages, mut taken) = mpsc::channel(1);
        let client = Client {
            messages,
            runtime: runtime.handle().clone(),
            slot: Arc::default(),
            silence_max: Duration::from_millis(10),
        };
        client.send(1).unwrap();
        assert_eq!(client.send(2).unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(client.is_there());
        assert_eq!(taken.blocking_recv().unwrap().unwrap(), 1);
        client.send(3).unwrap();
        drop(taken);
        assert_eq!(client.send(4).unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        assert!(!client.is_there());
    }
}
