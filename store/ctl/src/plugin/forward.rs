//! Reaches members through `kubectl port-forward`. Each connection has its own process, which exits with it, so a client that reconnects
//! also reaches a pod that was replaced.

use std::io;
use std::net::Ipv4Addr;
use std::process::Stdio;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncBufReadExt, BufReader, copy_bidirectional, duplex};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::kubectl::Kubectl;
use crate::client::tunnel::{Stream, Tunnel};

const BUFFER_BYTES: usize = 256 << 10;

pub(super) struct PortForward {
    pub kubectl: Kubectl,
    /// The domain of the members, without the Kubernetes cluster's domain.
    pub domain: String,
}

impl Tunnel for PortForward {
    fn open(&self, authority: &str) -> Option<BoxFuture<'static, io::Result<Stream>>> {
        let (host, port) = authority.rsplit_once(':')?;
        let (pod, domain) = host.split_once('.')?;
        domain.strip_prefix(&self.domain).filter(|rest| rest.is_empty() || rest.starts_with('.'))?;
        let command =
            self.kubectl.command(&["port-forward", "--address=127.0.0.1", &format!("pod/{pod}"), &format!(":{port}")]);
        Some(connect(command.into()).boxed())
    }
}

async fn connect(mut command: Command) -> io::Result<Stream> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    // Ctrl-C must not close the connection, over which a lock is still to be released. So kubectl leaves the process group, and is killed
    // with this process instead.
    #[cfg(target_os = "linux")]
    // SAFETY: the closure makes one system call, and allocates nothing.
    unsafe {
        command.process_group(0).pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?));
    }
    let mut child = command.spawn()?;
    let mut lines =
        BufReader::new(child.stdout.take().ok_or_else(|| io::Error::other("kubectl has no output"))?).lines();
    let Some(line) = lines.next_line().await? else {
        return Err(io::Error::other(
            String::from_utf8_lossy(&child.wait_with_output().await?.stderr).trim().to_owned(),
        ));
    };
    // Such as "Forwarding from 127.0.0.1:40213 -> 2379".
    let port = line.split_once(" -> ").and_then(|(local, _)| local.rsplit_once(':')?.1.parse::<u16>().ok());
    let port = port.ok_or_else(|| io::Error::other(format!("unexpected output of kubectl port-forward: {line:?}")))?;
    let mut tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    tcp.set_nodelay(true)?;
    let (near, mut far) = duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        // After an error the client sees the connection close.
        let _ = copy_bidirectional(&mut far, &mut tcp).await;
        drop((child, lines));
    });
    Ok(Box::new(near))
}
