//! The rule by which the operator and the members limit the permissions of managed users.

use crate::admin::ManagedPermission;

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
