//! Parses booleans, integers and durations as Go does, because etcd's flags, commands and v2 API accept Go's syntax. Each caller words its own errors.

use std::time::Duration;

/// Why a string is not a valid integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IntError {
    Syntax,
    Range,
}

/// Why a string is not a valid duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DurationError<'a> {
    /// It is malformed, negative or too long.
    Invalid,
    MissingUnit,
    UnknownUnit(&'a str),
}

/// `strconv.ParseBool`.
pub fn parse_bool(text: impl AsRef<[u8]>) -> Option<bool> {
    match text.as_ref() {
        b"1" | b"t" | b"T" | b"true" | b"TRUE" | b"True" => Some(true),
        b"0" | b"f" | b"F" | b"false" | b"FALSE" | b"False" => Some(false),
        _ => None,
    }
}

/// `strconv.ParseInt`: [`parse_uint`] with an optional sign.
pub fn parse_int(text: &str, base: u32) -> Result<i64, IntError> {
    let magnitude = i128::from(parse_uint(text.strip_prefix(['-', '+']).unwrap_or(text), base)?);
    i64::try_from(if text.starts_with('-') { -magnitude } else { magnitude }).map_err(|_| IntError::Range)
}

/// `strconv.ParseUint`. With base 0, the prefix `0x`, `0o`, `0b` or `0` selects the base, and `_` may separate digits.
pub fn parse_uint(text: &str, base: u32) -> Result<u64, IntError> {
    let (digits, radix) = match text.as_bytes() {
        _ if base != 0 => (text, base),
        [b'0', b'x' | b'X', ..] => (&text[2..], 16),
        [b'0', b'o' | b'O', ..] => (&text[2..], 8),
        [b'0', b'b' | b'B', ..] => (&text[2..], 2),
        [b'0', _, ..] => (&text[1..], 8),
        _ => (text, 10),
    };
    let has_separators = base == 0 && !text.split('_').any(str::is_empty);
    let digits = if has_separators { digits.replace('_', "") } else { digits.to_owned() };
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(radix)) {
        return Err(IntError::Syntax);
    }
    u64::from_str_radix(&digits, radix).map_err(|_| IntError::Range)
}

/// `time.ParseDuration` for non-negative durations: a sequence of decimal numbers with units, or a bare `0`.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError<'_>> {
    let is_number = |c: char| c == '.' || c.is_ascii_digit();
    let mut rest = match text.strip_prefix(['-', '+']).unwrap_or(text) {
        "0" => return Ok(Duration::ZERO),
        "" => return Err(DurationError::Invalid),
        rest => rest,
    };
    let mut nanos = 0f64;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_number(c)).unwrap_or(rest.len()));
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let number: f64 = number.parse().map_err(|_| DurationError::Invalid)?;
        let unit_nanos = match unit {
            "ns" => 1.0,
            // With the micro sign, or with the Greek letter.
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            "" => return Err(DurationError::MissingUnit),
            unit => return Err(DurationError::UnknownUnit(unit)),
        };
        nanos += number * unit_nanos;
        rest = after;
    }
    // Go accepts a sign, so any other error is reported first.
    if text.starts_with('-') && nanos > 0.0 {
        return Err(DurationError::Invalid);
    }
    Duration::try_from_secs_f64(nanos / 1e9).map_err(|_| DurationError::Invalid)
}
