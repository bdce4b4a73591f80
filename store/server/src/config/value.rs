//! Parses flag values as Go's `flag` package does.

use std::time::Duration;

use quorate_api::go::{self, IntError, parse_bool};

use super::LogLevel;
use super::url::{self, Url};

/// The type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Int,
    /// Inclusive upper limit.
    Uint(u64),
    /// `300ms`, `1h30m`. Negative durations are not accepted.
    Duration,
    Text,
    /// Comma-separated strings.
    List,
    Urls,
    /// One of these.
    Choice(&'static [&'static str]),
    /// A log level.
    Level,
    /// `Gate=true,Gate2=false`, with names from this list.
    Gates(&'static [Gate]),
}

/// One of etcd's feature gates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate {
    pub name: &'static str,
    pub default: bool,
    pub effect: Effect,
}

/// The effect of changing a gate in Quorate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Works,
    /// No effect, for this reason.
    Nothing(&'static str),
    /// Not used by any gate; treated as `Nothing`.
    Refused(&'static str),
}

#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Bool(bool),
    Int(i64),
    Uint(u64),
    Duration(Duration),
    Text(String),
    List(Vec<String>),
    Urls(Vec<Url>),
    /// Gates in the order given.
    Gates(Vec<(String, bool)>),
}

/// Why a value is invalid. The texts of the first two variants are Go's and etcd's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("parse error")]
    Parse,
    #[error("value out of range")]
    Range,
    #[error("invalid value, use one of {}", .0.join(", ").trim_start_matches(", "))]
    Choice(&'static [&'static str]),
    #[error("unrecognized feature gate: {0}")]
    UnknownGate(String),
    #[error("{0}")]
    Url(#[from] url::Error),
}

impl From<IntError> for Error {
    fn from(error: IntError) -> Error {
        match error {
            IntError::Syntax => Error::Parse,
            IntError::Range => Error::Range,
        }
    }
}

impl Kind {
    /// Reads a value of this kind.
    ///
    /// # Errors
    /// The value is invalid. The error does not name the flag.
    pub fn parse(self, text: &str) -> Result<Value, Error> {
        Ok(match self {
            Kind::Bool => Value::Bool(parse_bool(text).ok_or(Error::Parse)?),
            Kind::Int => Value::Int(go::parse_int(text, 0)?),
            Kind::Uint(max) => match go::parse_uint(text, 0)? {
                value if value <= max => Value::Uint(value),
                _ => return Err(Error::Range),
            },
            Kind::Duration => Value::Duration(parse_duration(text).ok_or(Error::Parse)?),
            Kind::Text => Value::Text(text.to_owned()),
            Kind::List => Value::List(split(text)),
            Kind::Urls => Value::Urls(url::parse_list(text)?),
            Kind::Choice(choices) => match choices.contains(&text) {
                true => Value::Text(text.to_owned()),
                false => return Err(Error::Choice(choices)),
            },
            Kind::Level if text.is_empty() => Value::Text(LEVEL_DEFAULT.to_owned()),
            Kind::Level => match text.parse::<LogLevel>() {
                Ok(_) => Value::Text(text.to_owned()),
                Err(_) => return Err(Error::Choice(LEVELS)),
            },
            Kind::Gates(known) => Value::Gates(parse_gates(text, known)?),
        })
    }

    /// The placeholder for the value in help texts; empty for booleans, which need no value.
    pub fn placeholder(self) -> &'static str {
        match self {
            Kind::Bool => "",
            Kind::Int | Kind::Uint(_) => "N",
            Kind::Duration => "DURATION",
            Kind::Text => "TEXT",
            Kind::List => "LIST",
            Kind::Urls => "URLS",
            Kind::Choice(_) | Kind::Level => "CHOICE",
            Kind::Gates(_) => "GATES",
        }
    }
}

