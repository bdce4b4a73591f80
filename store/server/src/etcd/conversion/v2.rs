//! etcd's v2 store, which exists only in Raft snapshots and in the log. Up to etcd 3.5 it is the authority on the members, and it may hold
//! users' keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use quorate_core::log::MemberId;
use quorate_core::membership::{Member, Membership};
use quorate_etcd::formats::{ConfChange, Entry, Envelope, MemberJson, V2Node, V2Request, V2Tree, member_id};
use quorate_v2::{Method, Node, Path as NodePath, Tree, Write};

use super::error::Error;

const MEMBERS: &str = "/0/members/";
const REMOVED: &str = "/0/removed_members/";
/// Users' keys are below this path.
const KEYS: &str = "/1";
/// The users and roles of the v2 API.
const AUTH: [&str; 2] = ["/2/users/", "/2/roles/"];
/// etcd treats an earlier expiration than the year 2000 as none.
const EXPIRATION_MIN_NS: i64 = 946_684_800_000_000_000;

/// The v2 store. Conditions and in-order keys depend on its index, so every change must count as it does in etcd.
#[derive(Debug, Default)]
pub struct V2Store(Tree);

fn expiration(nanos: i64) -> Option<i64> {
    Some(nanos).filter(|nanos| *nanos >= EXPIRATION_MIN_NS)
}

/// The JSON parser limits the depth.
fn flatten(node: V2Node, nodes: &mut Vec<Node>) {
    nodes.push(Node {
        path: NodePath::new(node.path),
        value: node.children.is_none().then(|| node.value.into()),
        created: node.created_index,
        modified: node.modified_index,
        expires_ns: i64::try_from(node.expire_time.as_nanosecond()).ok().and_then(expiration),
    });
    node.children.into_iter().flatten().for_each(|(_, child)| flatten(child, nodes));
}

impl From<V2Tree> for V2Store {
    fn from(saved: V2Tree) -> V2Store {
        let mut nodes = Vec::new();
        flatten(saved.root, &mut nodes);
        V2Store(Tree::new(nodes, saved.index))
    }
}

impl V2Store {
    /// The store after these entries.
    pub fn after(mut self, entries: &[Entry]) -> V2Store {
        for entry in entries {
            match entry.kind {
                Entry::NORMAL => request(&entry.data).into_iter().for_each(|request| self.apply(request)),
                _ => ConfChange::decode(entry.data.clone()).into_iter().for_each(|change| self.change_members(&change)),
            }
        }
        self
    }

    fn apply(&mut self, request: V2Request) {
        let V2Request {
            method, path, value, is_dir: dir, prev_value, prev_index, prev_exist, recursive, refresh, ..
        } = request;
        if method == "SYNC" {
            return self.0.expire(request.time);
        }
        let Some(method @ (Method::Put | Method::Post | Method::Delete)) = Method::parse(&method) else { return };
        let (path, prev_value) = (NodePath::new(path), Some(prev_value).filter(|value| !value.is_empty()));
        let is_root = path == NodePath::new(KEYS) && method != Method::Post;
        let is_of_stranger =
            member_of(&path.to_string(), "attributes").is_some_and(|id| self.value(id, "raftAttributes").is_none());
        let is_rejected = method == Method::Put
            && prev_exist == Some(true)
            && self.0.get(&path).is_some_and(Node::is_dir)
            && self.rejects_directory_updates();
        if !is_root && !is_of_stranger && !is_rejected {
            let expires_ns = expiration(request.expiration);
            // etcd's client has got the error.
            let _ = self.0.apply(&Write {
                method,
                path,
                value,
                dir,
                recursive,
                prev_value,
                prev_index,
                prev_exist,
                refresh,
                expires_ns,
            });
        }
    }

    /// Since 3.5, etcd fails `updatedir` with "Not a file".
    fn rejects_directory_updates(&self) -> bool {
        let version = self.0.get(&NodePath::new("/0/version")).and_then(|node| node.value.as_deref());
        version.is_some_and(|version| version.starts_with(b"3.5.") || version.starts_with(b"3.6."))
    }

