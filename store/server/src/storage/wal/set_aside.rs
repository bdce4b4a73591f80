//! Moves the segments of a corrupt log out of the way. After an I/O error this is reversible, because the error may be a temporary outage of
//! all members' storage, and then only these segments hold the latest writes.
//!
//! Invariant: while `corrupt/REVERSIBLE` exists, the member has neither voted nor stored an entry since it used the old segments.

use std::fs::File;
use std::path::{Path, PathBuf};

use super::directory::{MOVING, REVERSIBLE, SET_ASIDE, create, segment_names, sync};
use super::{Error, SYNCED_FILE};

/// The subdirectory of [`SET_ASIDE`] for a new log that is corrupt too, whose segments may have the same names.
const LATER: &str = "later";

/// Makes the next move reversible. Call it before the member is marked as recovering.
pub(crate) fn begin_reversible(directory: &Path) -> Result<(), Error> {
    if exists(&directory.join(SET_ASIDE))? { Ok(()) } else { create(&directory.join(MOVING)) }
}

pub(super) fn move_segments(directory: &Path) -> Result<(), Error> {
    let (aside, moving) = (directory.join(SET_ASIDE), directory.join(MOVING));
    if !exists(&moving)? {
        let target = if exists(&aside)? { aside.join(LATER) } else { aside };
        create(&target)?;
        return move_files(directory, &target, segment_names(directory)?);
    }
    move_log(directory, &moving)?;
    File::create(moving.join(REVERSIBLE)).map_err(Error::io("creation", &moving))?;
    sync(&moving)?;
    std::fs::rename(&moving, aside).map_err(Error::io("rename", &moving))?;
    sync(directory)
}

/// The file that must be passed to [`make_final`] before the new log stores an entry or a snapshot marker.
pub(super) fn reversible_file(directory: &Path) -> Result<Option<PathBuf>, Error> {
    let path = directory.join(SET_ASIDE).join(REVERSIBLE);
    Ok(exists(&path)?.then_some(path))
}

pub(super) fn make_final(reversible: &Path) -> Result<(), Error> {
    remove(reversible)?;
    match reversible.parent() {
        Some(aside) if exists(aside)? => sync(aside),
        _ => Ok(()),
    }
}

/// Deletes the new log if the move is reversible, so that [`move_back`] restores the old one.
pub(crate) fn reverse(directory: &Path) -> Result<(), Error> {
    if reversible_file(directory)?.is_none() {
        return Ok(());
    }
    log_files(directory)?.iter().try_for_each(|name| remove(&directory.join(name)))?;
    sync(directory)?;
    std::fs::rename(directory.join(SET_ASIDE), directory.join(MOVING)).map_err(Error::io("rename", directory))?;
    sync(directory)
}

/// Restores the old log of an unfinished reversible move, and then calls `unmark`. Can be repeated after a crash.
pub(crate) fn move_back<E: From<Error>>(directory: &Path, unmark: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
    let moving = directory.join(MOVING);
    if !exists(&moving)? {
        return Ok(());
    }
    tracing::info!("reading the WAL again that was set aside after an I/O error");
    move_log(&moving, directory)?;
    unmark()?;
    std::fs::remove_dir_all(&moving).map_err(Error::io("removal", &moving))?;
    Ok(sync(directory)?)
}

fn log_files(directory: &Path) -> Result<Vec<String>, Error> {
    let mut names = segment_names(directory)?;
    names.extend(exists(&directory.join(SYNCED_FILE))?.then(|| SYNCED_FILE.to_owned()));
    Ok(names)
}

fn move_log(from: &Path, to: &Path) -> Result<(), Error> {
    move_files(from, to, log_files(from)?)
}

fn move_files(from: &Path, to: &Path, names: Vec<String>) -> Result<(), Error> {
    for name in names {
        std::fs::rename(from.join(&name), to.join(&name)).map_err(Error::io("rename", &from.join(&name)))?;
    }
    sync(to).and_then(|()| sync(from))
}

/// This code runs during storage outages, so an I/O error must not count as a missing file.
fn exists(path: &Path) -> Result<bool, Error> {
    path.try_exists().map_err(Error::io("inspection", path))
}

fn remove(path: &Path) -> Result<(), Error> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::io("removal", path)),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::log::{ConfState, HardState, SnapshotMeta};
    use quorate_core::wal_format::{Group, SnapshotMarker};

    use super::super::{Options, Wal, restart};
    use super::*;

    const OPTIONS: Options = Options::new([7; 16]);
    const VOTED: HardState = HardState { term: 5, vote: 2, commit: 0 };

    fn log_with_a_vote() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        Wal::open(dir.path(), OPTIONS, 0).unwrap().0.append(Group::after((0, 0), Some(VOTED), &[], None)).unwrap();
        dir
    }

    fn is_restored(directory: &Path) -> bool {
        let mut is_unmarked = false;
        reverse(directory).unwrap();
        move_back(directory, || {
            is_unmarked = true;
            Ok::<(), Error>(())
        })
        .unwrap();
        assert_eq!(Wal::open(directory, OPTIONS, 0).unwrap().1.hard_state == VOTED, is_unmarked);
        is_unmarked
    }

    #[test]
    fn a_move_is_reversible_at_each_step_until_the_new_log_stores_data() {
        for steps in 0..4 {
            let dir = log_with_a_vote();
            begin_reversible(dir.path()).unwrap();
            match steps {
                0 => {}
                1 => move_log(dir.path(), &dir.path().join("corrupt.moving")).unwrap(),
                _ => restart(dir.path(), OPTIONS, (0, 1)).unwrap(),
            }
            if steps == 3 {
                let meta = SnapshotMeta { index: 3, term: 1, conf_state: ConfState::default() };
                let marker = SnapshotMarker { meta, directory: "2".into() };
                let (mut wal, _) = Wal::open(dir.path(), OPTIONS, 0).unwrap();
                wal.append(Group { number: 2, commit: 3, hard_state: None, entries: &[], marker: Some(&marker) })
                    .unwrap();
            }
            assert_eq!(is_restored(dir.path()), steps < 3, "after {steps} steps");
        }
    }

    #[test]
    fn a_directory_that_cannot_be_inspected_does_not_count_as_missing() {
        for name in [SET_ASIDE, MOVING] {
            let dir = log_with_a_vote();
            // A link to itself makes `stat` fail.
            std::os::unix::fs::symlink(name, dir.path().join(name)).unwrap();
            let result = reverse(dir.path()).and_then(|()| move_back(dir.path(), || Ok(())));
            assert!(matches!(result, Err(Error::Io { operation: "inspection", .. })), "{name}: {result:?}");
        }
    }

    #[test]
    fn a_second_corrupt_log_does_not_overwrite_the_first() {
        let dir = log_with_a_vote();
        for _ in 0..2 {
            restart(dir.path(), OPTIONS, (0, 1)).unwrap();
        }
        assert!(!is_restored(dir.path()));
        assert_eq!(Wal::open(&dir.path().join(SET_ASIDE), OPTIONS, 0).unwrap().1.hard_state, VOTED);
    }
}
