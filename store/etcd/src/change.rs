//! Translates membership changes between etcd's entries and Quorate's.

use bytes::Bytes;
use prost::Message as _;
use quorate_core::command::etcd::{command_id, encode_id, request_id};
use quorate_core::membership::{Change, Proposed};

use crate::formats::{ConfChange, MemberJson};

/// `None` if etcd would panic on the change. Each member applies its own `--max-learners`, as in etcd.
pub fn decode(data: &Bytes, learners_max: u32) -> Option<Proposed> {
    let ConfChange { id: _, kind, member_id: id, context } = ConfChange::decode(data.clone()).ok()?;
    let member = || serde_json::from_slice::<MemberJson>(&context).ok().map(|json| MemberJson { id, ..json });
    let change = match kind {
        ConfChange::ADD if member()?.is_promote => Change::Promote(id),
        ConfChange::ADD => Change::AddVoter(member()?.into()),
        ConfChange::ADD_LEARNER => Change::AddLearner(member()?.into()),
        ConfChange::REMOVE => Change::Remove(id),
        ConfChange::UPDATE => Change::UpdatePeerUrls { id, peer_urls: member()?.peer_urls.unwrap_or_default() },
        _ => return None,
    };
    Some(Proposed { id: command_id(data), change, expected_index: None, learners_max })
}

/// `None` for a joint or guarded change, which etcd lacks.
pub fn encode(proposed: &Proposed) -> Option<Bytes> {
    let of = |id| MemberJson { id, ..MemberJson::default() };
    let (kind, member) = match &proposed.change {
        _ if proposed.expected_index.is_some() => return None,
        Change::AddVoter(member) => (ConfChange::ADD, MemberJson { is_learner: false, ..member.into() }),
        Change::AddLearner(member) => (ConfChange::ADD_LEARNER, MemberJson { is_learner: true, ..member.into() }),
        Change::Promote(id) => (ConfChange::ADD, MemberJson { is_promote: true, ..of(*id) }),
        Change::Remove(id) => (ConfChange::REMOVE, of(*id)),
        Change::UpdatePeerUrls { id, peer_urls } => {
            (ConfChange::UPDATE, MemberJson { peer_urls: Some(peer_urls.clone()), ..of(*id) })
        }
        Change::Joint(_) | Change::Leave => return None,
    };
    let context = serde_json::to_vec(&member).ok()?.into();
    let change = ConfChange { id: request_id(proposed.id), kind, member_id: member.id, context };
    Some([change.encode_to_vec(), encode_id(proposed.id)].concat().into())
}

/// Whether etcd is certain to parse the peer URLs of a change. Every etcd member panics on one that it cannot parse.
pub fn has_safe_urls(change: &Change) -> bool {
    match change {
        Change::AddVoter(member) | Change::AddLearner(member) => member.peer_urls.iter().all(|url| is_safe_url(url)),
        Change::UpdatePeerUrls { peer_urls, .. } => peer_urls.iter().all(|url| is_safe_url(url)),
        _ => true,
    }
}

fn is_safe_url(url: &str) -> bool {
    let is_name = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let is_ipv6 = |host: &str| {
        let address =
            host.strip_prefix('[').and_then(|host| host.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok());
        address.is_some_and(|address| address.to_ipv4_mapped().is_none())
    };
    let is_host_port = |address: &str| {
        address.rsplit_once(':').is_some_and(|(host, port)| {
            (is_name(host) || is_ipv6(host)) && !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())
        })
    };
    match url.split_once("://") {
        Some(("http" | "https", address)) => is_host_port(address),
        Some(("unix" | "unixs", path)) => is_host_port(path) || path.split('/').all(is_name),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::command::CommandId;
    use quorate_core::membership::Member;

    use super::*;

    #[test]
    fn every_change_that_etcd_has_is_unchanged_by_its_encoding() {
        let member = Member { id: 5, peer_urls: vec!["http://a:1".to_owned()], ..Member::default() };
        let id = CommandId { member: 1, boot: 2, counter: 3 };
        let proposed = |change| Proposed { id, change, expected_index: None, learners_max: 2 };
        for change in [
            Change::AddVoter(member.clone()),
            Change::AddLearner(Member { learner: true, ..member.clone() }),
            Change::Promote(5),
            Change::Remove(5),
            Change::UpdatePeerUrls { id: 5, peer_urls: member.peer_urls },
        ] {
            assert_eq!(decode(&encode(&proposed(change.clone())).unwrap(), 2), Some(proposed(change)));
        }
        assert_eq!(encode(&proposed(Change::Leave)), None);
        assert_eq!(encode(&Proposed { expected_index: Some(1), ..proposed(Change::Remove(5)) }), None);
    }

    #[test]
    fn only_plain_urls_are_safe() {
        for url in ["http://a-0.b_c.svc:2380", "https://[fd00::1]:1", "unix://localhost:1", "unixs:///run/etcd.sock"] {
            assert!(is_safe_url(url), "{url}");
        }
        for address in ["[::1%lo]:1", "[127.0.0.1]:1", "[::ffff:1.2.3.4]:1", "a:+1", "a b:1", "a%zz:1", "/s%zz", "a:b"]
        {
            assert!(
                !is_safe_url(&format!("http://{address}")) && !is_safe_url(&format!("unix://{address}")),
                "{address}"
            );
        }
    }
}
