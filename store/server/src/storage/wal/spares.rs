//! Spare files that are ready to become segments: recycled ones, or new ones that a helper thread fills with zeros. So
//! the thread that syncs groups never waits for preallocation, and a full disk is detected before that thread hits it.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::errno::Errno;

use super::segment::{self, SegmentFile, Spare, create_filled};
use super::{Error, Options, SPARES};
use crate::sys::fd_limit;
use crate::sys::volume::{Volume, is_full};

/// Maximum number of spare files. If truncation frees more segments than this, their files are deleted.
const RECYCLED_MAX: usize = 4;

/// Size of a log's first segment. Each further one is twice as large, up to the full size. So a small log uses little disk space.
const FIRST_BYTES: u64 = 4 << 20;

/// How long to wait for the helper before a file with merely reserved blocks is used instead. Syncs of such a file take longer.
const HELPER_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Spares {
    directory: PathBuf,
    /// Size of a full segment.
    segment_bytes: u64,
    /// See `Options::leave_bytes`.
    leave_bytes: u64,
    /// The database lacks space: no files are created in advance, and only one small file is kept.
    yields: bool,
    /// Number of segments that the log has started so far. The size of the next one depends on it.
    begun: u64,
    /// The number in the next file's name. A process uses no name twice.
    number: u64,
    ready: VecDeque<Spare>,
    /// Number of files that the helper has been asked for and has not delivered yet. It is asked while `ready + asked < SPARES`.
    asked: usize,
    /// Why the last file could not be created. It stays set until all spare files are there again.
    shortage: Option<io::Error>,
    /// Whether to ask the helper again although the last file could not be created.
    retry: bool,
    helper: Helper,
}

struct Helper {
    /// `None` only while this value is being dropped.
    requests: Option<SyncSender<Request>>,
    results: Receiver<io::Result<Spare>>,
    thread: Option<JoinHandle<()>>,
}

/// A request to create a file, unless less than `leave_bytes` would then be free.
struct Request {
    number: u64,
    bytes: u64,
    leave_bytes: u64,
}

impl Spares {
    /// Takes over the spare files in `found`, except those with an unexpected size, and asks the helper for the missing ones. `begun` is
    /// the number of the newest segment (0 = none).
    pub fn open(directory: &Path, options: Options, begun: u64, found: Vec<PathBuf>) -> Result<Spares, Error> {
        let mut spares = Spares {
            directory: directory.to_owned(),
            segment_bytes: options.segment_bytes,
            leave_bytes: options.leave_bytes,
            yields: false,
            begun,
            number: 0,
            ready: VecDeque::new(),
            asked: 0,
            shortage: None,
            retry: false,
            helper: Helper::start(directory)?,
        };
        for path in found {
            spares.adopt(path)?;
        }
        spares.top_up();
        Ok(spares)
    }

    fn adopt(&mut self, path: PathBuf) -> Result<(), Error> {
        let file = segment::open(&path).map_err(Error::io("opening", &path))?;
        let bytes = file.metadata().map_err(Error::io("inspection", &path))?.len();
        self.number = self.number.max(number_of(&path).map_or(0, |number| number + 1));
        let sizes = FIRST_BYTES.min(self.segment_bytes)..=self.segment_bytes;
        if sizes.contains(&bytes) && self.ready.len() < RECYCLED_MAX {
            self.ready.push_back(Spare { path, file, bytes });
            return Ok(());
        }
        std::fs::remove_file(&path).map_err(Error::io("removal", &path))
    }

    /// Asks the helper for missing files, and collects the files that it has created. Never blocks.
    pub fn top_up(&mut self) {
        while let Ok(result) = self.helper.results.try_recv() {
            self.collect(result);
        }
        let asks = !self.yields && (self.shortage.is_none() || self.retry);
        while asks && self.ready.len() + self.asked < SPARES {
            self.request(self.size_after(self.ready.len() + self.asked), self.leave_bytes);
        }
    }

    fn request(&mut self, bytes: u64, leave_bytes: u64) {
        let number = self.next_number();
        let requests = self.helper.requests.as_ref().expect("the helper lives as long as the log");
        requests
            .send(Request { number, bytes, leave_bytes })
            .expect("the helper exits only when its request channel closes");
        self.asked += 1;
    }

    /// While the database lacks space (`yields`), gives it the space of the spare files, except for one small file. Requests that free
    /// space need that one, because they are written to the log first.
    pub fn yield_space(&mut self, yields: bool) -> Result<(), Error> {
        // A log on a dedicated volume cannot free space for the database, and continues as usual.
        self.yields = yields && self.leave_bytes > 0;
        if !self.yields {
            return Ok(());
        }
        self.top_up();
        self.shortage.get_or_insert_with(|| Errno::ENOSPC.into());
        self.ready.drain(self.ready.len().min(1)..).try_for_each(remove)?;
        if let Some(kept) = self.ready.front_mut()
            && kept.bytes > FIRST_BYTES
        {
            kept.file.set_len(FIRST_BYTES).map_err(Error::io("shortening", &kept.path))?;
            kept.bytes = FIRST_BYTES;
        }
        Ok(())
    }