fn split(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// The level that zap uses for an empty text.
const LEVEL_DEFAULT: &str = "info";
const LEVELS: &[&str] = &["debug", "info", "warn", "error", "panic", "fatal"];

fn parse_gates(text: &str, known: &[Gate]) -> Result<Vec<(String, bool)>, Error> {
    let mut gates = Vec::new();
    for part in split(text) {
        let (name, value) = part.split_once('=').ok_or(Error::Parse)?;
        if !known.iter().any(|known| known.name == name) {
            return Err(Error::UnknownGate(name.to_owned()));
        }
        gates.push((name.to_owned(), parse_bool(value).ok_or(Error::Parse)?));
    }
    Ok(gates)
}

/// Why a string is not a valid duration, with Go's messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("time: invalid duration {0:?}")]
    Invalid(String),
    #[error("time: missing unit in duration {0:?}")]
    MissingUnit(String),
    #[error("time: unknown unit {unit:?} in duration {text:?}")]
    UnknownUnit { unit: String, text: String },
}

/// See [`go_duration`].
pub fn parse_duration(text: &str) -> Option<Duration> {
    go_duration(text).ok()
}

/// Go's `time.ParseDuration` for non-negative durations: a sequence of decimal numbers with units, or a bare `0`.
///
/// # Errors
/// The duration is malformed or negative.
pub fn go_duration(text: &str) -> Result<Duration, DurationError> {
    go::parse_duration(text).map_err(|error| match error {
        go::DurationError::Invalid => DurationError::Invalid(text.to_owned()),
        go::DurationError::MissingUnit => DurationError::MissingUnit(text.to_owned()),
        go::DurationError::UnknownUnit(unit) => DurationError::UnknownUnit { unit: unit.into(), text: text.into() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_go_reads_them() {
        for (text, millis) in [
            ("0", Some(0)),
            ("300ms", Some(300)),
            ("1h2m3s", Some(3_723_000)),
            ("1.5s", Some(1500)),
            ("1000\u{b5}s1000\u{3bc}s", Some(2)),
            ("+0", Some(0)),
            ("5", None),
            ("", None),
            ("s", None),
            ("-1s", None),
            ("1d", None),
        ] {
            assert_eq!(parse_duration(text), millis.map(Duration::from_millis), "{text:?}");
        }
    }

    #[test]
    fn numbers_are_read_as_go_reads_them() {
        for (text, expected) in [
            ("0", Ok(0)),
            ("10", Ok(10)),
            ("0x40000000", Ok(1 << 30)),
            ("0X_ff", Ok(255)),
            ("1_000", Ok(1000)),
            ("010", Ok(8)),
            ("0b101", Ok(5)),
            ("08", Err(Error::Parse)),
            ("1__0", Err(Error::Parse)),
            ("_1", Err(Error::Parse)),
            ("0x", Err(Error::Parse)),
            ("+1", Err(Error::Parse)),
            ("1e3", Err(Error::Parse)),
            ("", Err(Error::Parse)),
            ("18446744073709551616", Err(Error::Range)),
        ] {
            assert_eq!(Kind::Uint(u64::MAX).parse(text), expected.map(Value::Uint), "{text:?}");
        }
        assert_eq!(Kind::Int.parse("-0x10"), Ok(Value::Int(-16)));
        assert_eq!(Kind::Int.parse("+1"), Ok(Value::Int(1)));
        assert_eq!(Kind::Int.parse("--1"), Err(Error::Parse));
        assert_eq!(Kind::Uint(5).parse("6"), Err(Error::Range));
    }

    #[test]
    fn an_unknown_gate_is_rejected_by_name() {
        let kind = Kind::Gates(&[Gate { name: "A", default: true, effect: Effect::Works }]);
        assert_eq!(kind.parse("A=false"), Ok(Value::Gates(vec![("A".to_owned(), false)])));
        assert_eq!(kind.parse("B=true"), Err(Error::UnknownGate("B".to_owned())));
        assert_eq!(kind.parse("A"), Err(Error::Parse));
    }
}
