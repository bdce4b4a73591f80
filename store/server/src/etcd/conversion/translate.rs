//! Translates entries of etcd's log into Quorate's, one for one. An entry without an effect on the state becomes an empty one.
//!
//! Invariant: applying a translated entry has the effect that the original had in etcd, because other members may have applied that one.

use base64::Engine;
use bytes::Bytes;
use prost::Message;
use quorate_api::etcdserverpb as pb;
use quorate_core::auth::{Caller, Change as AuthChange};
use quorate_core::command::{BatchBuilder, Command, CommandId, Request};
use quorate_core::log::{Entry, EntryKind, Index};
use quorate_core::membership::{Change, Membership, Proposed};
use quorate_core::{lease, replica};
use quorate_etcd::formats::{self, ConfChange, Envelope, MemberJson};

use super::error::Error;
use super::v2;
use crate::config::Config;

/// Whether the entry may change the members or the v2 store. etcd's database does not reliably reflect such entries.
pub fn is_beyond_database(entry: &formats::Entry) -> bool {
    entry.kind != formats::Entry::NORMAL || Envelope::decode(entry.data.clone()) != Ok(Envelope::default())
}

/// Translates consecutive entries, and follows the configuration through them.
pub struct Translator<'c> {
    /// The settings that etcd uses when it applies an entry.
    config: &'c Config,
    /// The configuration after the last translated entry.
    pub membership: Membership,
}

