//! Reads and writes the small files of a data directory, and restores them if they are corrupt or missing.
//!
//! `member.json` has a checksum and a copy. The checksum is a field of `identity`, because earlier versions accept unknown fields only
//! there. They drop it when they rewrite the file, and do not update the copy, so the copy is used only if `repair.json` allows it.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_core::integrity::RepairPolicy;
use quorate_core::log::MemberId;
use quorate_core::membership::Membership;
use serde::{Deserialize, Serialize};

use super::lock::{Lock, LockedDir};
use super::{
    DATABASES, Directory, Error, FIRST_DATABASE, FORMAT, FORMAT_FILE, FORMAT_WORD, LOCK_FILE, MEMBER_FILE, Member,
    POINTER_FILE, create, is_database_name, lock_ignoring_poison, member, names, read_if_exists,
};
use crate::sys::pinned_dir::UserPath;

const MEMBER_COPY_FILE: &str = "member.json.copy";
/// The last known `RepairPolicy`, peer URLs and disk IDs, for a start without the database or with `--force-new-cluster`.
const POLICY_FILE: &str = "repair.json";
const IDENTITY_LINE: &str = "\n  \"identity\": {\n";
const CHECKSUM_KEY: &str = "    \"checksum\": ";

/// The fields common to all formats of the member-local file.
#[derive(Deserialize)]
struct Head {
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Pointer {
    directory: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredPolicy {
    metadata: bool,
    database: bool,
    log: bool,
    #[serde(default)]
    peer_urls: BTreeMap<MemberId, Vec<String>>,
    #[serde(default)]
    disk_ids: BTreeMap<MemberId, String>,
}

/// The validated version of the layout; `None` if none is written yet.
pub(super) fn read_format(path: &Path) -> Result<Option<u32>, Error> {
    let file = path.join(FORMAT_FILE);
    let Some(bytes) = read_if_exists(&file)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let version = text.trim_end().strip_prefix(FORMAT_WORD).and_then(|rest| rest.trim_start().parse().ok());
    match version {
        Some(FORMAT) => Ok(version),
        Some(found) => Err(Error::Future { path: path.to_owned(), found, known: FORMAT }),
        None => Err(Error::Malformed { path: file, reason: format!("it contains {text:?}") }),
    }
}

pub(super) fn write_format(dir: &LockedDir) -> Result<(), Error> {
    dir.replace(FORMAT_FILE, format!("{FORMAT_WORD} {FORMAT}\n").as_bytes())
}

pub(super) fn read_pointer(member_dir: &Path) -> Result<String, Error> {
    let path = member_dir.join(POINTER_FILE);
    let malformed = |reason| Error::Malformed { path: path.clone(), reason };
    let bytes = read_if_exists(&path)?.ok_or_else(|| malformed("it is missing".to_owned()))?;
    let pointer: Pointer = serde_json::from_slice(&bytes).map_err(|error| malformed(error.to_string()))?;
    if !is_database_name(&pointer.directory) {
        return Err(malformed(format!("directory {:?}", pointer.directory)));
    }
    Ok(pointer.directory)
}

pub(super) fn write_pointer(dir: &LockedDir, name: &str) -> Result<(), Error> {
    assert!(is_database_name(name), "database directories are named by 16 hexadecimal digits");
    let pointer = Pointer { directory: name.to_owned() };
    let bytes = serde_json::to_vec_pretty(&pointer).expect("a struct of one string serialises");
    dir.replace(POINTER_FILE, &bytes)
}

pub(super) fn read_member(path: &Path) -> Result<Option<Member>, Error> {
    read_member_file(&path.join(MEMBER_FILE))
}

fn read_member_file(file: &Path) -> Result<Option<Member>, Error> {
    let Some(bytes) = read_if_exists(file)? else { return Ok(None) };
    let malformed = |reason| Error::Malformed { path: file.to_owned(), reason };
    // A later format may have any fields.
    let Head { format } = serde_json::from_slice(&bytes).map_err(|error| malformed(error.to_string()))?;
    if !(1..=member::FORMAT).contains(&format) {
        return Err(Error::Future { path: file.to_owned(), found: format, known: member::FORMAT });
    }
    let member: Member = serde_json::from_slice(&bytes).map_err(|error| malformed(error.to_string()))?;
    let text = String::from_utf8_lossy(&bytes);
    let content: String = text.split_inclusive('\n').filter(|line| !line.starts_with(CHECKSUM_KEY)).collect();
    if content != text && with_checksum(&content) != text {
        return Err(malformed("its checksum does not match".to_owned()));
    }
    Ok(Some(member))
}

/// Changes nothing in a file without an identity.
fn with_checksum(content: &str) -> String {
    let crc = crc32c::crc32c(content.as_bytes());
    content.replacen(IDENTITY_LINE, &format!("{IDENTITY_LINE}{CHECKSUM_KEY}\"{crc:08x}\",\n"), 1)
}

pub(super) fn write_member(dir: &LockedDir, member: &Member) -> Result<(), Error> {
    let text =
        with_checksum(&(serde_json::to_string_pretty(member).expect("a member file has string keys only") + "\n"));
    // First, so that the copy is never older than what has taken effect.
    if dir.path.join(POLICY_FILE).exists() {
        dir.replace(MEMBER_COPY_FILE, text.as_bytes())?;
    }
    dir.replace(MEMBER_FILE, text.as_bytes())
}

/// A policy that cannot be read allows nothing.
pub(super) fn read_policy(path: &Path) -> StoredPolicy {
    std::fs::read(path.join(POLICY_FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

fn write_policy(dir: &LockedDir, policy: &StoredPolicy) -> Result<(), Error> {
    let bytes = serde_json::to_vec_pretty(policy).expect("integer keys serialise as strings");
    dir.replace(POLICY_FILE, &bytes)
}

/// Whether a file is missing, corrupt or unreadable. A file of a later version is not.
fn is_lost<T>(read: &Result<Option<T>, Error>) -> bool {
    matches!(read, Ok(None) | Err(Error::Malformed { .. } | Error::Disk { .. }))
}

fn log_restored(path: &Path, name: &str) {
    tracing::error!(file = %path.join(name).user_path(), "restored a corrupt or missing file; check the disk");
}

/// Restores lost files before the directory is opened.
pub(super) fn restore(path: &Path) -> Result<(), Error> {
    if !read_policy(path).metadata {
        return Ok(());
    }
    let format = read_format(path);
    let lacks_format = is_lost(&format);
    if !lacks_format {
        // Not even the lock file changes in a directory of a later version.
        format?;
    }
    let dir = &LockedDir { path: path.to_owned(), lock: Lock::take(&path.join(LOCK_FILE))? };
    let Ok(Some(copy)) = read_member_file(&path.join(MEMBER_COPY_FILE)) else { return Ok(()) };
    if lacks_format {
        write_format(dir)?;
        log_restored(path, FORMAT_FILE);
    }
    if is_lost(&read_member(path)) {
        write_member(dir, &copy)?;
        log_restored(path, MEMBER_FILE);
    }
    // The oldest database is the one in use or, after a crash, its predecessor. The WAL shows whether that one is still sufficient.
    let databases: Vec<String> =
        names(&path.join(DATABASES))?.into_iter().filter(|name| is_database_name(name)).collect();
    if is_lost(&read_pointer(path).map(|name| (databases.is_empty() || databases.contains(&name)).then_some(name))) {
        write_pointer(dir, databases.iter().min().map_or(FIRST_DATABASE, String::as_str))?;
        log_restored(path, POINTER_FILE);
    }
    create(&path.join(DATABASES))
}

impl Directory {
    pub(crate) fn repair_policy(&self) -> RepairPolicy {
        let StoredPolicy { metadata, database, log, .. } = *self.shared.policy.get();
        RepairPolicy { metadata, database, log }
    }

    /// Adds what this member knew about its peers before it lost its database.
    pub(crate) fn recall_peers(&self, seeded: &mut Membership) {
        let stored = self.shared.policy.get();
        seeded.recall(&stored.peer_urls, &stored.disk_ids);
    }

    /// The peer URLs of the configuration that this member had last applied while it ran.
    pub(crate) fn stored_peer_urls(&self) -> Vec<String> {
        self.shared.policy.get().peer_urls.values().flatten().cloned().collect()
    }

    /// Does no I/O if the policy is unchanged.
    pub(crate) fn set_repair_policy(
        &self,
        RepairPolicy { metadata, database, log }: RepairPolicy,
        membership: &Membership,
    ) -> Result<(), Error> {
        let disk_ids = if database { membership.disk_ids() } else { BTreeMap::new() };
        let policy = StoredPolicy { metadata, database, log, peer_urls: membership.peer_urls(), disk_ids };
        let current = self.shared.policy.lock();
        if *current != policy {
            if !current.metadata {
                // The copy must be current before it may be used.
                write_policy(&self.shared.pinned.member_dir, &current)?;
                write_member(&self.shared.pinned.member_dir, &self.shared.member.lock())?;
            }
            write_policy(&self.shared.pinned.member_dir, &policy)?;
            current.publish(policy);
        }
        Ok(())
    }

    /// Rewrites the files that differ from what this process knows, and returns their number.
    pub(crate) fn scrub_metadata(&self) -> Result<u64, Error> {
        let (path, policy) = (self.member_dir(), self.shared.policy.lock());
        let (dir, mut restored) = (&self.shared.pinned.member_dir, 0);
        let mut ensure = |name: &str, is_intact: bool, write: &dyn Fn() -> Result<(), Error>| {
            if policy.metadata && !is_intact {
                write()?;
                log_restored(path, name);
                restored += 1;
            }
            Ok::<(), Error>(())
        };
        ensure(POLICY_FILE, read_policy(path) == *policy, &|| write_policy(dir, &policy))?;
        ensure(FORMAT_FILE, matches!(read_format(path), Ok(Some(_))), &|| write_format(dir))?;
        if let Some(name) = &*lock_ignoring_poison(&self.shared.database) {
            ensure(POINTER_FILE, read_pointer(path).is_ok_and(|found| found == *name), &|| write_pointer(dir, name))?;
        }
        let member = self.shared.member.lock();
        for name in [MEMBER_FILE, MEMBER_COPY_FILE] {
            let is_intact = read_member_file(&path.join(name)).is_ok_and(|found| found.as_ref() == Some(&*member));
            ensure(name, is_intact, &|| write_member(dir, &member))?;
        }
        Ok(restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_3: &str = r#"{
  "format": 3, "disk_id": "07", "born_unix_seconds": 1, "boot": 2, "log_begun": true, "recovering_log": true,
  "identity": {
    "checksum": "86e47c08",
    "cluster_id": "0a", "member_id": "0b", "name": "m1"
  }
}
"#;

    #[test]
    fn no_flipped_bit_changes_what_is_read_from_a_member_file() {
        let dir = tempfile::tempdir().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(dir.path().join(MEMBER_FILE), bytes).unwrap();
            read_member(dir.path()).ok().flatten()
        };
        let intact = read(FORMAT_3.as_bytes()).unwrap();
        assert!(intact.recovering_log);
        for bit in 0..8 * FORMAT_3.len() {
            let mut bytes = FORMAT_3.as_bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&bytes).is_none_or(|member| member == intact), "bit {bit}");
        }
    }

    #[test]
    fn the_stored_policy_keeps_its_format() {
        let text = r#"{"metadata":true,"database":true,"log":false,"peer_urls":{"7":["http://a:2380"]},"disk_ids":{"7":"0f"}}"#;
        let policy: StoredPolicy = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&policy).unwrap(), text);
    }
}
