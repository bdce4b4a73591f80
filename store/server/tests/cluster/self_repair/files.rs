//! The kinds of files in a data directory, and what a disk can do to one.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate_testkit::Member;

pub const BLOCK_BYTES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Table,
    Manifest,
    /// RocksDB's other files.
    Database,
    Segment,
    /// Spare segments, and the record of the last sync.
    Wal,
    Metadata,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    FlipBit,
    ZeroBlock,
    Truncate,
    Delete,
    StaleCopy,
    Unreadable,
}

fn size(path: &Path) -> u64 {
    path.metadata().ok().filter(|found| found.is_file()).map_or(0, |file| file.len())
}

impl Kind {
    pub const ALL: [Kind; 6] = [Kind::Table, Kind::Manifest, Kind::Database, Kind::Segment, Kind::Wal, Kind::Metadata];

    /// The files with content, largest first.
    pub fn files(self, member: &Member) -> Vec<PathBuf> {
        let list = |dir: PathBuf| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let dir = match self {
            Kind::Table | Kind::Manifest | Kind::Database => list(member.member_dir().join("db")).max().unwrap(),
            Kind::Segment | Kind::Wal => member.member_dir().join("wal"),
            Kind::Metadata => member.member_dir(),
        };
        let is_of_kind = |name: &str| match self {
            Kind::Table => name.ends_with(".sst"),
            Kind::Manifest => name.starts_with("MANIFEST"),
            Kind::Database => {
                ["CURRENT", "IDENTITY", "OPTIONS", "SOURCE", "RECORDS"].iter().any(|start| name.starts_with(start))
            }
            Kind::Segment => name.ends_with(".wal"),
            Kind::Wal => !name.ends_with(".wal"),
            Kind::Metadata => name != "LOCK",
        };
        let mut files: Vec<_> = list(dir)
            .filter(|path| size(path) > 0 && is_of_kind(path.file_name().unwrap().to_str().unwrap()))
            .collect();
        files.sort_by_cached_key(|path| (std::cmp::Reverse(size(path)), path.clone()));
        files
    }
}

impl Fault {
    pub const ALL: [Fault; 6] =
        [Fault::FlipBit, Fault::ZeroBlock, Fault::Truncate, Fault::Delete, Fault::StaleCopy, Fault::Unreadable];

    /// Injects the fault at this fraction of the file's content. `stale` is an earlier content.
    pub fn inject(self, path: &Path, fraction: f64, stale: &[u8]) -> std::io::Result<()> {
        let bytes = std::fs::read(path)?;
        let blocks = bytes.chunks(BLOCK_BYTES).rposition(|block| block != [0; BLOCK_BYTES]).unwrap_or(0) + 1;
        let used = bytes[..bytes.len().min(blocks * BLOCK_BYTES)].iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let at = (used as f64 * fraction) as usize;
        let file = std::fs::File::options().write(true).open(path)?;
        match self {
            // The highest bit, because another format version must be rejected and not repaired.
            Fault::FlipBit => file.write_all_at(&[bytes[at] ^ if at < 16 { 0x80 } else { 1 << (at % 8) }], at as u64),
            Fault::ZeroBlock => {
                let start = at / BLOCK_BYTES * BLOCK_BYTES;
                file.write_all_at(&vec![0; BLOCK_BYTES.min(bytes.len() - start)], start as u64)
            }
            Fault::Truncate => file.set_len(at as u64),
            Fault::Delete => std::fs::remove_file(path),
            Fault::StaleCopy => file.write_all_at(stale, 0).and_then(|()| file.set_len(stale.len() as u64)),
            // No process maps its first pages, so the kernel fails these reads with EIO.
            Fault::Unreadable => {
                let link = path.with_file_name("link");
                std::os::unix::fs::symlink("/proc/self/mem", &link).and_then(|()| std::fs::rename(link, path))
            }
        }
    }

    /// Injects the fault in the middle of the largest file of a kind.
    pub fn strike(self, member: &Member, kind: Kind) -> PathBuf {
        let files: Vec<_> = kind.files(member).into_iter().map(|path| (size(&path), path)).collect();
        let largest = files.iter().map(|(bytes, _)| *bytes).max().unwrap();
        // The scrub may delay the deletion of an SST file that was just rewritten. Its successor has about the same size, and a higher number.
        let mut large = files.into_iter().filter(|(bytes, _)| bytes * 10 >= largest * 9).map(|(_, path)| path);
        let path = if kind == Kind::Table { large.max() } else { large.next() }.unwrap();
        self.inject(&path, 0.5, &[]).unwrap();
        path
    }
}
