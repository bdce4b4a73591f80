//! The reader thread's handle to the client that receives a backup.
//!
//! Rows that are compacted during a backup stay on disk until it finishes. So a client that stops reading is
//! disconnected; otherwise a hung backup tool would fill the disk of a busy cluster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tonic::Status;

use super::slots::Slot;
use crate::state::store::Store;

/// How long a client may go without reading, for example while its own disk or bucket is unresponsive.
const SILENCE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Client<T> {
    messages: mpsc::Sender<Result<T, Status>>,
    runtime: Handle,
    slot: Arc<Slot>,
    silence_max: Duration,
}

impl<T> Client<T> {
    pub fn new(messages: mpsc::Sender<Result<T, Status>>, store: &Store, slot: Arc<Slot>) -> Client<T> {
        Client { messages, runtime: store.runtime().clone(), slot, silence_max: SILENCE_MAX }
    }

    pub fn is_there(&self) -> bool {
        !self.messages.is_closed()
    }

    /// Sends a message as soon as the client's queue has space. Blocks the thread, so do not call it from async code.
    ///
    /// # Errors
    /// The client has disconnected or stopped reading.
    pub fn send(&self, message: T) -> io::Result<()> {
        let sending = async { tokio::time::timeout(self.silence_max, self.messages.send(Ok(message))).await };
        let reason = match self.runtime.block_on(self.slot.wait(sending)) {
            Some(Ok(sent)) => return sent.map_err(|_| io::ErrorKind::BrokenPipe.into()),
            Some(Err(_)) => format!("the client has read nothing for {} s", self.silence_max.as_secs()),
            None => "another backup has replaced this one, because its client was the slowest".to_owned(),
        };
        Err(io::Error::new(io::ErrorKind::TimedOut, reason))
    }

    /// Ends the stream with an error. Delivering the error holds neither a thread nor a slot.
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
    fn a_client_that_stops_reading_times_out() {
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
