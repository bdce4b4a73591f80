//! The settings of retained history and of the audit log.

use std::path::PathBuf;
use std::time::Duration;

use super::parse::Values;
use super::{AuditLog, HistoryRetention, Rotation};

/// The size at which Kubernetes rotates its audit log, too.
const AUDIT_FILE_BYTES_MAX: u64 = 100 << 20;

pub(super) fn retention(values: &Values) -> Option<HistoryRetention> {
    let age: Duration = values.duration("history-retention");
    let bytes_max = Some(values.uint("history-retention-bytes")).filter(|bytes| *bytes > 0);
    (!age.is_zero()).then_some(HistoryRetention { age, bytes_max })
}

pub(super) fn audit_log(values: &Values) -> Option<AuditLog> {
    let path: PathBuf = values.path("audit-log")?;
    match path.to_str() {
        Some("stdout") => return Some(AuditLog::Stdout),
        Some("stderr") => return Some(AuditLog::Stderr),
        _ => {}
    }
    let backups_max = usize::try_from(values.uint("audit-log-max-backups")).ok().filter(|backups| *backups > 0);
    let rotation =
        Rotation { bytes_max: AUDIT_FILE_BYTES_MAX, days_max: None, backups_max, local_time: false, compress: false };
    Some(AuditLog::File { path, rotation })
}
