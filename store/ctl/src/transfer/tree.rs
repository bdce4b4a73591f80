//! Keys as a directory tree: a slash in a key separates directories, and a file holds the value unchanged.
//!
//! Invariant: no key leads outside the tree. Names have `%NN` for a leading dot and for bytes that are unsafe, and end with `%-` if they
//! would otherwise be empty, or be the name of a directory too.

use std::fmt::Write as _;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bytes::Bytes;

use super::{Entries, Error, collect};

const FILLER: &str = "%-";

fn encode_segment(segment: &[u8]) -> String {
    let mut name = String::new();
    let percent = |name: &mut String, bytes: &[u8]| bytes.iter().for_each(|byte| _ = write!(name, "%{byte:02X}"));
    for chunk in segment.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() || matches!(character, '%' | '\\') || (character == '.' && name.is_empty()) {
                percent(&mut name, character.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                name.push(character);
            }
        }
        percent(&mut name, chunk.invalid());
    }
    if name.is_empty() { FILLER.to_owned() } else { name }
}

/// A percent sign that starts no escape stands for itself.
fn decode_path(mut path: &[u8]) -> Bytes {
    let (mut name, digit) = (Vec::new(), |digit: &u8| u8::try_from(char::from(*digit).to_digit(16)?).ok());
    loop {
        let (byte, length) = match path {
            [] => return name.into(),
            [b'%', b'-', ..] => (None, 2),
            [b'%', high, low, ..] => {
                digit(high).zip(digit(low)).map_or((Some(b'%'), 1), |(high, low)| (Some(high << 4 | low), 3))
            }
            [byte, ..] => (Some(*byte), 1),
        };
        name.extend(byte);
        path = &path[length..];
    }
}

/// The relative path and the content of each file.
fn files(entries: &Entries) -> impl Iterator<Item = (String, &Bytes)> {
    entries.iter().map(|(name, value)| {
        let directory = Bytes::from([&name[..], b"/"].concat());
        let is_directory =
            entries.range(directory.clone()..).next().is_some_and(|(next, _)| next.starts_with(&directory));
        let segments: Vec<String> = name.split(|byte| *byte == b'/').map(encode_segment).collect();
        (segments.join("/") + if is_directory { FILLER } else { "" }, value)
    })
}

/// Writes the files into an empty directory.
pub(crate) fn write(root: &Path, entries: &Entries) -> Result<(), Error> {
    for (name, value) in files(entries) {
        let path = root.join(&name);
        let written = std::fs::create_dir_all(path.parent().unwrap_or(root))
            .and_then(|()| std::fs::File::create_new(&path)?.write_all(value));
        written.map_err(Error::at(Path::new(&name)))?;
    }
    Ok(())
}

/// The files as a tar archive with the directory `keys`.
pub(crate) fn archive(entries: &Entries) -> std::io::Result<Vec<u8>> {
    let (mut archive, now) = (tar::Builder::new(Vec::new()), jiff::Timestamp::now().as_second().unsigned_abs());
    for (name, value) in files(entries) {
        let mut header = tar::Header::new_gnu();
        header.set_size(value.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now);
        archive.append_data(&mut header, format!("keys/{name}"), &value[..])?;
    }
    archive.into_inner()
}

/// Whether a relative path belongs to a tool, like `.git` or `.DS_Store`.
fn is_hidden(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/').any(|name| name.starts_with(b"."))
}

/// The keys of these relative paths and contents.
pub(crate) fn parse(files: Vec<(Vec<u8>, Bytes)>) -> Result<Entries, Error> {
    collect(
        files.into_iter().filter(|(path, _)| !is_hidden(path)).map(|(path, content)| Ok((decode_path(&path), content))),
    )
}

/// Reads a directory. `on_hidden` gets the paths that are ignored.
pub(crate) fn read(root: &Path, mut on_hidden: impl FnMut(&Path)) -> Result<Entries, Error> {
    let (mut directories, mut files) = (vec![root.to_owned()], Vec::new());
    // Links to directories are rejected, so there is no cycle.
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).map_err(Error::at(&directory))? {
            let path = entry.map_err(Error::at(&directory))?.path();
            let relative = path.strip_prefix(root).unwrap_or(&path).as_os_str().as_bytes().to_vec();
            if is_hidden(&relative) {
                on_hidden(&path);
            } else if path.is_file() {
                files.push((relative, std::fs::read(&path).map_err(Error::at(&path))?.into()));
            } else if path.is_dir() && !path.is_symlink() {
                directories.push(path);
            } else {
                return Err(Error::NotAFile(path));
            }
        }
    }
    parse(files)
}
