//! Kubernetes events, and their reasons.

/// An event to be recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEvent {
    pub warning: bool,
    pub reason: &'static str,
    /// A short key for what the event is about.
    pub subject: String,
    pub note: String,
}
