//! Finds the Kubernetes objects of a plan whose namespace, CRD or owners are gone. Kubernetes would delete them again, or not serve them.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use quorate_api::etcdserverpb::{RangeRequest, RangeResponse};
use tonic::Code;

use super::kubernetes::CRDS;
use super::{Skip, Step};
use crate::Error;
use crate::client::failover::Failover;
use crate::history::{self, Keys};
use crate::value::{Traits, escape_line, is_being_deleted};

/// The groups that have their name in keys without being defined by a CRD.
const BUILT_IN_GROUPS: [&str; 2] = ["apiextensions.k8s.io", "apiregistration.k8s.io"];
const KEYS_PER_PAGE: i64 = 5_000;

/// The objects that exist once the plan is written. What the user may not read is assumed to exist.
struct Objects<'a> {
    cluster: &'a Failover,
    is_active: HashMap<Bytes, Option<bool>>,
    has_uid: HashMap<String, bool>,
    owner_names: HashSet<String>,
    /// For each prefix of an API server, the keys that end with one of `owner_names`. A reference does not name the owner's resource.
    candidates: HashMap<String, Option<Vec<Bytes>>>,
}

/// The last segment of a key, or the name in the description of an owner.
fn name_of(text: &[u8]) -> String {
    String::from_utf8_lossy(text.rsplit(|byte| b"/ ".contains(byte)).next().unwrap_or_default()).into_owned()
}

impl Objects<'_> {
    /// `None` if the user may not read it.
    async fn read(&self, request: &RangeRequest) -> Result<Option<RangeResponse>, Error> {
        match history::kv_range(self.cluster, request).await {
            Err(Error::Rpc(status)) if status.code() == Code::PermissionDenied => Ok(None),
            found => found.map(Some),
        }
    }

    /// Whether an object exists and is not terminating.
    async fn is_active(&mut self, key: String) -> Result<Option<bool>, Error> {
        let key = Bytes::from(key);
        if let Some(known) = self.is_active.get(&key) {
            return Ok(*known);
        }
        let found = self.read(&RangeRequest { key: key.clone(), ..Default::default() }).await?;
        Ok(*self
            .is_active
            .entry(key)
            .or_insert(found.map(|found| found.kvs.iter().any(|kv| !is_being_deleted(&kv.value)))))
    }

    async fn list_candidates(&self, prefix: &str) -> Result<Option<Vec<Bytes>>, Error> {
        let Keys { key, range_end } = Keys::with_prefix(format!("{prefix}/").into());
        let (mut request, mut keys) =
            (RangeRequest { key, range_end, limit: KEYS_PER_PAGE, keys_only: true, ..Default::default() }, Vec::new());
        while let Some(page) = self.read(&request).await? {
            keys.extend(
                page.kvs
                    .iter()
                    .filter(|kv| self.owner_names.contains(&name_of(&kv.key)))
                    .map(|kv| Bytes::copy_from_slice(&kv.key)),
            );
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(Some(keys)) };
            request.key = [&last.key[..], &[0]].concat().into();
        }
        Ok(None)
    }

    async fn has_owner(&mut self, prefix: &str, (uid, description): &(String, String)) -> Result<bool, Error> {
        if let Some(known) = self.has_uid.get(uid) {
            return Ok(*known);
        }
        if !self.candidates.contains_key(prefix) {
            self.candidates.insert(prefix.to_owned(), self.list_candidates(prefix).await?);
        }
        let Some(mut keys) = self.candidates[prefix].clone() else { return Ok(true) };
        keys.retain(|key| name_of(key) == name_of(description.as_bytes()));
        let mut exists = false;
        for key in keys {
            let found = self.read(&RangeRequest { key, ..Default::default() }).await?.unwrap_or_default();
            // The UID of an encrypted object is unreadable.
            exists |= found
                .kvs
                .iter()
                .any(|kv| Traits::of(&kv.value).uid.is_none_or(|own| *own == **uid) && !is_being_deleted(&kv.value));
        }
        Ok(*self.has_uid.entry(uid.clone()).or_insert(exists))
    }

    /// Describes what an object lacks. The API server's prefix is the one that has the namespace `default`.
    async fn missing_for(&mut self, step: &Step) -> Result<Option<String>, Error> {
        let key = String::from_utf8_lossy(&step.key).into_owned();
        let splits: Vec<usize> = key.match_indices('/').map(|(at, _)| at).collect();
        for at in splits {
            let (prefix, segments) = (&key[..at], key[at + 1..].split('/').collect::<Vec<&str>>());
            if self.is_active(format!("{prefix}/namespaces/default")).await? != Some(true) {
                continue;
            }
            let (crd, path) = match segments[..] {
                [group, resource, ..] if group.contains('.') => (
                    (!BUILT_IN_GROUPS.contains(&group)).then(|| format!("{prefix}{CRDS}{resource}.{group}")),
                    &segments[1..],
                ),
                _ => (None, &segments[..]),
            };
            let namespace =
                if let [_, .., namespace, _] = path { Some(format!("{prefix}/namespaces/{namespace}")) } else { None };
            for key in namespace.into_iter().chain(crd) {
                if self.is_active(key.clone()).await? == Some(false) {
                    return Ok(Some(escape_line(&key)));
                }
            }
            for owner in &step.traits.owners {
                if self.has_owner(prefix, owner).await? {
                    return Ok(None);
                }
            }
            return Ok(step.traits.owners.first().map(|(_, description)| format!("its owner {description}")));
        }
        Ok(None)
    }
}

/// Skips these objects, and returns their UIDs.
pub(super) async fn skip_orphans(cluster: &Failover, steps: &mut [Step]) -> Result<Vec<Box<str>>, Error> {
    let planned = || steps.iter().filter(|step| step.is_object() && step.skip.is_none());
    let owners = || planned().flat_map(|step| &step.traits.owners);
    let encrypted: HashSet<String> =
        planned().filter(|step| step.traits.uid.is_none()).map(|step| name_of(&step.key)).collect();
    let assumed = owners()
        .filter(|(_, description)| encrypted.contains(&name_of(description.as_bytes())))
        .map(|(uid, _)| (uid.clone(), true));
    let mut objects = Objects {
        cluster,
        is_active: planned().map(|step| (step.key.clone(), Some(step.target.is_some()))).collect(),
        has_uid: assumed
            .chain(planned().filter_map(|step| Some((step.traits.uid.as_deref()?.to_owned(), step.target.is_some()))))
            .collect(),
        owner_names: owners().map(|(_, description)| name_of(description.as_bytes())).collect(),
        candidates: HashMap::new(),
    };
    let mut uids = Vec::new();
    for step in steps {
        if step.may_be_deleted_again()
            && let Some(missing) = objects.missing_for(step).await?
        {
            step.skip = Some(Skip::DependencyGone(missing));
            uids.extend(step.traits.uid.clone());
        }
    }
    Ok(uids)
}
