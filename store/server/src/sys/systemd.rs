//! Readiness notifications for systemd units with `Type=notify`. Nothing is sent unless the NOTIFY_SOCKET variable is
//! set.

use std::time::Duration;

use sd_notify::NotifyState;

/// Reports that the member is ready to serve clients.
pub fn serves() {
    notify_systemd(NotifyState::Ready);
}

/// Reports that the process is shutting down.
pub fn stops() {
    notify_systemd(NotifyState::Stopping);
}

/// Asks systemd not to kill the process within this time.
pub(crate) fn extend_timeout(time: Duration) {
    notify_systemd(NotifyState::ExtendTimeoutUsec(u32::try_from(time.as_micros()).unwrap_or(u32::MAX)));
}

fn notify_systemd(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd of this member's state; systemd may conclude that the member failed to start");
    }
}
