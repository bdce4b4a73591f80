//! Connections from this machine's own network namespace into that of the cluster. A relay listens on loopback and forwards each
//! connection. The machine's network is not changed.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;

use super::error::{Result, io as io_error};
use super::namespace::Inside;

/// Limit of connections of one relay; further ones wait. Several test clients with a few streams each need tens.
const CONNECTIONS_MAX: usize = 1_024;
/// Limit of requests that wait for a socket. The dialer handles each within microseconds.
const DIALER_QUEUE: usize = 64;
/// Time limit for connecting. It is much longer than connecting within one machine takes, and shorter than clients wait.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Creates sockets in another network namespace. A socket always belongs to the namespace in which it was created. So only its creation
/// needs a thread in that namespace.
#[derive(Debug, Clone)]
pub struct Dialer(mpsc::Sender<oneshot::Sender<io::Result<TcpSocket>>>);

impl Dialer {
    /// Starts a dialer in the network namespace of process `pid`. It ends when its last clone is dropped.
    pub fn start(pid: u32) -> Result<Self> {
        let (requests, mut queue) = mpsc::channel::<oneshot::Sender<io::Result<TcpSocket>>>(DIALER_QUEUE);
        let (entered, result) = std::sync::mpsc::sync_channel(1);
        let thread = std::thread::Builder::new().name("dialer".into());
        let dial = move || {
            // Here and below, sending a reply fails if the caller no longer waits for it.
            let inside = Inside::network_of(pid).move_thread();
            let failed = inside.is_err();
            let _ = entered.send(inside);
            if failed {
                return;
            }
            while let Some(reply) = queue.blocking_recv() {
                let _ = reply.send(TcpSocket::new_v4());
            }
        };
        thread.spawn(dial).map_err(io_error("start a thread", "dialer"))?;
        result.recv().expect("the dialer answers before it ends")?;
        Ok(Self(requests))
    }

    pub async fn connect(&self, target: SocketAddr) -> io::Result<TcpStream> {
        let ended = || io::Error::other("the dialer has ended");
        let (reply, socket) = oneshot::channel();
        self.0.send(reply).await.map_err(|_| ended())?;
        let socket = socket.await.map_err(|_| ended())??;
        tokio::time::timeout(CONNECT_LIMIT, socket.connect(target)).await.map_err(io::Error::from)?
    }
}

/// A listener on this machine's loopback that forwards into the cluster. It ends when it is dropped.
#[derive(Debug)]
pub struct Relay {
    local: SocketAddr,
    task: JoinHandle<()>,
}

impl Relay {
    /// Forwards to one address. Listens on a free port, or on `port` if it is not 0.
    pub async fn start(dialer: Dialer, target: SocketAddr, port: u16) -> Result<Self> {
        Self::follow(dialer, move || std::future::ready(Ok(target)), port).await
    }

    /// Like `start`, but calls `find` for the target of each connection, because a recreated Service has a new address.
    pub async fn follow<Find, Found>(dialer: Dialer, find: Find, port: u16) -> Result<Self>
    where
        Find: Fn() -> Found + Send + 'static,
        Found: Future<Output = io::Result<SocketAddr>> + Send + 'static,
    {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = TcpListener::bind(address).await.map_err(io_error("listen on", address.to_string()))?;
        let local = listener.local_addr().map_err(io_error("listen on", address.to_string()))?;
        let task = tokio::spawn(serve(listener, dialer, find));
        Ok(Self { local, task })
    }

    /// The address to connect to.
    pub fn local(&self) -> SocketAddr {
        self.local
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve<Find, Found>(listener: TcpListener, dialer: Dialer, find: Find)
where
    Find: Fn() -> Found,
    Found: Future<Output = io::Result<SocketAddr>> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        // There are no free file descriptors. Accepting continues when one of our connections ends.
        let Ok((mut outside, _)) = listener.accept().await else {
            connections.join_next().await;
            continue;
        };
        let (dialer, target) = (dialer.clone(), find());
        connections.spawn(async move {
            let _permit = permit;
            // If no target is found, or the inner connection is refused or breaks, the client's connection is closed
            // too.
            if let Ok(Ok(target)) = tokio::time::timeout(CONNECT_LIMIT, target).await
                && let Ok(mut inside) = dialer.connect(target).await
            {
                let _ = tokio::io::copy_bidirectional(&mut outside, &mut inside).await;
            }
        });
        while connections.try_join_next().is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A dialer that stays in this network namespace.
    fn dialer() -> Dialer {
        let (requests, mut queue) = mpsc::channel::<oneshot::Sender<io::Result<TcpSocket>>>(DIALER_QUEUE);
        tokio::spawn(async move {
            while let Some(reply) = queue.recv().await {
                let _ = reply.send(TcpSocket::new_v4());
            }
        });
        Dialer(requests)
    }

    #[tokio::test]
    async fn each_connection_leads_to_where_its_target_is_by_then() {
        let (first, second) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let target = Arc::new(Mutex::new(None::<SocketAddr>));
        let known = target.clone();
        let find = move || std::future::ready(known.lock().unwrap().ok_or_else(|| io::Error::other("it is gone")));
        let relay = Relay::follow(dialer(), find, 0).await.unwrap();
        for (listener, word) in [(&first, b'1'), (&second, b'2')] {
            *target.lock().unwrap() = Some(listener.local_addr().unwrap());
            let mut outside = TcpStream::connect(relay.local()).await.unwrap();
            let (mut inside, _) = listener.accept().await.unwrap();
            inside.write_all(&[word]).await.unwrap();
            assert_eq!(outside.read_u8().await.unwrap(), word);
        }
        *target.lock().unwrap() = None;
        let mut outside = TcpStream::connect(relay.local()).await.unwrap();
        assert_eq!(outside.read(&mut [0]).await.unwrap(), 0, "it is closed, and does not hang");
    }
}
