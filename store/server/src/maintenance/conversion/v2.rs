//! etcd's v2 store, which exists only in Raft snapshots and in the log. Up to etcd 3.5 it is the authority on the members, and it may hold
//! users' keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use quorate_core::log::MemberId;
use quorate_core::membership::{Member, Membership};

use super::error::Error;
use super::formats::{Envelope, MemberJson, Position, RaftSnapshot, SnapFile, V2Node, V2Request, V2Tree, member_id};

const MEMBERS: &str = "/0/members/";
const REMOVED: &str = "/0/removed_members/";
/// Users' keys are below this path.
const KEYS: &str = "/1";
/// The users and roles of the v2 API.
const AUTH: [&str; 2] = ["/2/users/", "/2/roles/"];

/// The keys of the v2 store, without directories. Expiry and conditions are ignored, so it may have keys that etcd would not.
#[derive(Debug, Default)]
pub struct V2Store {
    values: BTreeMap<String, String>,
}

impl V2Store {
    /// Reads the snapshot at this position from etcd's `snap` directory; `None` if it has no such file.
    ///
    /// # Errors
    /// The file is unreadable or corrupt.
    pub fn read(snap: &Path, at: Position) -> Result<Option<V2Store>, Error> {
        let path = snap.join(format!("{:016x}-{:016x}.snap", at.term, at.index));
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => Bytes::from(read.map_err(Error::reading(&path))?),
        };
        let file = SnapFile::decode(bytes).ok().filter(|file| crc32c::crc32c(&file.data) == file.crc);
        let file = file.ok_or_else(|| Error::corrupt(&path, "it fails its checksum"))?;
        let snapshot = RaftSnapshot::decode(file.data).map_err(|error| Error::corrupt(&path, error))?;
        let mut store = V2Store::default();
        if !snapshot.data.is_empty() {
            let tree: V2Tree = serde_json::from_slice(&snapshot.data).map_err(|error| Error::corrupt(&path, error))?;
            store.add(tree.root);
        }
        Ok(Some(store))
    }

    /// The JSON parser limits the depth.
    fn add(&mut self, node: V2Node) {
        match node.children {
            Some(children) => children.into_values().for_each(|child| self.add(child)),
            None => _ = self.values.insert(node.path, node.value),
        }
    }

    /// Records the keys that a request creates or deletes.
    pub fn apply(&mut self, request: &V2Request) {
        let path = String::from_utf8_lossy(&request.path);
        match request.method.as_str() {
            "PUT" if !request.is_dir => _ = self.values.insert(path.into_owned(), String::new()),
            // etcd chooses the name of the new key.
            "POST" if !request.is_dir => _ = self.values.insert(format!("{path}/"), String::new()),
            "DELETE" => {
                self.values.remove(&*path);
                // `0` is the character after `/`.
                self.values.extract_if(format!("{path}/")..format!("{path}0"), |_, _| true).for_each(drop);
            }
            _ => {}
        }
    }

    /// # Errors
    /// `V2Data` if the store has users' keys, or users or roles of the v2 API.
    pub fn reject_user_data(&self) -> Result<(), Error> {
        let mut keys = self.values.keys().filter_map(|path| match AUTH.iter().any(|auth| path.starts_with(auth)) {
            true => Some(path.as_str()),
            false => path.strip_prefix(KEYS),
        });
        match keys.next() {
            Some(example) => Err(Error::V2Data { example: example.to_owned(), count: 1 + keys.count() }),
            None => Ok(()),
        }
    }

    /// The members; `None` if the store has none or they are malformed.
    pub fn membership(&self) -> Option<Membership> {
        let mut members: Vec<Member> = Vec::new();
        for (path, value) in &self.values {
            let Some(id) = member_of(path, "raftAttributes") else { continue };
            let raft: MemberJson = serde_json::from_str(value).ok()?;
            let published = self.values.get(&format!("{MEMBERS}{id:x}/attributes"));
            let MemberJson { name, client_urls, .. } =
                serde_json::from_str(published.map_or("{}", |json| json)).ok()?;
            members.push(MemberJson { id, name, client_urls, ..raft }.into());
        }
        let removed: BTreeSet<_> =
            self.values.keys().filter_map(|path| member_id(path.strip_prefix(REMOVED)?)).collect();
        (!members.is_empty()).then(|| Membership::imported(members, removed))
    }
}

/// The member whose `file` has this path.
pub fn member_of(path: &str, file: &str) -> Option<MemberId> {
    member_id(path.strip_prefix(MEMBERS)?.strip_suffix(file)?.strip_suffix('/')?)
}

/// The v2 request in the data of a normal entry, if it holds one.
pub fn request(data: &Bytes) -> Option<V2Request> {
    let inner = Envelope::decode(data.clone()).ok()?.v2;
    if inner.is_empty() {
        return None;
    }
    let is_method = inner.iter().all(u8::is_ascii_uppercase);
    V2Request::decode(if is_method { data.clone() } else { inner }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(json: &str) -> V2Store {
        let mut store = V2Store::default();
        store.add(serde_json::from_str(json).unwrap());
        store
    }

    fn apply(store: &mut V2Store, method: &str, path: &'static str) {
        let sent = V2Request { method: method.to_owned(), path: path.into(), ..Default::default() };
        store.apply(&request(&sent.encode_to_vec().into()).unwrap());
    }

    #[test]
    fn keys_in_a_snapshot_or_in_the_log_prevent_a_conversion_until_they_are_deleted() {
        let mut store = store(
            r#"{"Path":"/","Value":"","Children":{
                "1":{"Path":"/1","Value":"","Children":{
                    "empty":{"Path":"/1/empty","Value":"","Children":{}},
                    "a":{"Path":"/1/a","Value":"v","Children":null}}},
                "2":{"Path":"/2","Value":"","Children":{"enabled":{"Path":"/2/enabled","Value":"false","Children":null}}}}}"#,
        );
        apply(&mut store, "PUT", "/0/version");
        apply(&mut store, "POST", "/1/queue");
        apply(&mut store, "PUT", "/1/queue2");
        assert!(store.reject_user_data().unwrap_err().to_string().contains(r#"(3, such as "/a")"#));
        apply(&mut store, "DELETE", "/1/a");
        apply(&mut store, "DELETE", "/1/queue");
        assert!(store.reject_user_data().unwrap_err().to_string().contains(r#"(1, such as "/queue2")"#));
        apply(&mut store, "DELETE", "/1/queue2");
        store.reject_user_data().unwrap();
    }
}
