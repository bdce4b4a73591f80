//! A point in the history, as users write it: a revision, a time, or an age.

use jiff::{SignedDuration, Span, Timestamp, Zoned, civil};
use quorate_api::admin::{RevisionAtRequest, RevisionAtResponse};

use super::Error;
use crate::client::failover::Failover;

/// The current time on another machine is not yet the future.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Point {
    Revision(i64),
    Time(Timestamp),
}

impl Point {
    /// Parses a point; `None` for an empty text.
    pub fn parse(text: &str) -> Result<Option<Point>, Error> {
        let point = || Point::parse_at(text.trim(), &Zoned::now()).ok_or_else(|| Error::Point(text.to_owned()));
        (!text.is_empty()).then(point).transpose()
    }

    fn parse_at(text: &str, now: &Zoned) -> Option<Point> {
        if text.bytes().all(|byte| byte.is_ascii_digit()) {
            return text.parse().ok().filter(|revision| *revision > 0).map(Point::Revision);
        }
        let local = |time: civil::DateTime| now.time_zone().to_timestamp(time).ok();
        let time = if let Ok(time) = text.parse() {
            time
        } else if let Ok(time) = text.parse() {
            local(time)?
        } else if let Ok(time) = text.parse::<civil::Time>() {
            // A time of day with an offset would silently lose it.
            text.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte)).then_some(())?;
            local(now.date().to_datetime(time))?
        } else if text.starts_with('+') {
            return None;
        } else {
            now.checked_sub(text.parse::<Span>().ok()?.abs()).ok()?.timestamp()
        };
        Some(Point::Time(time))
    }

    /// The revision that was current at this point. A time in the future is an error, because no change can follow it.
    pub async fn revision(self, cluster: &Failover) -> Result<i64, crate::Error> {
        match (self, self.look_up(cluster).await?) {
            (Point::Time(time), (_, now)) if time.duration_since(now) > CLOCK_SKEW_MAX => {
                Err(Error::Future { time, now }.into())
            }
            (_, (revision, _)) => Ok(revision),
        }
    }

    /// The last revision of a period that ends at this point, which may be in the future.
    pub async fn last_revision(self, cluster: &Failover) -> Result<i64, crate::Error> {
        Ok(self.look_up(cluster).await?.0)
    }

    /// Like `last_revision`, with 0 for no point, which requests take as the newest revision.
    pub async fn revision_or_newest(point: Option<Point>, cluster: &Failover) -> Result<i64, crate::Error> {
        match point {
            Some(point) => point.last_revision(cluster).await,
            None => Ok(0),
        }
    }

    /// The revision, and the cluster's current time.
    async fn look_up(self, cluster: &Failover) -> Result<(i64, Timestamp), crate::Error> {
        let RevisionAtResponse { revision, now_ms } = match self {
            Point::Revision(revision) => RevisionAtResponse { revision, now_ms: 0 },
            Point::Time(time) => {
                super::revision_at(cluster, &RevisionAtRequest { time_ms: time.as_millisecond() }).await?
            }
        };
        // Earlier versions do not report their time.
        Ok((revision, Timestamp::from_millisecond(now_ms).ok().filter(|_| now_ms > 0).unwrap_or_else(Timestamp::now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_a_revision_a_time_or_an_age() {
        let now: Zoned = "2026-12-24T12:00:00+01:00[+01:00]".parse().unwrap();
        let time = |text: &str| Some(Point::Time(text.parse().unwrap()));
        for (text, expected) in [
            ("1234", Some(Point::Revision(1234))),
            ("2026-12-24T03:00:00.250Z", time("2026-12-24T03:00:00.250Z")),
            ("2026-12-24 03:00", time("2026-12-24T02:00:00Z")),
            ("11:30", time("2026-12-24T10:30:00Z")),
            ("23:55:10", time("2026-12-24T22:55:10Z")),
            ("90s", time("2026-12-24T10:58:30Z")),
            ("1h30m ago", time("2026-12-24T09:30:00Z")),
            ("2d", time("2026-12-22T11:00:00Z")),
            ("11:30+05:00", None),
            ("0", None),
            ("-5", None),
            ("+10m", None),
            ("99999999999999999999", None),
            ("yesterday", None),
        ] {
            assert_eq!(Point::parse_at(text, &now), expected, "{text}");
        }
    }
}
