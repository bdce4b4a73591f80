//! Remedies for a volume that blocks a member. Its contents are unknown, so no message may tell the user to delete what
//! could be the only copy.

use crate::desired::Desired;

/// How to give a member's pod empty volumes while keeping the data on the old ones.
pub(super) fn set_aside(desired: &Desired, ordinal: u32) -> String {
    let (pod, claims) = (desired.pod(ordinal), desired.claims(ordinal).join(" "));
    format!(
        "set persistentVolumeReclaimPolicy to Retain on the volumes of {claims} to keep their data, then run \
         `kubectl delete pvc {claims} --wait=false` and `kubectl delete pod {pod}` (with `--force` if its node is dead)"
    )
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use crate::crd::id::Id;
    use crate::observed::{Observed, ObservedMember, ObservedRecord};
    use crate::plan::{fixture, plan};

    /// The stall message while the first member serves no clients.
    fn stall_message(replicas: u32, change: impl FnOnce(&mut Observed)) -> String {
        let desired = fixture::desired(replicas);
        let mut observed = fixture::running(&desired, replicas);
        observed.pods.get_mut(&0).unwrap().serving = false;
        change(&mut observed);
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        step.stalled().unwrap_or_else(|| panic!("a person has to look, not {step:?}")).message.clone()
    }

    #[test]
    fn advice_retains_a_volume_before_deleting_a_pvc_that_may_hold_the_only_data() {
        let copied = |observed: &mut Observed| observed.volumes.get_mut(&0).unwrap().uid = "pvc-copy".to_owned();
        let foreign = |observed: &mut Observed| {
            let ObservedMember::Answered(state) = observed.members.get_mut(&0).unwrap() else { panic!("it answers") };
            state.cluster_id = Some(Id(0xc2));
        };
        let unknown = |observed: &mut Observed| {
            observed.record = ObservedRecord::Absent;
            observed.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
            observed.volumes.get_mut(&1).unwrap().marked = None;
        };
        let without_quorum = |observed: &mut Observed| {
            unknown(observed);
            observed.configuration = None;
        };
        let retained = |observed: &mut Observed| {
            let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
            record.owner_uid = "uid-0".to_owned();
        };
        let texts = [
            stall_message(1, copied),
            stall_message(3, foreign),
            stall_message(3, unknown),
            stall_message(3, without_quorum),
            stall_message(1, retained),
        ];
        for text in texts {
            let before = text.split("delete").next().unwrap_or_default();
            assert!(before == text || before.contains("Retain") || text.contains("whenDeleted: Retain"), "{text}");
        }
    }
}
