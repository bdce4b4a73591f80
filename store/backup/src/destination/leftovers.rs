//! Removes the temporary files that a killed process leaves in a directory. An object is called `NAME#N` while it is
//! being written, and is renamed when it is complete.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

fn is_unfinished(name: &str) -> bool {
    name.rsplit_once('#')
        .is_some_and(|(_, number)| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Removes incomplete objects below a directory that have not been written to for longer than `kept`.
///
/// # Errors
/// An I/O error. A missing directory or file is not an error.
pub fn remove(dir: &Path, kept: Duration) -> io::Result<()> {
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        let entries = match std::fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                dirs.push(entry.path());
                continue;
            }
            if !is_unfinished(&entry.file_name().to_string_lossy()) {
                continue;
            }
            let written = entry.metadata().and_then(|found| found.modified());
            // Keep a file that has a time in the future, or that has just been completed.
            let age = written.ok().and_then(|written| SystemTime::now().duration_since(written).ok());
            if age.is_some_and(|age| age > kept) {
                std::fs::remove_file(entry.path())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_incomplete_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let parts = dir.path().join("parts/aa");
        std::fs::create_dir_all(&parts).unwrap();
        let long_ago = SystemTime::now() - Duration::from_secs(7_200);
        for (name, is_old) in [("a", true), ("a#1", true), ("b#2", false), ("c#x", true), ("d#", true)] {
            let file = std::fs::File::create(parts.join(name)).unwrap();
            if is_old {
                file.set_modified(long_ago).unwrap();
            }
        }
        remove(dir.path(), Duration::from_secs(3_600)).unwrap();
        let mut left: Vec<String> =
            std::fs::read_dir(&parts).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        left.sort();
        assert_eq!(left, ["a", "b#2", "c#x", "d#"]);
        remove(&dir.path().join("nothing"), Duration::ZERO).unwrap();
    }
}
