//! Log outputs: standard error, standard output, the systemd journal, and files.

use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use super::journal::{self, Journal};
use super::rotation::LogFile;
use super::{Error, LogOutput};
use crate::config::Rotation;

/// The open outputs. Each line goes to all of them, and lines never interleave.
pub struct Sinks(Mutex<Vec<Sink>>);

enum Sink {
    Stderr,
    Stdout,
    Journal(Journal),
    File(LogFile),
}

impl Sinks {
    pub fn open(outputs: &[LogOutput], rotation: Option<&Rotation>) -> Result<Sinks, Error> {
        let open = |output: &LogOutput| {
            Ok(match output {
                LogOutput::Stderr => Sink::Stderr,
                LogOutput::Stdout => Sink::Stdout,
                LogOutput::Journal => Sink::Journal(
                    Journal::connect(Path::new(journal::SOCKET))
                        .map_err(|source| Error::Journal { path: journal::SOCKET, source })?,
                ),
                LogOutput::File(path) => Sink::File(
                    LogFile::open(path, rotation.cloned())
                        .map_err(|source| Error::Open { path: path.display().to_string(), source })?,
                ),
            })
        };
        Ok(Sinks(Mutex::new(outputs.iter().map(open).collect::<Result<_, _>>()?)))
    }

    /// Writes a line to every output. Write errors (a closed pipe, a full disk) are ignored: a logging failure must not
    /// stop the server.
    pub fn write(&self, level: &str, line: &[u8]) {
        for sink in self.0.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            let _ = match sink {
                Sink::Stderr => io::stderr().write_all(line),
                Sink::Stdout => io::stdout().lock().write_all(line).and_then(|()| io::stdout().flush()),
                // As in etcd, a line that cannot be sent to the journal goes to standard error.
                Sink::Journal(journal) => journal.write(level, line).or_else(|_| io::stderr().write_all(line)),
                Sink::File(file) => file.write(line),
            };
        }
    }
}