    /// Replaces the spare files, because a recycled one still holds its old entries. During a shortage the log cannot do without them.
    pub fn replace_all(&mut self) -> Result<(), Error> {
        self.check()?;
        self.ready.drain(..).try_for_each(remove)?;
        self.top_up();
        Ok(())
    }

    /// The size of a new file, when `waiting` other files will be used before it.
    fn size_after(&self, waiting: usize) -> u64 {
        const DOUBLINGS_MAX: u64 = 32;
        let before = self.begun + waiting as u64;
        (FIRST_BYTES << before.min(DOUBLINGS_MAX)).min(self.segment_bytes)
    }

    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn receive(&mut self) {
        let result = self.helper.results.recv().expect("the helper responds to every request");
        self.collect(result);
    }

    fn collect(&mut self, result: io::Result<Spare>) {
        self.asked -= 1;
        match result {
            Ok(spare) => self.add(spare),
            Err(error) => (self.shortage, self.retry) = (Some(error), false),
        }
    }

    fn add(&mut self, spare: Spare) {
        self.ready.push_back(spare);
        if self.ready.len() >= SPARES && !self.yields {
            self.shortage = None;
        }
    }

    /// Returns a file of at least `needed` bytes. Waits for the helper if none is ready.
    pub fn take(&mut self, needed: u64) -> Result<Spare, Error> {
        self.ready.retain(|spare| segment::is_at(&spare.file, &spare.path));
        if self.ready.is_empty() && self.asked == 0 {
            self.retry = true;
            self.top_up();
        }
        while self.ready.is_empty() && self.asked > 0 {
            self.receive();
        }
        if self.ready.is_empty() && self.leave_bytes > 0 {
            // A write waits for this file. Half of the space that is usually left free is enough for one flush.
            self.request(FIRST_BYTES.min(self.segment_bytes), self.leave_bytes / 2);
            self.receive();
        }
        let Some(mut spare) = self.ready.pop_front() else {
            return Err(self.shortage_error());
        };
        if spare.bytes < needed {
            let grown = segment::extend(&spare.file, spare.bytes, needed);
            if let Err(source) = grown {
                // The file may have grown partly. The next start deletes it because of its size.
                let error = error_for(&spare.path, needed, source);
                self.ready.push_front(spare);
                return Err(error);
            }
            spare.bytes = needed;
        }
        self.begun += 1;
        Ok(spare)
    }

    /// Like `take`, for a log in use. On a slow disk the helper needs seconds; then this uses a file whose blocks are merely reserved.
    pub fn take_soon(&mut self, needed: u64) -> Result<Spare, Error> {
        self.top_up();
        if self.ready.is_empty() && self.asked > 0 {
            match self.helper.results.recv_timeout(HELPER_TIMEOUT) {
                Ok(result) => self.collect(result),
                Err(_) => self.reserve(),
            }
        }
        self.take(needed)
    }

    fn reserve(&mut self) {
        let bytes = self.size_after(0);
        let number = self.next_number();
        let path = self.directory.join(file_name(number));
        match check_free_space(&self.directory, bytes, self.leave_bytes)
            .and_then(|()| segment::create_reserved(&path, bytes))
        {
            Ok(file) => self.ready.push_back(Spare { path, file, bytes }),
            // The helper will report the reason. If the removal fails, too, the next start repeats it.
            Err(_) => drop(std::fs::remove_file(&path)),
        }
    }

    /// Tries again after a shortage.
    pub fn check(&mut self) -> Result<(), Error> {
        self.top_up();
        if self.shortage.is_none() {
            return Ok(());
        }
        let error = self.shortage_error();
        self.retry = true;
        self.top_up();
        Err(error)
    }

    /// Why no more segments can be preallocated, if the helper has reported it.
    pub fn shortage(&self) -> Option<Error> {
        self.shortage.as_ref().map(|_| self.shortage_error())
    }

    fn shortage_error(&self) -> Error {
        let source = self.shortage.as_ref().expect("called only after a file could not be created");
        let source = source.raw_os_error().map_or_else(|| source.kind().into(), io::Error::from_raw_os_error);
        error_for(&self.directory, self.segment_bytes, source)
    }

    /// Whether a truncated segment should become a spare.
    pub fn wants(&self, bytes: u64) -> bool {
        if self.shortage.is_some() {
            // The space is needed elsewhere, but the log needs one file to continue.
            return self.ready.is_empty() && bytes <= self.segment_bytes;
        }
        bytes == self.segment_bytes && self.ready.len() + self.asked < RECYCLED_MAX
    }

