//! Integers and booleans as Go's `strconv` reads them, with its error texts; sizes as etcdctl shows them.

use quorate_api::go::{self, IntError};

/// The error of `strconv` for a number that does not parse.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("strconv.{function}: parsing {}: {reason}", super::quote::quote(.text.as_bytes()))]
pub struct NumberError {
    function: &'static str,
    text: String,
    reason: &'static str,
}

fn error(function: &'static str, text: &str, cause: IntError) -> NumberError {
    let reason = match cause {
        IntError::Syntax => "invalid syntax",
        IntError::Range => "value out of range",
    };
    NumberError { function, text: text.to_owned(), reason }
}

/// Reads a signed integer. Base 0 takes Go's prefixes (0x, 0o, 0b, 0) and underscores between digits.
pub fn parse_int(text: &str, base: u32) -> Result<i64, NumberError> {
    go::parse_int(text, base).map_err(|cause| error("ParseInt", text, cause))
}

/// Reads an unsigned integer; see [`parse_int`].
pub fn parse_uint(text: &str, base: u32) -> Result<u64, NumberError> {
    go::parse_uint(text, base).map_err(|cause| error("ParseUint", text, cause))
}

/// Parses the boolean spellings that Go accepts.
pub fn parse_bool(text: &str) -> Result<bool, NumberError> {
    go::parse_bool(text).ok_or_else(|| error("ParseBool", text, IntError::Syntax))
}

/// A size in decimal units as etcdctl shows it: `25 kB`, `2.1 GB`.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut unit = 0;
    let mut scale = 1u64;
    while unit + 1 < UNITS.len() && bytes / scale >= 1000 {
        unit += 1;
        scale *= 1000;
    }
    let tenths = ((bytes as f64 / scale as f64) * 10.0 + 0.5).floor() / 10.0;
    let decimals = usize::from(tenths < 10.0);
    format!("{tenths:.decimals$} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_read_as_in_go() {
        for (text, base, expected) in [
            ("12", 10, Ok(12)),
            ("-1", 16, Ok(-1)),
            ("+7", 10, Ok(7)),
            ("12c8a1fc8a10456a", 16, Ok(0x12c8_a1fc_8a10_456a)),
            ("0x10", 0, Ok(16)),
            ("1_0", 0, Ok(10)),
            ("017", 0, Ok(15)),
            ("0", 0, Ok(0)),
            ("-9223372036854775808", 10, Ok(i64::MIN)),
            ("9223372036854775808", 10, Err(r#"strconv.ParseInt: parsing "9223372036854775808": value out of range"#)),
            ("0x10", 16, Err(r#"strconv.ParseInt: parsing "0x10": invalid syntax"#)),
            ("abc", 10, Err(r#"strconv.ParseInt: parsing "abc": invalid syntax"#)),
            ("", 0, Err(r#"strconv.ParseInt: parsing "": invalid syntax"#)),
            ("_1", 0, Err(r#"strconv.ParseInt: parsing "_1": invalid syntax"#)),
        ] {
            let got = parse_int(text, base).map_err(|error| error.to_string());
            assert_eq!(got, expected.map_err(String::from), "{text:?} in base {base}");
        }
        assert_eq!(
            parse_uint("-1", 16).map_err(|error| error.to_string()),
            Err(r#"strconv.ParseUint: parsing "-1": invalid syntax"#.into())
        );
    }

    #[test]
    fn sizes_have_one_decimal_below_ten() {
        for (bytes, text) in [
            (0, "0 B"),
            (9, "9 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (20480, "20 kB"),
            (24576, "25 kB"),
            (2_147_483_648, "2.1 GB"),
            (u64::MAX, "18 EB"),
        ] {
            assert_eq!(size(bytes), text);
        }
    }
}
