//! Names and text forms for the `History` service, shared by the server's audit log and by clients.

use crate::admin::commit::Cause;
use crate::admin::key_change::Kind;
use crate::admin::{Commit, CommitFilter};

/// The metadata of a transaction that is part of an undo. Its value is the undo's id.
pub const UNDO_METADATA: &str = "quorate-undo";

/// The text form of an undo's id.
pub fn format_undo_id(id: u32) -> String {
    format!("{id:08x}")
}

/// Parses an undo's id, which is never 0.
pub fn parse_undo_id(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 16).ok().filter(|id| *id != 0)
}

impl Cause {
    /// Every cause.
    pub const ALL: [Cause; 6] =
        [Cause::Client, Cause::LeaseExpiry, Cause::LeaseRevoke, Cause::Undo, Cause::Replication, Cause::Unknown];

    /// The name in flags and output.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Unknown => "unknown",
            Cause::Client => "client",
            Cause::LeaseExpiry => "lease-expiry",
            Cause::LeaseRevoke => "lease-revoke",
            Cause::Undo => "undo",
            Cause::Replication => "replication",
        }
    }
}

impl Kind {
    /// The name in output.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Create => "create",
            Kind::Update => "update",
            Kind::Delete => "delete",
        }
    }
}

impl CommitFilter {
    /// Whether the filter selects every revision.
    pub fn is_empty(&self) -> bool {
        *self == CommitFilter::default()
    }

    pub fn matches(&self, commit: &Commit) -> bool {
        (self.author.is_empty() || [&commit.user, &commit.certificate, &commit.address].contains(&&self.author))
            && self.cause.is_none_or(|cause| cause == commit.cause)
            && (self.undo_id == 0 || self.undo_id == commit.undo_id)
    }
}