    /// Makes a spare file from a segment by renaming it, and returns its path. The caller syncs the directory before the file is written again.
    pub fn recycle(&mut self, segment: SegmentFile) -> Result<PathBuf, Error> {
        let number = self.next_number();
        let path = self.directory.join(file_name(number));
        std::fs::rename(&segment.path, &path).map_err(Error::io("rename", &segment.path))?;
        self.add(Spare { path: path.clone(), file: segment.file, bytes: segment.bytes });
        Ok(path)
    }

    /// Waits until the helper has nothing left to do.
    #[cfg(test)]
    pub fn settle(&mut self) {
        self.top_up();
        while self.asked > 0 {
            self.receive();
        }
    }

    #[cfg(test)]
    pub fn ready(&self) -> usize {
        self.ready.len()
    }
}

fn remove(spare: Spare) -> Result<(), Error> {
    match std::fs::remove_file(&spare.path) {
        // An administrator may have removed the file to free space.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io("removal", &spare.path)(error)),
        _ => Ok(()),
    }
}

fn error_for(path: &Path, bytes: u64, source: io::Error) -> Error {
    if is_full(&source) || fd_limit::is_out(&source) {
        return Error::NoSpace { path: path.to_owned(), bytes, source };
    }
    Error::io("preallocation", path)(source)
}

/// The name of a spare file. While it is being filled, its name ends with `.new` instead.
fn file_name(number: u64) -> String {
    format!("spare-{number:016x}.tmp")
}

fn number_of(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    u64::from_str_radix(name.strip_prefix("spare-")?.strip_suffix(".tmp")?, 16).ok()
}

/// Whether a file in the log's directory is a finished spare (`Some(true)`), an unfinished one (`Some(false)`) or neither.
pub(super) fn classify(name: &str) -> Option<bool> {
    let rest = name.strip_prefix("spare-")?;
    if rest.ends_with(".tmp") {
        return Some(true);
    }
    rest.ends_with(".new").then_some(false)
}

impl Helper {
    fn start(directory: &Path) -> Result<Helper, Error> {
        let (requests, inbox) = sync_channel::<Request>(SPARES);
        let (outbox, results) = sync_channel(SPARES);
        let path = directory.to_owned();
        let thread = std::thread::Builder::new()
            .name("wal-spares".to_owned())
            .spawn(move || {
                for Request { number, bytes, leave_bytes } in inbox {
                    let made = check_free_space(&path, bytes, leave_bytes).and_then(|()| make(&path, number, bytes));
                    // An error means that the log was closed.
                    if outbox.send(made).is_err() {
                        break;
                    }
                }
            })
            .map_err(Error::io("start of the preallocation thread", directory))?;
        Ok(Helper { requests: Some(requests), results, thread: Some(thread) })
    }
}

/// Returns `ENOSPC` if a file of `bytes` would leave less than `leave_bytes` free.
fn check_free_space(directory: &Path, bytes: u64, leave_bytes: u64) -> io::Result<()> {
    if leave_bytes == 0 {
        return Ok(());
    }
    let Volume { size_bytes, free_bytes } = Volume::of(directory)?;
    if size_bytes > 0 && free_bytes < bytes + leave_bytes {
        return Err(Errno::ENOSPC.into());
    }
    Ok(())
}

/// Frees space for startup on a volume with less than `needed` free bytes: deletes the spare files of an earlier
/// process, except for one small file. The caller holds the lock of the log's directory.
///
/// # Errors
/// The directory cannot be listed or changed.
pub fn free_spare_segments(directory: &Path, needed: u64) -> io::Result<()> {
    if !directory.exists() || check_free_space(directory, 0, needed).is_ok() {
        return Ok(());
    }
    let mut keeps = false;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        match classify(&entry.file_name().to_string_lossy()) {
            Some(true) if !keeps => {
                keeps = true;
                if entry.metadata()?.len() > FIRST_BYTES {
                    segment::open(&entry.path())?.set_len(FIRST_BYTES)?;
                }
            }
            Some(_) => std::fs::remove_file(entry.path())?,
            None => {}
        }
    }
    Ok(())
}

fn make(directory: &Path, number: u64, bytes: u64) -> io::Result<Spare> {
    let path = directory.join(file_name(number));
    let unfinished = path.with_extension("new");
    let result = create_filled(&unfinished, bytes).and_then(|file| {
        std::fs::rename(&unfinished, &path)?;
        Ok(Spare { path, file, bytes })
    });
    if result.is_err() {
        // The partial file uses space that the full disk needs. If the removal fails, too, the next start repeats it.
        drop(std::fs::remove_file(&unfinished));
    }
    result
}

impl Drop for Helper {
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the helper has already been reported, or has terminated the process.
            drop(thread.join());
        }
    }
}
