//! Applies `spec.auth.enabled`, `spec.logLevel` and the leader zones to running members.

use crate::crd::server::LogLevel;

use super::tune::running;
use super::{Action, Context, Step};

/// A standby replicates the authentication state of its source until it is promoted.
pub(super) fn auth(context: Context<'_>) -> Option<Step> {
    let enabled = context.desired.auth.as_ref()?.enabled;
    context.observed.configuration.as_ref()?;
    let (_, leader) = running(context).find(|(_, state)| state.leads() && state.standby.is_writable())?;
    (leader.auth_enabled != enabled)
        .then(|| Step::act(Action::SetAuth { enabled }, format!("spec.auth.enabled is {enabled}")))
}

pub(super) fn log_level(context: Context<'_>) -> Option<Step> {
    let level = context.desired.log_level.map_or("", LogLevel::as_str);
    running(context).find_map(|(ordinal, state)| {
        let (generation, _) = state.log_level.as_ref().filter(|(_, pushed)| pushed != level)?;
        let action = Action::SetLogLevel { ordinal, generation: generation + 1, level };
        Some(Step::act(action, "the member's log level differs from spec.logLevel"))
    })
}

pub(super) fn leader_preference(context: Context<'_>) -> Option<Step> {
    running(context).find_map(|(ordinal, state)| {
        let of_zone =
            context.observed.zones.get(&ordinal).and_then(|zone| context.desired.leader_preferences.get(zone));
        let preference = of_zone.copied().unwrap_or("normal");
        state.leader_preference.as_ref().filter(|current| *current != preference)?;
        let action = Action::SetLeaderPreference { ordinal, preference };
        Some(Step::act(action, format!("spec.raft makes the member's leader preference {preference}")))
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Observed, StandbyPhase};
    use crate::plan::{fixture, plan};

    fn action(desired: &Desired, observed: &Observed) -> Option<Action> {
        match plan(desired, observed, Timestamp::UNIX_EPOCH, 0).step {
            Step::Act { action, .. } => Some(action),
            _ => None,
        }
    }

    #[test]
    fn authentication_is_changed_only_if_the_spec_has_it_and_the_cluster_is_a_primary() {
        let mut desired = fixture::desired(1);
        let mut observed = fixture::running(&desired, 1);
        fixture::state_of(&mut observed, 0).auth_enabled = true;
        assert_eq!(action(&desired, &observed), None);
        desired.auth = Some(crate::crd::auth::AuthSpec { enabled: false, ..Default::default() });
        assert_eq!(action(&desired, &observed), Some(Action::SetAuth { enabled: false }));
        fixture::state_of(&mut observed, 0).standby.phase = StandbyPhase::Following;
        assert_eq!(action(&desired, &observed), None);
    }

    #[test]
    fn a_member_gets_the_leader_preference_of_its_zone_if_its_release_has_one() {
        let desired = Desired { leader_preferences: [("a".to_owned(), "preferred")].into(), ..fixture::desired(1) };
        for (zone, current, wanted) in [
            ("a", Some("normal"), Some("preferred")),
            ("a", Some("preferred"), None),
            ("b", Some("preferred"), Some("normal")),
            ("a", None, None),
        ] {
            let mut observed = Observed { zones: [(0, zone.to_owned())].into(), ..fixture::running(&desired, 1) };
            fixture::state_of(&mut observed, 0).leader_preference = current.map(str::to_owned);
            let expected = wanted.map(|preference| Action::SetLeaderPreference { ordinal: 0, preference });
            assert_eq!(action(&desired, &observed), expected);
        }
    }

    #[test]
    fn removing_the_log_level_removes_the_override() {
        let desired = fixture::desired(1);
        let mut observed = fixture::running(&desired, 1);
        fixture::state_of(&mut observed, 0).log_level = Some((3, "debug".to_owned()));
        assert_eq!(action(&desired, &observed), Some(Action::SetLogLevel { ordinal: 0, generation: 4, level: "" }));
    }
}
