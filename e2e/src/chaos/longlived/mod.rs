//! Clients that run as long as the test: processes that use etcd's own Go client (`e2e/clients/go/longlived`). They
//! write, watch, hold locks and take part in elections, and report everything that a user of that client would have
//! noticed. [`judge`] knows what they would also see with etcd.

pub mod judge;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_harness::tie;

use super::Error;
pub use judge::{Line, Summary, Treatment};

/// Time limit for their end. After their input is closed they wait at most 40 s for the last events of their watches, and then revoke their
/// leases.
const END_WITHIN: Duration = Duration::from_secs(90);

/// Time between two checks whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The certificate and key files of a client.
#[derive(Debug, Clone)]
pub struct Certificate {
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The client binary, as `make setup` builds it.
///
/// # Errors It is not there.
pub fn program() -> Result<PathBuf, Error> {
    let path = crate::kubernetes::cache_dir().join("clients/go/longlived");
    if path.is_file() { Ok(path) } else { Err(Error::NoClients(path)) }
}

/// The running clients. They end when this value is dropped or when the thread that started them ends.
pub struct LongLived {
    process: Child,
    reader: Option<JoinHandle<Vec<Line>>>,
}

impl LongLived {
    /// Starts the clients in the network namespace of the calling thread. `members` are addresses of the form
    /// `host:port`.
    ///
    /// # Errors The binary is missing or does not start.
    pub fn start(members: &[String], certificate: Option<&Certificate>) -> Result<LongLived, Error> {
        let program = program()?;
        let mut command = Command::new(&program);
        if let Some(Certificate { authority, certificate, key }) = certificate {
            let file = |flag: &str, path: &Path| format!("--{flag}={}", path.display());
            command.args([file("cacert", authority), file("cert", certificate), file("key", key)]);
        }
        command.arg("--each").arg(members.join(",")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = tie(&mut command).spawn().map_err(crate::crash::Error::io("start", &program))?;
        let output = BufReader::new(process.stdout.take().expect("the output is piped"));
        let read = move || {
            let lines = output.lines().map_while(Result::ok);
            lines.map(|line| Line::read(&line)).collect()
        };
        let reader = std::thread::Builder::new().name("longlived".into()).spawn(read);
        let reader = reader.map_err(crate::crash::Error::io("start the thread that reads from", &program))?;
        Ok(LongLived { process, reader: Some(reader) })
    }

    /// Ends the clients and returns all lines that they wrote. The cluster must serve. The last line is the summary; it is missing if a
    /// client had to be killed.
    pub async fn end(mut self) -> Vec<Line> {
        drop(self.process.stdin.take());
        let asked = Instant::now();
        while asked.elapsed() < END_WITHIN && matches!(self.process.try_wait(), Ok(None)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.stop()
    }

    fn stop(&mut self) -> Vec<Line> {
        // An error means that the process has exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        // The reader ends with the process's output.
        self.reader.take().map(|reader| reader.join().unwrap_or_default()).unwrap_or_default()
    }
}

impl Drop for LongLived {
    fn drop(&mut self) {
        self.stop();
    }
}
