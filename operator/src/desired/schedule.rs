//! Cron expressions. croner parses and matches them. The search for the next run is implemented here, so that a time
//! skipped by daylight saving has no run, as with a CronJob.

use croner::parser::{CronParser, Seconds};
use croner::{CronPattern, Weekday};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// Why a text is not a valid schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSchedule {
    #[error(
        "{text:?} has {fields} fields: minute, hour, day of the month, month and day of the week are needed, as in 0 2 * * SUN, or a macro such as @daily"
    )]
    Fields { text: String, fields: usize },
    #[error(
        "{part:?} is not a valid {field}: {min} to {max} are allowed, as well as *, ranges (1-5), steps (*/10) and \
        lists"
    )]
    Part { part: String, field: &'static str, min: u32, max: u32 },
}

/// The minutes that a cron expression selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule(Box<CronPattern>);

/// Names and ranges of the fields, for error messages.
const FIELDS: [(&str, u32, u32); 5] =
    [("minute", 0, 59), ("hour", 0, 23), ("day of the month", 1, 31), ("month", 1, 12), ("day of the week", 0, 7)];
const MINUTE_SECONDS: i64 = 60;
/// February 29 occurs at least every eight years.
const DAYS_AHEAD_MAX: i64 = 10 * 366;
const LATE_HOUR: i8 = 22;

impl Schedule {
    /// Parses five fields, or a macro such as `@daily`.
    pub fn parse(text: &str) -> Result<Self, InvalidSchedule> {
        let fields: Vec<&str> = text.split_ascii_whitespace().collect();
        let count = || InvalidSchedule::Fields { text: text.to_owned(), fields: fields.len() };
        Self::of_fields(&fields).ok_or_else(|| invalid_part(&fields).unwrap_or_else(count))
    }

    fn of_fields(fields: &[&str]) -> Option<Self> {
        // As in Vixie cron, both day fields must match if one starts with a star, even with a step.
        let both_days = matches!(fields, [_, _, day, _, weekday] if day.starts_with('*') || weekday.starts_with('*'));
        let parser = CronParser::builder().seconds(Seconds::Disallowed).sloppy_ranges(true).dom_and_dow(both_days);
        Some(Self(Box::new(parser.build().parse(&fields.join(" ")).ok()?.pattern)))
    }

    /// Whether the schedule selects the minute of this time.
    pub fn is_at(&self, time: DateTime) -> bool {
        self.is_on(time) && self.is_in_hour(time) && self.0.minute_match(unsigned(time.minute())).unwrap_or(false)
    }

    fn is_in_hour(&self, time: DateTime) -> bool {
        self.0.hour_match(unsigned(time.hour())).unwrap_or(false)
    }

    /// Whether it selects the day of this time.
    fn is_on(&self, time: DateTime) -> bool {
        let weekday = Weekday::from_days_from_sunday(unsigned(time.weekday().to_sunday_zero_offset()));
        let (month, day) = (unsigned(time.month()), unsigned(time.day()));
        self.0.month_match(month).unwrap_or(false)
            && self.0.day_match(time.year().into(), month, day, weekday).unwrap_or(false)
    }

    /// The first selected minute after `after`, in this time zone. `None` if there is none within ten years.
    pub fn next(&self, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
        let mut minute = after.as_second().div_euclid(MINUTE_SECONDS) + 1;
        let last = minute + DAYS_AHEAD_MAX * 24 * 60;
        while minute < last {
            let at = Timestamp::from_second(minute * MINUTE_SECONDS).ok()?;
            let time = zone.to_datetime(at);
            if self.is_at(time) {
                return Some(at);
            }
            let (hour, past) = (i64::from(time.hour()), i64::from(time.minute()));
            minute += match time.hour() {
                // Skip most of the day, but not its last hours, because daylight saving may shift the clock in between.
                0..LATE_HOUR if !self.is_on(time) => (i64::from(LATE_HOUR) - hour) * 60 - past,
                _ if !self.is_on(time) || !self.is_in_hour(time) => 60 - past,
                _ => 1,
            };
        }
        None
    }
}

fn unsigned(value: i8) -> u32 {
    value.unsigned_abs().into()
}

/// Finds the invalid list item by parsing each one alone, because croner's errors do not name the field.
fn invalid_part(fields: &[&str]) -> Option<InvalidSchedule> {
    let fields: [&str; 5] = fields.try_into().ok()?;
    FIELDS.into_iter().enumerate().find_map(|(index, (field, min, max))| {
        let part = fields[index].split(',').find(|part| {
            let mut alone = ["*"; 5];
            alone[index] = part;
            Schedule::of_fields(&alone).is_none()
        })?;
        Some(InvalidSchedule::Part { part: part.to_owned(), field, min, max })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_are_those_that_cron_names() {
        // A Thursday.
        let time: DateTime = "2026-12-24T02:30:15".parse().unwrap();
        for (schedule, expected) in [
            ("* * * * *", true),
            ("30 2 * * *", true),
            ("31 2 * * *", false),
            ("*/15 0-5 * * *", true),
            ("*/20 * * * *", false),
            ("10/20 * * * *", true),
            ("0,30 2 24 12 *", true),
            ("30 2 * dec thu", true),
            ("30 2 * * MON-FRI", true),
            ("30 2 * * 0,6", false),
            ("30 2 1 * THU", true),
            ("30 2 24 * SUN", true),
            ("30 2 1 * SUN", false),
            ("30 2 * * 5-7", false),
            ("30 2 */2 * THU", false),
            ("30 2 */23 * THU", true),
            ("30 2 24 * */3", false),
            ("30 2 1,* * SUN", true),
            ("030 02 * JAN/11 sun-sat/2", true),
            ("30 2/90 * * *", true),
            ("30 */24 * * *", false),
            ("*/60 2 * * *", false),
        ] {
            assert_eq!(Schedule::parse(schedule).unwrap().is_at(time), expected, "{schedule}");
        }
        let sunday: DateTime = "2026-12-27T00:00:00".parse().unwrap();
        for schedule in ["0 0 * * 0", "0 0 * * 7", "0 0 * * 6-7", "0 0 * * sun"] {
            assert!(Schedule::parse(schedule).unwrap().is_at(sunday), "{schedule}");
        }
    }

    #[test]
    fn invalid_schedule_is_rejected_with_the_allowed_values() {
        for (schedule, expected) in [
            ("0 2 * *", "has 4 fields"),
            ("@reboot", "has 1 fields"),
            ("60 2 * * *", "\"60\" is not a valid minute: 0 to 59 are allowed"),
            ("0 24 * * *", "is not a valid hour"),
            ("0 2 0 * *", "is not a valid day of the month: 1 to 31"),
            ("0 2 * 13 *", "is not a valid month"),
            ("0 2 * * 8", "is not a valid day of the week"),
            ("0 2 * * FRI-MON", "\"FRI-MON\" is not a valid day of the week"),
            ("*/0 2 * * *", "\"*/0\" is not a valid minute"),
            ("1, 2 * * *", "\"\" is not a valid minute"),
        ] {
            let message = Schedule::parse(schedule).unwrap_err().to_string();
            assert!(message.contains(expected), "{schedule}: {message}");
        }
    }
}
