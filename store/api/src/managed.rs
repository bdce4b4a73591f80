//! Predicates on Admin messages that the operator and the server must evaluate alike.

use crate::admin::{ManagedPermission, StandbyState};

impl StandbyState {
    /// Whether the cluster was restored and started with a source, and has neither rejoined nor been promoted since.
    pub fn is_restored(&self) -> bool {
        self.diverged
            && self.source_cluster_id == 0
            && self.group.as_ref().is_some_and(|group| group.epochs.is_empty() && !group.rejoining)
    }
}

impl ManagedPermission {
    /// Whether reading and writing are each allowed by one of these keys or prefixes, as far as this permission grants them.
    pub fn is_covered_by(&self, allowed: &[ManagedPermission]) -> bool {
        let contains = |outer: &&ManagedPermission| match outer.range_end.is_empty() {
            true => self.range_end.is_empty() && self.key == outer.key,
            false => self.key.starts_with(&outer.key) && self.range_end[..] != [0] && self.range_end <= outer.range_end,
        };
        let covering = || allowed.iter().filter(contains);
        (!self.read || covering().any(|outer| outer.read)) && (!self.write || covering().any(|outer| outer.write))
    }
}
