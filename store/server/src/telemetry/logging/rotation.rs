//! Rotation, compression and retention of log files, with the names and rules of etcd (`lumberjack`).
//!
//! `quorate.log` is rotated to `quorate-2006-01-02T15-04-05.000.log` in the same directory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::config::Rotation;

const TIME: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const COMPRESSED: &str = ".gz";

pub struct LogFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    /// `None` disables rotation.
    rotation: Option<Rotation>,
    /// The thread that deletes and compresses old files. At most one runs at a time.
    cleanup: Option<JoinHandle<()>>,
}

impl LogFile {
    pub fn open(path: &Path, rotation: Option<Rotation>) -> io::Result<LogFile> {
        let file = append(path)?;
        let metadata = file.metadata()?;
        // A device or a pipe must not be renamed.
        let rotation = rotation.filter(|_| metadata.is_file());
        Ok(LogFile { path: path.to_owned(), file, bytes: metadata.len(), rotation, cleanup: None })
    }

    pub fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let bytes = line.len() as u64;
        if let Some(rotation) = self.rotation.clone()
            && self.bytes > 0
            && self.bytes + bytes > rotation.bytes_max
        {
            // If rotation fails, the file keeps growing: exceeding the limit is better than losing a line.
            let _ = self.rotate(&rotation, Timestamp::now());
        }
        self.file.write_all(line)?;
        self.bytes += bytes;
        Ok(())
    }

    fn rotate(&mut self, rotation: &Rotation, now: Timestamp) -> io::Result<()> {
        let rotated = Names::of(&self.path).rotated(&time(rotation, now));
        if rotated.exists() {
            return Ok(());
        }
        fs::rename(&self.path, rotated)?;
        self.file = append(&self.path)?;
        self.bytes = 0;
        if self.cleanup.as_ref().is_none_or(JoinHandle::is_finished) {
            let (path, rotation) = (self.path.clone(), rotation.clone());
            let clean_up = move || {
                let _ = clean_up(&path, &rotation, now);
            };
            self.cleanup = Some(std::thread::Builder::new().name("log-rotation".to_owned()).spawn(clean_up)?);
        }
        Ok(())
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

fn time(rotation: &Rotation, at: Timestamp) -> String {
    let zone = if rotation.local_time { TimeZone::system() } else { TimeZone::UTC };
    at.to_zoned(zone).strftime(TIME).to_string()
}

/// The naming pattern of rotated files: the text before and after the timestamp.
struct Names {
    dir: PathBuf,
    before: String,
    after: String,
}

impl Names {
    fn of(path: &Path) -> Names {
        let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let extension = text(path.extension());
        Names {
            dir: path.parent().map(Path::to_owned).filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(".".into()),
            before: format!("{}-", text(path.file_stem())),
            after: if extension.is_empty() { extension } else { format!(".{extension}") },
        }
    }

    fn rotated(&self, time: &str) -> PathBuf {
        self.dir.join(format!("{}{time}{}", self.before, self.after))
    }

    /// The timestamp in a file name, if the name matches the pattern.
    fn time<'a>(&self, name: &'a str) -> Option<&'a str> {
        let name = name.strip_suffix(COMPRESSED).unwrap_or(name);
        let time = name.strip_prefix(&self.before)?.strip_suffix(&self.after)?;
        jiff::civil::DateTime::strptime(TIME, time).is_ok().then_some(time)
    }
}

/// Deletes rotated files beyond the age or count limit, and compresses the rest if configured.
fn clean_up(path: &Path, rotation: &Rotation, now: Timestamp) -> io::Result<()> {
    let names = Names::of(path);
    let mut old = Vec::new();
    for entry in fs::read_dir(&names.dir)? {
        let entry = entry?;
        if let Some(time) = entry.file_name().to_str().and_then(|name| names.time(name)) {
            old.push((time.to_owned(), entry.path()));
        }
    }
    // Newest first. The timestamps sort lexicographically.
    old.sort_by(|one, other| other.cmp(one));
    let since = rotation.days_max.map(|days| {
        let age = SignedDuration::from_hours(24 * i64::from(days));
        time(rotation, now.saturating_sub(age).unwrap_or(Timestamp::MIN))
    });
    for (at, (time, path)) in old.iter().enumerate() {
        if rotation.backups_max.is_some_and(|max| at >= max) || since.as_ref().is_some_and(|since| time < since) {
            fs::remove_file(path)?;
        } else if rotation.compress && path.extension().is_none_or(|extension| extension != "gz") {
            compress(path)?;
        }
    }
    Ok(())
}

fn compress(path: &Path) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(COMPRESSED);
    let packed = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(name)?;
    let mut encoder = GzEncoder::new(packed, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: Rotation =
        Rotation { bytes_max: 10, days_max: Some(2), backups_max: Some(2), local_time: false, compress: true };

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_full_file_is_rotated_and_old_files_are_compressed_and_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("q.log");
        let mut log = LogFile::open(&path, Some(RULES)).unwrap();
        let at = |hour: i64| Timestamp::from_second(1_800_000_000 + 3600 * hour).unwrap();
        for (hour, line) in [(0, "one\n"), (1, "two\n"), (2, "three\n")] {
            log.write(line.as_bytes()).unwrap();
            log.rotate(&RULES, at(hour)).unwrap();
            log.cleanup.take().unwrap().join().unwrap();
        }
        assert_eq!(
            names(dir.path()),
            ["q-2027-01-15T09-00-00.000.log.gz", "q-2027-01-15T10-00-00.000.log.gz", "q.log"]
        );
        clean_up(&path, &RULES, at(50)).unwrap();
        assert_eq!(
            names(dir.path()),
            ["q-2027-01-15T10-00-00.000.log.gz", "q.log"],
            "the older file is more than two days old"
        );
        let packed = File::open(dir.path().join("q-2027-01-15T10-00-00.000.log.gz")).unwrap();
        assert_eq!(io::read_to_string(flate2::read::GzDecoder::new(packed)).unwrap(), "three\n");
    }

    #[test]
    fn a_line_that_does_not_fit_any_more_goes_into_a_new_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("q");
        let mut log = LogFile::open(&path, Some(Rotation { compress: false, ..RULES })).unwrap();
        log.write(b"12345678\n").unwrap();
        log.write(b"a line of its own that is longer than the limit\n").unwrap();
        assert_eq!(names(dir.path()).len(), 2);
        assert_eq!(fs::read_to_string(&path).unwrap(), "a line of its own that is longer than the limit\n");
        log.cleanup.take().unwrap().join().unwrap();
    }
}