    /// Writes what etcd writes for a change that it accepts.
    fn change_members(&mut self, change: &ConfChange) {
        let (id, membership) = (change.member_id, self.membership().unwrap_or_default());
        let context: MemberJson = serde_json::from_slice(&change.context).unwrap_or_default();
        let (known, urls) = (membership.get(id), context.peer_urls.unwrap_or_default());
        let is_taken =
            membership.members().any(|other| other.id != id && other.peer_urls.iter().any(|url| urls.contains(url)));
        // Up to 3.5, etcd allows one learner.
        let is_surplus = context.is_learner && membership.members().any(|other| other.learner);
        let set =
            |path: String, value: String| Write { value: value.into(), ..Write::new(Method::Put, NodePath::new(path)) };
        let raft = |urls: &[String], is_learner: bool| {
            vec![set(
                format!("{MEMBERS}{id:x}/raftAttributes"),
                serde_json::json!({ "peerURLs": urls, "isLearner": is_learner }).to_string(),
            )]
        };
        let writes = match (change.kind, known) {
            (ConfChange::REMOVE, Some(_)) => {
                let delete =
                    Write { recursive: true, ..Write::new(Method::Delete, NodePath::new(format!("{MEMBERS}{id:x}"))) };
                vec![delete, set(format!("{REMOVED}{id:x}"), String::new())]
            }
            (ConfChange::UPDATE, Some(member)) if !is_taken => raft(&urls, member.learner),
            (ConfChange::ADD, Some(member)) if context.is_promote && member.learner => raft(&member.peer_urls, false),
            (ConfChange::ADD | ConfChange::ADD_LEARNER, None)
                if !(context.is_promote || is_taken || is_surplus || membership.is_removed(id)) =>
            {
                raft(&urls, context.is_learner)
            }
            _ => Vec::new(),
        };
        writes.iter().for_each(|write| _ = self.0.apply(write));
    }

    /// Users' keys and directories, with the paths of the API. Each directory is followed by its contents.
    pub fn user_nodes(&self) -> impl Iterator<Item = Node> {
        let root = NodePath::new(KEYS);
        self.0
            .contents(&root)
            .filter_map(move |node| Some(Node { path: node.path.relative_to(&root)?, ..node.clone() }))
    }

    /// # Errors
    /// `V2Data` if the store has users' keys, or users or roles of the v2 API.
    pub fn reject_user_data(&self) -> Result<(), Error> {
        let auth = AUTH.iter().flat_map(|dir| self.0.contents(&NodePath::new(dir))).cloned();
        let mut keys = self.user_nodes().chain(auth).filter(|node| !node.is_dir());
        match keys.next() {
            Some(example) => Err(Error::V2Data { example: example.path.to_string(), count: 1 + keys.count() }),
            None => Ok(()),
        }
    }

    pub fn has_authentication(&self) -> bool {
        self.0.get(&NodePath::new("/2/enabled")).is_some_and(|node| node.value.as_deref() == Some(b"true"))
    }

    fn value(&self, member: MemberId, file: &str) -> Option<&[u8]> {
        self.0.get(&NodePath::new(format!("{MEMBERS}{member:x}/{file}")))?.value.as_deref()
    }

    /// The members; `None` if the store has none or they are malformed.
    pub fn membership(&self) -> Option<Membership> {
        let paths = |dir: &str| self.0.contents(&NodePath::new(dir)).map(|node| node.path.to_string());
        let mut members: Vec<Member> = Vec::new();
        for id in paths(MEMBERS).filter_map(|path| member_of(&path, "raftAttributes")) {
            let raft: MemberJson = serde_json::from_slice(self.value(id, "raftAttributes")?).ok()?;
            let MemberJson { name, client_urls, .. } =
                serde_json::from_slice(self.value(id, "attributes").unwrap_or(b"{}")).ok()?;
            members.push(MemberJson { id, name, client_urls, ..raft }.into());
        }
        let removed: BTreeSet<_> = paths(REMOVED).filter_map(|path| member_id(path.strip_prefix(REMOVED)?)).collect();
        (!members.is_empty()).then(|| Membership::imported(members, removed))
    }
}

/// The member whose `file` has this path.
fn member_of(path: &str, file: &str) -> Option<MemberId> {
    member_id(path.strip_prefix(MEMBERS)?.strip_suffix(file)?.strip_suffix('/')?)
}

/// The v2 request in the data of a normal entry, if it holds one.
fn request(data: &Bytes) -> Option<V2Request> {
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
        V2Tree { root: serde_json::from_str(json).unwrap(), index: 0 }.into()
    }

    fn apply(store: &mut V2Store, method: &str, path: &'static str) {
        let sent = V2Request { method: method.to_owned(), path: path.into(), recursive: true, ..Default::default() };
        store.apply(request(&sent.encode_to_vec().into()).unwrap());
    }

    #[test]
    fn an_update_of_a_directory_has_no_effect_since_etcd_3_5() {
        for (version, expires_ns) in [("3.4.0", Some(EXPIRATION_MIN_NS)), ("3.5.0", None)] {
            let put =
                |path: &'static str| V2Request { method: "PUT".to_owned(), path: path.into(), ..Default::default() };
            let mut store = V2Store::default();
            store.apply(V2Request { value: version.into(), ..put("/0/version") });
            store.apply(V2Request { is_dir: true, ..put("/1/dir") });
            store.apply(V2Request {
                is_dir: true,
                prev_exist: Some(true),
                expiration: EXPIRATION_MIN_NS,
                ..put("/1/dir")
            });
            assert_eq!(store.user_nodes().next().unwrap().expires_ns, expires_ns, "{version}");
        }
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
