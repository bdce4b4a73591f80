//! Logs to the systemd journal with its native protocol: one datagram of fields per line. The fields and priorities are
//! etcd's.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

/// The journal's socket.
pub const SOCKET: &str = "/run/systemd/journal/socket";

/// How long a line waits for a journal that is not reading. Later lines do not wait until the journal reads again.
/// Logging blocks the calling thread, which for the driver would delay heartbeats.
const WRITE_TIMEOUT: Duration = Duration::from_millis(10);

pub struct Journal {
    socket: UnixDatagram,
    identifier: String,
    /// Lines dropped since the journal last accepted one.
    lost: u64,
}

impl Journal {
    /// # Errors
    /// No process listens on `path`.
    pub fn connect(path: &Path) -> io::Result<Journal> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        socket.set_write_timeout(Some(WRITE_TIMEOUT))?;
        let program = std::env::args_os().next().unwrap_or_default();
        let name = Path::new(&program).file_name().unwrap_or_default();
        Ok(Journal { socket, identifier: name.to_string_lossy().into_owned(), lost: 0 })
    }

    /// Writes a line. If the journal does not read it in time, it is dropped and counted; the count is reported before
    /// the next accepted line.
    ///
    /// # Errors
    /// The journal has closed its socket, or the line does not fit into a datagram.
    pub fn write(&mut self, level: &str, line: &[u8]) -> io::Result<()> {
        if self.lost > 0 {
            let note = format!("{} lines are missing here, because the journal did not read them in time", self.lost);
            if !self.send("warn", note.as_bytes())? {
                self.lost += 1;
                return Ok(());
            }
            self.lost = 0;
            self.socket.set_nonblocking(false)?;
        }
        if !self.send(level, line)? {
            self.lost = 1;
            self.socket.set_nonblocking(true)?;
        }
        Ok(())
    }

    /// Returns false if the journal is not reading.
    fn send(&self, level: &str, line: &[u8]) -> io::Result<bool> {
        let mut entry = Vec::with_capacity(line.len() + 128);
        field(&mut entry, "MESSAGE", line.strip_suffix(b"\n").unwrap_or(line));
        field(&mut entry, "PRIORITY", priority(level));
        field(&mut entry, "SYSLOG_IDENTIFIER", self.identifier.as_bytes());
        match self.socket.send(&entry) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Ok(false),
            sent => sent.map(|_| true),
        }
    }
}

/// The syslog priority of a level.
fn priority(level: &str) -> &'static [u8] {
    match level {
        "debug" => b"7",
        "info" => b"6",
        "warn" => b"4",
        "error" => b"3",
        _ => b"2",
    }
}

/// Appends a field. A value that contains a newline is prefixed with its length.
fn field(entry: &mut Vec<u8>, name: &str, value: &[u8]) {
    entry.extend_from_slice(name.as_bytes());
    if value.contains(&b'\n') {
        entry.push(b'\n');
        entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        entry.push(b'=');
    }
    entry.extend_from_slice(value);
    entry.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_an_entry_with_its_priority() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        assert!(Journal::connect(&path).is_err(), "nobody listens");
        let listener = UnixDatagram::bind(&path).unwrap();
        let mut journal = Journal::connect(&path).unwrap();
        journal.write("warn", b"{\"msg\":\"slow disk\"}\n").unwrap();
        let mut entry = [0; 1024];
        let length = listener.recv(&mut entry).unwrap();
        let text = String::from_utf8_lossy(&entry[..length]).into_owned();
        assert!(text.starts_with("MESSAGE={\"msg\":\"slow disk\"}\nPRIORITY=4\nSYSLOG_IDENTIFIER=quorate"), "{text}");
        journal.write("info", b"two\nlines\n").unwrap();
        let length = listener.recv(&mut entry).unwrap();
        assert!(entry[..length].starts_with(b"MESSAGE\n\x09\0\0\0\0\0\0\0two\nlines\nPRIORITY=6\n"));
    }

    #[test]
    fn a_stalled_journal_does_not_block_and_later_gets_the_count_of_dropped_lines() {
        /// More than the kernel keeps for one socket.
        const LINES: usize = 20_000;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listener = UnixDatagram::bind(&path).unwrap();
        let mut journal = Journal::connect(&path).unwrap();
        (0..LINES).for_each(|_| journal.write("info", b"line\n").unwrap());
        let lost = journal.lost;
        assert!(lost > 0 && lost < LINES as u64, "{lost}");
        listener.set_nonblocking(true).unwrap();
        let mut entry = [0; 1024];
        while listener.recv(&mut entry).is_ok() {}
        journal.write("info", b"next\n").unwrap();
        for expected in [format!("MESSAGE={lost} lines are missing"), "MESSAGE=next\n".to_owned()] {
            let length = listener.recv(&mut entry).unwrap();
            assert!(entry[..length].starts_with(expected.as_bytes()), "{}", String::from_utf8_lossy(&entry[..length]));
        }
        assert_eq!(journal.lost, 0);
    }
}
