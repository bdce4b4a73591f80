//! Derives the members from Raft's configuration. etcd's member lists only supply their names and URLs, because bugs of etcd add members
//! to the lists that Raft does not count, and list learners as voters.

use std::collections::BTreeMap;

use prost::Message;
use quorate_core::log::MemberId;
use quorate_core::membership::{Member, Membership};
use quorate_etcd::formats::{ConfChange, ConfState, Entry, MemberJson};

use super::error::Error;

/// The members after `entries`, which follow the snapshot with the configuration `base`. `listed` is the list that etcd uses after these
/// entries, and `other` is its second list.
///
/// # Errors
/// An entry is malformed, or the result is not a valid configuration.
pub(super) fn after(
    base: &ConfState,
    entries: &[Entry],
    listed: &Membership,
    other: &Membership,
) -> Result<Membership, Error> {
    let find = |id: MemberId| listed.get(id).or_else(|| other.get(id)).filter(|_| !listed.is_removed(id));
    let voters = base.voters.iter().map(|id| (*id, false));
    let mut is_learner: BTreeMap<MemberId, bool> = voters.chain(base.learners.iter().map(|id| (*id, true))).collect();
    for entry in entries.iter().filter(|entry| entry.kind == Entry::CONF_CHANGE) {
        let ConfChange { id: _, kind, member_id: id, context } =
            ConfChange::decode(entry.data.clone()).map_err(|error| Error::entry(entry.index, error))?;
        let is_promotion = serde_json::from_slice::<MemberJson>(&context).is_ok_and(|json| json.is_promote);
        // etcd also commits the changes that it then rejects. Only the list shows which it has accepted.
        match (kind, find(id)) {
            (ConfChange::REMOVE, _) => _ = is_learner.remove(&id),
            (ConfChange::ADD, Some(member)) if is_promotion => _ = is_learner.insert(id, member.learner),
            (ConfChange::ADD | ConfChange::ADD_LEARNER, Some(_)) => {
                is_learner.entry(id).or_insert(kind == ConfChange::ADD_LEARNER);
            }
            _ => {}
        }
    }
    if is_learner.values().all(|is_learner| *is_learner) {
        return Err(Error::Configuration("it has no voter".to_owned()));
    }
    let member = |(id, learner): (MemberId, bool)| match find(id) {
        Some(member) => Ok(Member { learner, ..member.clone() }),
        None => Err(Error::Configuration(format!("etcd's member list lacks its member {id:x}"))),
    };
    let members: Vec<Member> = is_learner.into_iter().map(member).collect::<Result<_, _>>()?;
    Ok(Membership::imported(members, listed.removed().collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(voters: &[MemberId], learners: &[MemberId]) -> Membership {
        let member = |id: &MemberId| Member { id: *id, learner: learners.contains(id), ..Default::default() };
        Membership::imported(voters.iter().chain(learners).map(member), [].into())
    }

    fn change(kind: i32, member_id: MemberId, context: &'static str) -> Entry {
        let data = ConfChange { id: 0, kind, member_id, context: context.into() }.encode_to_vec().into();
        Entry { kind: Entry::CONF_CHANGE, data, ..Default::default() }
    }

    #[test]
    fn the_list_adds_no_member_and_promotes_no_learner() {
        let base = ConfState { voters: vec![1], learners: vec![2] };
        let found = after(&base, &[change(ConfChange::UPDATE, 2, "{}")], &list(&[1, 2, 8, 9], &[]), &list(&[], &[]));
        assert_eq!(found.unwrap(), list(&[1], &[2]));
    }

    #[test]
    fn only_the_changes_that_etcd_has_accepted_count() {
        let entries = [
            change(ConfChange::ADD_LEARNER, 2, "{}"),
            change(ConfChange::ADD_LEARNER, 3, "{}"),
            change(ConfChange::ADD, 2, r#"{"isPromote":true}"#),
            change(ConfChange::ADD, 4, "{}"),
            change(ConfChange::ADD_LEARNER, 5, "{}"),
            change(ConfChange::REMOVE, 1, ""),
        ];
        let found =
            after(&ConfState { voters: vec![1], learners: vec![] }, &entries, &list(&[2], &[5]), &list(&[1, 4], &[]));
        assert_eq!(found.unwrap(), list(&[2, 4], &[5]));
    }

    #[test]
    fn a_configuration_without_a_voter_or_with_an_unlisted_member_is_rejected() {
        for (voters, reason) in [(vec![], "no voter"), (vec![1, 10], "lacks its member a")] {
            let found = after(&ConfState { voters, learners: vec![] }, &[], &list(&[1], &[]), &list(&[], &[]));
            assert!(found.unwrap_err().to_string().contains(reason));
        }
    }
}
