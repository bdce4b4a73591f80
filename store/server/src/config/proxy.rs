//! The flags of the HTTP proxy.

use std::time::Duration;

use super::parse::Values;

/// The settings of the HTTP proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxy {
    /// Whether a process without member data runs as a proxy.
    pub is_requested: bool,
    pub is_read_only: bool,
    /// Whether `--initial-cluster` is set. Its default would name the proxy itself.
    pub has_initial_cluster: bool,
    pub failure_wait: Duration,
    pub refresh_interval: Duration,
    pub dial_timeout: Duration,
    /// The limit on the wait for a response's headers.
    pub response_timeout: Option<Duration>,
}

pub(super) fn proxy(values: &Values) -> Proxy {
    let millis = |name| Duration::from_millis(values.uint(name));
    let timeout = |name| Some(millis(name)).filter(|timeout| !timeout.is_zero());
    Proxy {
        is_requested: values.text("proxy") != "off",
        is_read_only: values.text("proxy") == "readonly",
        has_initial_cluster: values.is_given("initial-cluster"),
        failure_wait: millis("proxy-failure-wait"),
        refresh_interval: millis("proxy-refresh-interval"),
        dial_timeout: timeout("proxy-dial-timeout").unwrap_or(Duration::MAX),
        response_timeout: timeout("proxy-read-timeout"),
    }
}
