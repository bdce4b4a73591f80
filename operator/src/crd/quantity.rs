//! Parses and compares Kubernetes quantities such as `10Gi`.

use std::cmp::Ordering;

/// The text is not a positive Kubernetes quantity of bytes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a positive quantity such as 10Gi, 500M or 1073741824")]
pub struct InvalidQuantity {
    text: String,
}

/// Suffixes and their multipliers. `PARTS` has the fractional suffixes and their divisors.
const SUFFIXES: [(&str, u64); 13] = [
    ("", 1),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
    ("E", 1_000_000_000_000_000_000),
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("Pi", 1 << 50),
    ("Ei", 1 << 60),
];
const PARTS: [(&str, u64); 3] = [("m", 1_000), ("u", 1_000_000), ("n", 1_000_000_000)];
/// Limit on the digits before or after the decimal point, and on the exponent.
const DIGITS_MAX: usize = 18;

/// Converts a quantity in any form that Kubernetes accepts (`1.5Gi`, `2e9`, `1500m`) to bytes, rounding up as
/// Kubernetes does.
pub fn bytes(text: &str) -> Result<i64, InvalidQuantity> {
    let total = ratio(text).and_then(|(number, parts)| i64::try_from(number.div_ceil(parts)).ok());
    total.filter(|total| *total > 0).ok_or_else(|| InvalidQuantity { text: text.to_owned() })
}

/// Whether both texts are equal quantities. The API server stores `1.5e9` as `1500e6`.
pub fn is_same(one: &str, other: &str) -> bool {
    compare(one, other).is_some_and(Ordering::is_eq)
}

/// Orders two quantities exactly; `None` if either is invalid.
pub(crate) fn compare(one: &str, other: &str) -> Option<Ordering> {
    let (one, other) = (ratio(one)?, ratio(other)?);
    Some(one.0.checked_mul(other.1)?.cmp(&other.0.checked_mul(one.1)?))
}

/// A quantity as numerator and denominator.
fn ratio(text: &str) -> Option<(u128, u128)> {
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    let end = unsigned.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(unsigned.len());
    let (number, suffix) = unsigned.split_at(end);
    let (factor, parts) = scale(suffix)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_short = |digits: &str| digits.len() <= DIGITS_MAX && !digits.contains('.');
    if whole.is_empty() && fraction.is_empty() || !is_short(whole) || !is_short(fraction) {
        return None;
    }
    let number: u128 = format!("{whole}{fraction}").parse().ok()?;
    let parts = 10_u128.pow(u32::try_from(fraction.len()).ok()?).checked_mul(parts)?;
    Some((number.checked_mul(factor)?, parts))
}

/// The multiplier and divisor of a suffix.
fn scale(suffix: &str) -> Option<(u128, u128)> {
    let named =
        |all: &[(&str, u64)]| all.iter().find(|(name, _)| *name == suffix).map(|(_, factor)| u128::from(*factor));
    if let Some(factor) = named(&SUFFIXES) {
        return Some((factor, 1));
    }
    if let Some(parts) = named(&PARTS) {
        return Some((1, parts));
    }
    let exponent: i32 = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
    let power = Some(exponent.unsigned_abs()).filter(|power| *power as usize <= DIGITS_MAX)?;
    let factor = 10_u128.pow(power);
    Some(if exponent < 0 { (1, factor) } else { (factor, 1) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_kubernetes_reads() {
        for (text, expected) in [
            ("10Gi", Some(10 << 30)),
            ("1.5Gi", Some(3 << 29)),
            ("500M", Some(500_000_000)),
            ("1073741824", Some(1 << 30)),
            ("0", None),
            ("-1Gi", None),
            ("10 GB", None),
            ("Gi", None),
            ("99999999P", None),
            ("2e9", Some(2_000_000_000)),
            ("1.5E9", Some(1_500_000_000)),
            ("2e+3", Some(2_000)),
            ("20000e-3", Some(20)),
            ("1500m", Some(2)),
            ("7Ei", Some(7 << 60)),
            ("1E", Some(1_000_000_000_000_000_000)),
            ("8Ei", None),
            ("1.2.3", None),
            ("1e99", None),
            ("1eX", None),
            ("", None),
            ("+1Gi", Some(1 << 30)),
        ] {
            assert_eq!(bytes(text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn same_quantity_is_known_in_every_form() {
        for (one, other, same) in [
            ("1.5e9", "1500e6", true),
            ("1.5e9", "1500M", true),
            ("1", "1000m", true),
            ("0.5Gi", "512Mi", true),
            ("0", "0Gi", true),
            ("1Gi", "1G", false),
            ("1Gi", "one", false),
            ("main", "main", false),
        ] {
            assert_eq!(is_same(one, other), same, "{one} and {other}");
        }
    }
}