impl Translator<'_> {
    pub fn new(config: &Config, membership: Membership) -> Translator<'_> {
        Translator { config, membership }
    }

    /// # Errors
    /// The entry is not one that etcd writes.
    pub fn entry(&mut self, entry: &formats::Entry) -> Result<Entry, Error> {
        let formats::Entry { index, term, .. } = *entry;
        let translated = match entry.kind {
            formats::Entry::NORMAL => self.normal(&entry.data).map(|data| (EntryKind::Normal, data)),
            formats::Entry::CONF_CHANGE => self.change(index, &entry.data).map(|data| (EntryKind::Membership, data)),
            kind => Err(format!("its type {kind} is unknown")),
        };
        let (kind, data) = translated.map_err(|reason| Error::entry(index, reason))?;
        Ok(Entry { index, term, kind, data })
    }

    /// # Errors
    /// An entry is not one that etcd writes.
    pub fn entries(&mut self, entries: &[formats::Entry]) -> Result<Vec<Entry>, Error> {
        entries.iter().map(|entry| self.entry(entry)).collect()
    }

    fn change(&mut self, index: Index, data: &Bytes) -> Result<Bytes, String> {
        let ConfChange { kind, member_id: id, context } = ConfChange::decode(data.clone()).map_err(text)?;
        let member =
            || serde_json::from_slice::<MemberJson>(&context).map(|json| MemberJson { id, ..json }).map_err(text);
        let change = match kind {
            ConfChange::ADD if member()?.is_promote => Change::Promote(id),
            ConfChange::ADD => Change::AddVoter(member()?.into()),
            ConfChange::ADD_LEARNER => Change::AddLearner(member()?.into()),
            ConfChange::REMOVE => Change::Remove(id),
            ConfChange::UPDATE => Change::UpdatePeerUrls { id, peer_urls: member()?.peer_urls.unwrap_or_default() },
            kind => return Err(format!("its membership change has the unknown type {kind}")),
        };
        let learners_max = self.config.max_learners;
        let proposed = Proposed { id: CommandId::default(), change, expected_index: None, learners_max };
        let data = replica::change_entry_data(&proposed, &self.membership);
        // etcd, too, commits a change before it validates it.
        if self.membership.check(&proposed, 0).is_ok() {
            self.membership.apply(index, proposed.change);
        }
        Ok(data)
    }

    fn normal(&mut self, data: &Bytes) -> Result<Bytes, String> {
        let (caller, request) = match v2::request(data) {
            Some(request) => (Caller::MEMBER, v2_attributes(&request)?),
            None => {
                let mut internal = pb::InternalRaftRequest::decode(data.clone()).map_err(text)?;
                let pb::RequestHeader { username, auth_revision, .. } = internal.header.take().unwrap_or_default();
                let request = self.request(internal)?;
                (caller(username, auth_revision, request.as_ref()), request)
            }
        };
        let Some(request) = request else { return Ok(Bytes::new()) };
        if let Request::MemberAttributes { member, name, client_urls } = &request {
            self.membership.set_attributes(*member, name.clone(), client_urls.clone());
        }
        let mut batch = BatchBuilder::default();
        batch.push(&Command {
            id: CommandId::default(),
            user: caller.user,
            auth_revision: caller.auth_revision,
            origin: Default::default(),
            request,
        });
        Ok(batch.finish())
    }

    /// `None` for reads, logins, lease checkpoints and etcd's versions.
    fn request(&self, mut internal: pb::InternalRaftRequest) -> Result<Option<Request>, String> {
        if let Some(add) = &mut internal.auth_user_add {
            add.hashed_password = self.hash(std::mem::take(&mut add.password), &add.hashed_password)?;
        }
        if let Some(change) = &mut internal.auth_user_change_password {
            change.hashed_password = self.hash(std::mem::take(&mut change.password), &change.hashed_password)?;
        }
        if let Some(grant) = &mut internal.lease_grant {
            let election_ms = u64::try_from(self.config.election.as_millis()).unwrap_or(u64::MAX);
            grant.ttl = grant.ttl.max(lease::minimum_ttl_s(election_ms));
        }
        let attributes = internal.cluster_member_attr_set.map(|set| {
            let attributes = set.member_attributes.unwrap_or_default();
            Request::MemberAttributes {
                member: set.member_id,
                name: attributes.name,
                client_urls: attributes.client_urls,
            }
        });
        let auth = [
            internal.auth_enable.map(AuthChange::AuthEnable),
            internal.auth_disable.map(AuthChange::AuthDisable),
            internal.auth_user_add.map(AuthChange::AuthUserAdd),
            internal.auth_user_delete.map(AuthChange::AuthUserDelete),
            internal.auth_user_change_password.map(AuthChange::AuthUserChangePassword),
            internal.auth_user_grant_role.map(AuthChange::AuthUserGrantRole),
            internal.auth_user_revoke_role.map(AuthChange::AuthUserRevokeRole),
            internal.auth_role_add.map(AuthChange::AuthRoleAdd),
            internal.auth_role_delete.map(AuthChange::AuthRoleDelete),
            internal.auth_role_grant_permission.map(AuthChange::AuthRoleGrantPermission),
            internal.auth_role_revoke_permission.map(AuthChange::AuthRoleRevokePermission),
        ];
        let requests = [
            internal.put.map(Request::Put),
            internal.delete_range.map(Request::DeleteRange),
            internal.txn.map(Request::Txn),
            internal.compaction.map(Request::Compact),
            internal.lease_grant.map(Request::LeaseGrant),
            internal.lease_revoke.map(|revoke| Request::LeaseRevoke { id: revoke.id, expiry: None }),
            internal.alarm.map(Request::Alarm),
            attributes,
            auth.into_iter().flatten().next().map(Request::Auth),
        ];
        Ok(requests.into_iter().flatten().next())
    }

    /// The bcrypt hash of a password. etcd 3.4 replicates the password itself, and later versions its hash in base64.
    fn hash(&self, password: String, hashed: &str) -> Result<String, String> {
        if password.is_empty() || !hashed.is_empty() {
            return String::from_utf8(base64::engine::general_purpose::STANDARD.decode(hashed).map_err(text)?)
                .map_err(text);
        }
        // The salt differs between members, as it did in etcd. The first leader replicates its own users.
        let parts = bcrypt::hash_with_result(password, self.config.access.bcrypt_cost).map_err(text)?;
        Ok(parts.format_for_version(bcrypt::Version::TwoA))
    }
}

/// The caller with which the request passes the permission checks that it passed in etcd.
fn caller(user: String, auth_revision: u64, request: Option<&Request>) -> Caller {
    match request {
        // etcd checks these before it proposes them, if at all.
        Some(Request::Compact(_) | Request::LeaseGrant(_) | Request::Alarm(_)) => Caller::MEMBER,
        // etcd checks only the keys of the lease. An outdated revision gives no access to keys, but is not anonymous.
        Some(Request::LeaseRevoke { .. }) => Caller { user, auth_revision: auth_revision.max(1) },
        _ => Caller { user, auth_revision },
    }
}

