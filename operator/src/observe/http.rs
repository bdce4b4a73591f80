//! A minimal plain HTTP client for pods: single requests, or repeated requests on a persistent connection.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// Longer responses are truncated.
const RESPONSE_BYTES_MAX: u64 = 4_096;

/// Returns the response with its headers, or an empty string if the pod closes without one. The caller enforces the
/// timeout.
pub async fn ask(pod: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(pod).await?;
    // With HTTP/1.0, the server closes the connection after the response and does not use chunked encoding.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nhost: {pod}\r\n\r\n").as_bytes()).await?;
    let mut response = String::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await?;
    Ok(response)
}

/// A persistent connection to a pod, which reconnects when needed.
pub struct PodConnection {
    pod: SocketAddr,
    kept: Option<BufReader<TcpStream>>,
}

impl PodConnection {
    /// Connects on the first request.
    pub fn to(pod: SocketAddr) -> Self {
        Self { pod, kept: None }
    }

    /// Returns once the pod has responded, with any status. The caller enforces the timeout.
    pub async fn ask(&mut self, path: &str) -> io::Result<()> {
        // Canceling this future closes the connection, so that a late response is not mistaken for the next one.
        if let Some(stream) = self.kept.take()
            && let Ok(stream) = round_trip(stream, self.pod, path).await
        {
            self.kept = stream;
            return Ok(());
        }
        // There is no connection yet, or it has closed, for example because the pod restarted.
        let stream = BufReader::new(TcpStream::connect(self.pod).await?);
        self.kept = round_trip(stream, self.pod, path).await?;
        Ok(())
    }
}

/// Sends a request and reads the whole response. Returns the connection if it is reusable.
async fn round_trip(
    mut stream: BufReader<TcpStream>,
    pod: SocketAddr,
    path: &str,
) -> io::Result<Option<BufReader<TcpStream>>> {
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {pod}\r\n\r\n").as_bytes()).await?;
    let mut response = (&mut stream).take(RESPONSE_BYTES_MAX);
    let (mut body, mut is_kept) = (None, true);
    loop {
        let mut line = String::new();
        if response.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim_end().to_ascii_lowercase();
        match line.split_once(':') {
            _ if line.is_empty() => break,
            Some(("content-length", length)) => body = length.trim().parse::<usize>().ok(),
            Some(("connection", value)) => is_kept &= value.trim() != "close",
            _ => {}
        }
    }
    // Without a known length, the rest of the body would be mistaken for the next response.
    let Some(length) = body.filter(|length| is_kept && *length as u64 <= response.limit()) else { return Ok(None) };
    response.read_exact(&mut vec![0_u8; length]).await?;
    Ok(Some(stream))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Simulates a pod's process: serves this many requests on one connection, then exits.
    async fn serve(listener: &TcpListener, requests: usize) {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = BufReader::new(stream);
        for _ in 0..requests {
            let mut line = String::new();
            while line != "\r\n" {
                line.clear();
                assert_ne!(stream.read_line(&mut line).await.unwrap(), 0, "the connection was not kept");
            }
            let response = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 2\r\n\r\nno";
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn connection_is_reused_until_it_closes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut pod = PodConnection::to(listener.local_addr().unwrap());
        let processes = async {
            serve(&listener, 3).await;
            serve(&listener, 2).await;
        };
        let requests = async {
            for _ in 0..5 {
                pod.ask("/livez").await.unwrap();
            }
        };
        tokio::join!(processes, requests);
    }
}
