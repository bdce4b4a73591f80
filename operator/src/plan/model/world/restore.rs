//! In-place restores in the model, and the members' wait for their users.

use super::{ClaimObject, Content, Job, Violation, Volume, World, violation};
use crate::crd::id::{Id, bootstrap_cluster_id, bootstrap_member_id};
use crate::observed::{Configuration, ConfiguredMember, JobState, ObservedJob};
use crate::plan::awaiting_users;

impl World {
    pub fn is_switching(&self) -> bool {
        self.record.as_ref().and_then(|(record, _)| record.restore.as_ref()).is_some_and(|restore| restore.runs_alone())
    }

    pub(super) fn start_job(&mut self, ordinal: u32, request_uid: &str) {
        if self.job.is_none() {
            let (uid, timers, limits) = (self.uid(), (None, self.desired.timers), (None, self.desired.limits));
            self.volumes.entry(ordinal).or_insert(Volume {
                claim: ClaimObject::new(uid),
                disk: uid,
                content: Content::Empty,
                timers,
                limits,
            });
            self.job = Some(Job { request_uid: request_uid.to_owned(), ordinal, succeeded: None });
        }
    }

    /// A running Job succeeds or fails.
    pub(super) fn job_steps(&self) -> Vec<World> {
        let Some(job) = self.job.as_ref().filter(|job| job.succeeded.is_none()) else { return Vec::new() };
        let end = |succeeded: bool| {
            let mut world = World { job: Some(Job { succeeded: Some(succeeded), ..job.clone() }), ..self.clone() };
            if let Some(volume) =
                world.volumes.get_mut(&job.ordinal).filter(|volume| succeeded && volume.content == Content::Empty)
            {
                volume.content =
                    Content::Restored(bootstrap_member_id(&self.desired.peer_url(job.ordinal), &job.request_uid));
            }
            world
        };
        vec![end(true), end(false)]
    }

    pub(super) fn observe_job(&self) -> Option<ObservedJob> {
        let job = self.job.as_ref()?;
        let state = match job.succeeded {
            None => JobState::Running { trouble: String::new() },
            Some(true) => JobState::Complete { said: None },
            Some(false) => JobState::Failed { said: None, why: "failed".to_owned() },
        };
        Some(ObservedJob {
            uid: "job".to_owned(),
            owner_uid: self.desired.uid.clone(),
            deleting: false,
            made_of: job.request_uid.clone(),
            state,
        })
    }

    /// The restored member starts its cluster, which replaces the old one.
    pub(super) fn adopt_restored(&mut self, ordinal: u32, cluster_id: Id) -> Result<(), Violation> {
        let Some(volume) = self.volumes.get_mut(&ordinal).filter(|_| self.pods.contains_key(&ordinal)) else {
            return Ok(());
        };
        let Content::Restored(id) = volume.content else { return Ok(()) };
        if self.pods.len() > 1
            || self.set.is_some_and(|set| set.first != ordinal)
            || bootstrap_cluster_id(id) != cluster_id
        {
            return violation("the restored cluster starts while the old one may run");
        }
        volume.content = Content::Member(id, self.owner);
        let member = ConfiguredMember {
            id,
            name: self.desired.pod(ordinal),
            learner: false,
            disk_id: volume.disk_id(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
        };
        if let Some(old) = self.raft.replace(Configuration { cluster_id, index: 1, members: vec![member] }) {
            self.former.extend(old.members.iter().map(|member| (member.id, old.cluster_id)));
        }
        self.has_stale_users = self.desired.auth.is_some();
        Ok(())
    }

    /// The old data is kept until the restored cluster has served.
    pub(super) fn check_old_volume(&self, ordinal: u32) -> Result<(), Violation> {
        let is_old = matches!(self.volumes.get(&ordinal), Some(Volume { content: Content::Member(id, _), .. }) if self.former.contains_key(id));
        if is_old && self.is_switching() && self.has_stale_users {
            violation("an old volume is deleted before the restored member has served")
        } else {
            Ok(())
        }
    }

    /// A user is deleted during hibernation, or the users are reconciled. `controller/users/model` explores that reconcile.
    pub(super) fn users_step(&self) -> Option<World> {
        self.desired.auth.as_ref()?;
        if !self.has_stale_users && self.pods.is_empty() && self.set.is_some_and(|set| set.replicas == 0) {
            return Some(World { has_stale_users: true, ..self.clone() });
        }
        self.pods.values().find(|pod| pod.awaits_users && !self.desired.paused)?;
        let (mut world, awaiting) =
            (World { has_stale_users: false, ..self.clone() }, awaiting_users(&self.observe(None)));
        world.pods.iter_mut().for_each(|(ordinal, pod)| pod.awaits_users &= !awaiting.contains(ordinal));
        (!awaiting.is_empty()).then_some(world)
    }

    /// Whether any member accepts clients.
    pub fn serves(&self) -> bool {
        self.pods.iter().any(|(ordinal, pod)| !pod.awaits_users && self.running(*ordinal).is_some())
    }
}
