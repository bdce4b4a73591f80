//! The reasons of conditions, statuses and events. Programs match on their names, so a variant is never renamed.
//! `operator/reasons.yaml` explains each one, and `docgen` checks that it is complete.
//!
//! Objects and released types hold a reason as a string, which may come from another release. A variant can therefore
//! be compared with a string.

/// Defines an enum whose variants are named exactly like their reasons.
macro_rules! reasons {
    ($(#[$doc:meta])* $name:ident { $($variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(clippy::enum_variant_names, reason = "the names are part of the API")]
        pub(crate) enum $name {
            $($variant,)*
        }

        impl $name {
            pub(super) const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name in the API.
            pub(crate) const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }

            /// The variant with this name, if any.
            #[allow(dead_code, reason = "only some reasons are read back")]
            pub(crate) fn parse(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|reason| reason.as_str() == name)
            }
        }

        impl From<$name> for &'static str {
            fn from(reason: $name) -> Self {
                reason.as_str()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl PartialEq<$name> for &str {
            fn eq(&self, reason: &$name) -> bool {
                *self == reason.as_str()
            }
        }

        impl PartialEq<$name> for String {
            fn eq(&self, reason: &$name) -> bool {
                self == reason.as_str()
            }
        }
    };
}

mod event;
mod status;
mod step;

use std::collections::BTreeSet;

use quorate_api::backup::FailureReason;

pub(crate) use event::EventReason;
pub use event::NewEvent;
pub(crate) use status::{BackupReason, ConditionReason, RequestReason, UserReason};
pub(crate) use step::{ActionReason, StallReason, WaitReason};

/// The names of all reasons, including those that `quoratectl` reports.
pub fn names() -> BTreeSet<&'static str> {
    fn of<T: Copy + Into<&'static str>>(all: &[T]) -> Vec<&'static str> {
        all.iter().map(|reason| (*reason).into()).collect()
    }
    let all = [
        of(ActionReason::ALL),
        of(WaitReason::ALL),
        of(StallReason::ALL),
        of(ConditionReason::ALL),
        of(RequestReason::ALL),
        of(BackupReason::ALL),
        of(UserReason::ALL),
        of(EventReason::ALL),
        of(&FailureReason::ALL),
    ];
    all.into_iter().flatten().collect()
}