/// Up to etcd 3.5, a member publishes its name and client URLs through the v2 store.
fn v2_attributes(request: &formats::V2Request) -> Result<Option<Request>, String> {
    let member = v2::member_of(&String::from_utf8_lossy(&request.path), "attributes");
    let Some(member) = member.filter(|_| request.method == "PUT") else { return Ok(None) };
    let MemberJson { name, client_urls, .. } = serde_json::from_slice(&request.value).map_err(text)?;
    Ok(Some(Request::MemberAttributes { member, name, client_urls: client_urls.unwrap_or_default() }))
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use quorate_core::command;
    use quorate_core::membership::Member;

    use super::*;
    use crate::config;

    fn config() -> Config {
        let config::Request::Serve(config) = config::read(["--bcrypt-cost=4".to_owned()], []).unwrap() else {
            panic!()
        };
        *config
    }

    fn commands(internal: pb::InternalRaftRequest) -> Vec<Command> {
        let entry = formats::Entry { data: internal.encode_to_vec().into(), ..Default::default() };
        command::decode(Translator::new(&config(), Membership::default()).entry(&entry).unwrap().data).unwrap()
    }

    #[test]
    fn a_password_of_any_version_becomes_a_hash() {
        let stored = |password: &str, hashed: &str| {
            let (password, hashed_password) = (password.to_owned(), hashed.to_owned());
            let add = Some(pb::AuthUserAddRequest { password, hashed_password, ..Default::default() });
            match commands(pb::InternalRaftRequest { auth_user_add: add, ..Default::default() }).remove(0).request {
                Request::Auth(AuthChange::AuthUserAdd(add)) if add.password.is_empty() => add.hashed_password,
                other => panic!("{other:?}"),
            }
        };
        assert!(bcrypt::verify("secret", &stored("secret", "")).unwrap());
        assert_eq!([stored("", "JDJhJA=="), stored("", "")], ["$2a$", ""]);
    }

    #[test]
    fn a_write_keeps_its_caller_and_a_login_becomes_an_empty_entry() {
        let header = Some(pb::RequestHeader { id: 1, username: "alice".to_owned(), auth_revision: 5 });
        let by_alice = pb::InternalRaftRequest { header, ..Default::default() };
        let put = commands(pb::InternalRaftRequest { put: Some(Default::default()), ..by_alice.clone() });
        assert_eq!(put[0].caller(), Caller { user: "alice".to_owned(), auth_revision: 5 });
        let grant = commands(pb::InternalRaftRequest { lease_grant: Some(Default::default()), ..by_alice.clone() });
        assert_eq!(grant[0].request, Request::LeaseGrant(pb::LeaseGrantRequest { ttl: 2, id: 0 }));
        assert_eq!(commands(pb::InternalRaftRequest { authenticate: Some(Default::default()), ..by_alice }), []);
    }

    #[test]
    fn the_configuration_follows_the_changes_that_etcd_accepts() {
        let config = config();
        let first = Member { id: 1, peer_urls: vec!["http://a:1".to_owned()], ..Default::default() };
        let mut translator = Translator::new(&config, Membership::imported([first], [].into()));
        let changes = [
            (ConfChange::ADD_LEARNER, 2, r#"{"id":2,"peerURLs":["http://b:1"],"isLearner":true}"#),
            (ConfChange::ADD_LEARNER, 3, r#"{"id":3,"peerURLs":["http://c:1"],"isLearner":true}"#),
            (ConfChange::UPDATE, 2, r#"{"id":2,"peerURLs":["http://b:2"]}"#),
            (ConfChange::ADD, 4, r#"{"id":4,"peerURLs":["http://b:2"]}"#),
            (ConfChange::ADD, 2, r#"{"id":2,"peerURLs":null,"isPromote":true}"#),
            (ConfChange::REMOVE, 1, ""),
        ];
        for (index, (kind, member_id, context)) in (5..).zip(changes) {
            let data = ConfChange { kind, member_id, context: context.into() }.encode_to_vec().into();
            translator.entry(&formats::Entry { kind: formats::Entry::CONF_CHANGE, term: 1, index, data }).unwrap();
        }
        let expected = Member { id: 2, peer_urls: vec!["http://b:2".to_owned()], ..Default::default() };
        assert_eq!(translator.membership.members().collect::<Vec<_>>(), [&expected]);
        assert!(translator.membership.is_removed(1));
    }
}
