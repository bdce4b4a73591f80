//! Backup run times: a cron expression in a time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::maintenance::time_zone;
use super::schedule::{InvalidSchedule, Schedule};

/// A schedule with its time zone.
#[derive(Clone, Debug, PartialEq)]
pub struct Times {
    schedule: Schedule,
    zone: TimeZone,
}

/// Why a schedule or time zone is invalid. The API server cannot check time zones, or every mistake in a schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTimes {
    #[error("schedule: {0}")]
    Schedule(#[from] InvalidSchedule),
    #[error("timeZone is {name:?}: use an IANA time zone name such as Europe/Berlin")]
    Zone { name: String },
    #[error("schedule is {text:?}, which never matches: use a day that exists in that month")]
    Never { text: String },
}

impl Times {
    /// Parses a schedule and the name of a zone.
    pub fn parse(schedule: &str, zone: &str) -> Result<Self, InvalidTimes> {
        let times = Self {
            schedule: Schedule::parse(schedule)?,
            zone: time_zone(zone).ok_or_else(|| InvalidTimes::Zone { name: zone.to_owned() })?,
        };
        let never = || InvalidTimes::Never { text: schedule.to_owned() };
        times.next(Timestamp::UNIX_EPOCH).ok_or_else(never)?;
        Ok(times)
    }

    /// The first run after `after`.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        self.schedule.next(&self.zone, after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_run_follows_the_time_zone() {
        for (schedule, zone, after, expected) in [
            ("30 2 * * *", "Etc/UTC", "2026-01-01T02:29:59Z", "2026-01-01T02:30:00Z"),
            ("30 2 * * *", "Etc/UTC", "2026-01-01T02:30:00Z", "2026-01-02T02:30:00Z"),
            ("*/15 * * * *", "Asia/Kathmandu", "2026-01-01T00:01:00Z", "2026-01-01T00:15:00Z"),
            ("30 2 * * *", "Europe/Berlin", "2026-07-01T00:00:00Z", "2026-07-01T00:30:00Z"),
            ("@hourly", "Etc/UTC", "2026-01-01T02:30:00Z", "2026-01-01T03:00:00Z"),
            ("@daily", "Europe/Berlin", "2026-01-01T02:30:00Z", "2026-01-01T23:00:00Z"),
            ("@midnight", "Etc/UTC", "2026-01-01T02:30:00Z", "2026-01-02T00:00:00Z"),
            ("@weekly", "Etc/UTC", "2026-01-01T02:30:00Z", "2026-01-04T00:00:00Z"),
            ("@monthly", "Etc/UTC", "2026-01-01T02:30:00Z", "2026-02-01T00:00:00Z"),
            ("@yearly", "Etc/UTC", "2026-01-01T02:30:00Z", "2027-01-01T00:00:00Z"),
            ("@annually", "Etc/UTC", "2026-01-01T02:30:00Z", "2027-01-01T00:00:00Z"),
            ("0 0 ? * MON", "Etc/UTC", "2026-01-01T02:30:00Z", "2026-01-05T00:00:00Z"),
            // Half past two does not exist on the 29th, and a new day begins an hour earlier than the day before.
            ("30 2 * * *", "Europe/Berlin", "2026-03-28T02:00:00Z", "2026-03-30T00:30:00Z"),
            ("0 0 * * *", "Europe/Berlin", "2026-03-29T01:30:00Z", "2026-03-29T22:00:00Z"),
            ("0 0 * * *", "Europe/Berlin", "2026-10-25T01:30:00Z", "2026-10-25T23:00:00Z"),
            ("59 23 31 12 *", "Etc/UTC", "2026-12-31T23:59:00Z", "2027-12-31T23:59:00Z"),
            ("0 0 29 2 *", "Etc/UTC", "2096-02-29T00:00:00Z", "2104-02-29T00:00:00Z"),
        ] {
            let times = Times::parse(schedule, zone).unwrap();
            assert_eq!(times.next(after.parse().unwrap()), Some(expected.parse().unwrap()), "{schedule} in {zone}");
        }
    }

    #[test]
    fn invalid_or_impossible_schedule_is_rejected_with_the_reason() {
        for (schedule, zone, expected) in [
            ("0 0 30 2 *", "Etc/UTC", "never matches"),
            ("0 25 * * *", "Etc/UTC", "schedule: \"25\" is not a valid hour"),
            ("0 0 * * *", "Mars/Olympus", "timeZone is \"Mars/Olympus\""),
        ] {
            let error = Times::parse(schedule, zone).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
