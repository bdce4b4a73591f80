//! What `create` and `list` report must be true, whatever was lost before, and whatever a copy of the cluster does.

use std::collections::BTreeSet;

use quorate_backup::changes::takeover::{Claim, ensure_owner};

use super::*;

/// The model's clusters end no timeline in place.
async fn descends(_: quorate_api::admin::Position) -> Result<bool, Error> {
    Ok(false)
}

impl World {
    /// Does what the error tells an administrator to do.
    pub(super) async fn take_over(&self) {
        let begin = self.cluster.begin(self.clock_ms);
        match ensure_owner(&self.destination, None, &begin, Claim::default(), descends).await {
            Err(Error::TimelineTaken { owner, .. }) => {
                assert!(
                    self.current.is_some_and(|(current, _)| current != self.cluster.timeline()),
                    "the owner is rejected"
                );
                ensure_owner(
                    &self.destination,
                    None,
                    &begin,
                    Claim { replaces: Some(&owner), ..Claim::default() },
                    descends,
                )
                .await
                .unwrap();
            }
            result => drop(result.unwrap()),
        }
    }

    /// The cluster and its copy both write, and the cluster stores its write. The copy must then be unable to back up.
    pub(super) async fn run_test_copy(&mut self, counts: &mut Counts) {
        let mut copy = self.test_copy.take().filter(|copy| copy.disk == self.cluster.disk).unwrap_or_else(|| {
            let mut copy = self.cluster.clone();
            copy.force_new_cluster(self.clock_ms);
            copy
        });
        self.clock_ms = self.clock_ms.max(copy.last().time_ms) + 1;
        for cluster in [&mut copy, &mut self.cluster] {
            let put = quorate_api::etcdserverpb::PutRequest { key: "both".into(), ..Default::default() };
            cluster.commit(self.clock_ms, self.random.random(), vec![quorate_core::command::Request::Put(put)]);
        }
        if self.resume(counts).await.is_none() {
            return;
        }
        self.ship().await;
        if self.has_lost_objects || self.newest().is_none_or(|newest| newest.correct != [self.cluster.last().clone()]) {
            self.create().await;
        }
        let claimed =
            ensure_owner(&self.destination, None, &copy.begin(self.clock_ms), Claim::default(), descends).await;
        assert!(matches!(claimed, Err(Error::TimelineTaken { .. })), "{claimed:?}");
        counts.copies_rejected += 1;
        self.test_copy = Some(copy);
    }

    pub(super) async fn check_created(&self, name: &str) {
        let request = Request { target: Target::Name(name.to_owned()), timeline: None, allow_incomplete: false };
        assert_eq!(Database::restore(self.restore(&request).await.unwrap(), 0).state(), self.cluster.last().state);
    }

    pub(super) async fn restorable_timelines(&self) -> BTreeSet<TimelineId> {
        let catalog = Catalog::inspect(&self.destination, None).await.unwrap();
        catalog
            .timelines
            .iter()
            .filter(|stored| !stored.windows().is_empty())
            .map(|stored| stored.timeline.id)
            .collect()
    }

    /// Both ends of each listed window are restorable.
    pub(super) async fn check_listing(&self, counts: &mut Counts) {
        let Ok(catalog) = Catalog::inspect(&self.destination, None).await else { return };
        for stored in &catalog.timelines {
            for (first, last) in
                stored.windows().iter().map(|window| window.revisions).filter(|(first, last)| first <= last)
            {
                for revision in [first, last] {
                    let request = Request {
                        target: Target::Revision(revision),
                        timeline: Some(stored.timeline.id),
                        allow_incomplete: false,
                    };
                    let restored = async {
                        let plan = catalog.plan(&request)?.ok_or(Error::Unfinished)?;
                        Replay::resolve(catalog.archive(plan.stored), plan, &request)
                            .await?
                            .blocks()
                            .try_collect()
                            .await
                    };
                    let blocks = restored.await.unwrap_or_else(|error: Error| panic!("{request:?} is listed: {error}"));
                    assert_eq!(Database::restore(blocks, 0).state().revision, revision);
                }
                counts.windows_restored += 1;
            }
        }
    }
}
