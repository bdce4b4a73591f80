//! Translates entries of etcd's log into Quorate's, one for one. An entry without an effect on the state becomes an empty one.
//!
//! Invariant: applying a translated entry has the effect that the original had in etcd, because other members may have applied that one.

use bytes::Bytes;
use prost::Message;
use quorate_core::auth::Change as AuthChange;
use quorate_core::command::{self, BatchBuilder, Command, CommandId, Request};
use quorate_core::log::{Entry, EntryKind, Index};
use quorate_core::membership::Membership;
use quorate_core::{lease, replica};
use quorate_etcd::change;
use quorate_etcd::formats::{self, Envelope};

use super::error::Error;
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
        let proposed = change::decode(data, self.config.max_learners).ok_or("its membership change is malformed")?;
        let data = replica::change_entry_data(&proposed, &self.membership);
        // etcd, too, commits a change before it validates it.
        if self.membership.check(&proposed, 0).is_ok() {
            self.membership.apply(index, proposed.change);
        }
        Ok(data)
    }

    fn normal(&mut self, data: &Bytes) -> Result<Bytes, String> {
        let command = command::decode(data.clone()).map_err(text)?.pop().and_then(|command| self.adapt(command));
        let Some(command) = command else { return Ok(Bytes::new()) };
        if matches!(&command.request, Request::Auth(change) if command::etcd::names_substitute(change)) {
            return Err("it names a user or role that is not UTF-8".to_owned());
        }
        if let Request::MemberAttributes { member, name, client_urls } = &command.request {
            self.membership.set_attributes(*member, name.clone(), client_urls.clone());
        }
        let mut batch = BatchBuilder::default();
        batch.push(&command);
        Ok(batch.finish())
    }

    /// `None` for logins, lease checkpoints, v2 keys and etcd's versions.
    fn adapt(&self, mut command: Command) -> Option<Command> {
        match &mut command.request {
            Request::Etcd(_) | Request::Auth(AuthChange::Authenticate(_)) => return None,
            Request::LeaseGrant(grant) => {
                let election_ms = u64::try_from(self.config.election.as_millis()).unwrap_or(u64::MAX);
                grant.ttl = grant.ttl.max(lease::minimum_ttl_s(election_ms));
            }
            _ => {}
        }
        Some(Command { id: CommandId::default(), ..command })
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb as pb;
    use quorate_core::auth::Caller;
    use quorate_core::membership::Member;
    use quorate_etcd::formats::ConfChange;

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
            let data = ConfChange { id: 0, kind, member_id, context: context.into() }.encode_to_vec().into();
            translator.entry(&formats::Entry { kind: formats::Entry::CONF_CHANGE, term: 1, index, data }).unwrap();
        }
        let expected = Member { id: 2, peer_urls: vec!["http://b:2".to_owned()], ..Default::default() };
        assert_eq!(translator.membership.members().collect::<Vec<_>>(), [&expected]);
        assert!(translator.membership.is_removed(1));
    }
}
