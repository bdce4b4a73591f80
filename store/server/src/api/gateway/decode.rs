//! Decodes JSON into a message, using the message's descriptor and protobuf's rules for JSON. Errors have the text of etcd's gateway, which
//! contains the field. Unknown fields and enum names are ignored.

use std::borrow::Cow;
use std::fmt;

use base64::alphabet;
use base64::engine::{DecodePaddingMode, Engine, GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use serde::de::IgnoredAny;

/// Maximum message nesting depth. The services have the same limit (prost's), and each level uses stack space here.
const DEPTH_MAX: usize = 100;
/// Maximum number of characters of a value quoted in an error.
const SHOWN_CHARS_MAX: usize = 200;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
/// Base64 as Go accepts it.
pub const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Why a text cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error("proto: syntax error ({0}): invalid UTF-8 in string")]
    Encoding(Position),
    #[error("proto: syntax error ({at}): unexpected token {token}")]
    Token { at: Position, token: String },
    #[error("proto: ({at}): invalid value for {kind} field {field}: {value}")]
    Value { at: Position, kind: String, field: String, value: String },
    #[error("proto: ({at}): error parsing {field:?}, oneof {oneof} is already set")]
    OneOf { at: Position, field: String, oneof: String },
    #[error("proto: ({at}): messages are nested more than {} levels deep", DEPTH_MAX)]
    Depth { at: Position },
}

impl Error {
    /// The position of the error.
    pub fn at(&self) -> Position {
        match self {
            Error::Syntax(error) => Position { line: error.line(), column: error.column() },
            Error::Encoding(at)
            | Error::Token { at, .. }
            | Error::Value { at, .. }
            | Error::OneOf { at, .. }
            | Error::Depth { at } => *at,
        }
    }
}

/// A position in a text. Lines and columns start at 1; columns count characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    line: usize,
    column: usize,
}

impl Position {
    fn behind(before: &str) -> Position {
        let line = before.rsplit('\n').next().unwrap_or_default();
        Position { line: before.matches('\n').count() + 1, column: line.chars().count() + 1 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}:{}", self.line, self.column)
    }
}

/// Decodes the first value of a text; what follows it is ignored.
///
/// # Errors
/// The text is not a valid message of this type.
pub fn decode(json: &[u8], message: &MessageDescriptor) -> Result<DynamicMessage, Error> {
    let json = &json[json.iter().take_while(|byte| is_space(**byte)).count()..];
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<IgnoredAny>();
    values.next().unwrap_or_else(|| Err(serde::de::Error::custom("the request contains no JSON")))?;
    let json = &json[..values.byte_offset()];
    let text = str::from_utf8(json).map_err(|error| {
        let valid = str::from_utf8(&json[..error.valid_up_to()]).unwrap_or_default();
        Error::Encoding(Position::behind(valid))
    })?;
    Reader { text, at: 0, depth: 0 }.message(message)
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// Invariant: the syntax of the text is already checked, so only its meaning can be wrong.
struct Reader<'a> {
    text: &'a str,
    at: usize,
    /// The current nesting depth.
    depth: usize,
}

impl<'a> Reader<'a> {
    /// The first byte of the next token.
    fn peek(&mut self) -> u8 {
        let rest = &self.text.as_bytes()[self.at..];
        let spaces = rest.iter().take_while(|byte| is_space(**byte)).count();
        self.at += spaces;
        rest[spaces]
    }

    /// The next token: a string, number or word as it is written, or one of `{}[],:`.
    fn token(&mut self) -> &'a str {
        let first = self.peek();
        let rest = &self.text[self.at..];
        let length = match first {
            b'"' => string_bytes(rest),
            b'{' | b'}' | b'[' | b']' | b',' | b':' => 1,
            _ => rest.bytes().take_while(|byte| !is_space(*byte) && !b",]}".contains(byte)).count(),
        };
        self.at += length;
        &rest[..length]
    }

    /// Skips a value.
    fn skip(&mut self) {
        let mut open = 0;
        loop {
            match self.token() {
                "{" | "[" => open += 1,
                "}" | "]" => open -= 1,
                _ => {}
            }
            if open == 0 {
                return;
            }
        }
    }

    /// The position of the token that was just read.
    fn position_of(&self, token: &str) -> Position {
        Position::behind(&self.text[..self.at - token.len()])
    }

    fn unexpected(&self, token: &str) -> Error {
        Error::Token { at: self.position_of(token), token: truncated(token) }
    }

    fn message(&mut self, descriptor: &MessageDescriptor) -> Result<DynamicMessage, Error> {
        let begin = self.token();
        if begin != "{" {
            return Err(self.unexpected(begin));
        }
        if self.depth == DEPTH_MAX {
            return Err(Error::Depth { at: self.position_of(begin) });
        }
        self.depth += 1;
        let mut message = DynamicMessage::new(descriptor.clone());
        loop {
            let token = self.token();
            match token {
                "}" => break,
                "," => continue,
                _ => {}
            }
            let (at, name) = (self.at, string(token).ok_or_else(|| self.unexpected(token))?);
            // This skips the colon.
            self.token();
            let field = descriptor.get_field_by_json_name(&name).or_else(|| descriptor.get_field_by_name(&name));
            match field {
                // A field that is null counts as missing.
                Some(field) if self.peek() != b'n' => {
                    if let Some(oneof) = field.containing_oneof()
                        && oneof.fields().any(|other| message.has_field(&other))
                    {
                        let at = Position::behind(&self.text[..at - token.len()]);
                        return Err(Error::OneOf { at, field: name.into_owned(), oneof: oneof.full_name().to_owned() });
                    }
                    if let Some(value) = self.field(&field)? {
                        message.set_field(&field, value);
                    }
                }
                _ => self.skip(),
            }
        }
        self.depth -= 1;
        Ok(message)
    }

    /// The value of a field; `None` for an unknown enum name.
    fn field(&mut self, field: &FieldDescriptor) -> Result<Option<Value>, Error> {
        if !field.is_list() {
            return self.value(field);
        }
        let begin = self.token();
        if begin != "[" {
            return Err(self.unexpected(begin));
        }
        let mut values = Vec::new();
        loop {
            match self.peek() {
                b']' => {
                    self.token();
                    return Ok(Some(Value::List(values)));
                }
                b',' => _ = self.token(),
                _ => values.extend(self.value(field)?),
            }
        }
    }

    /// One value of a field.
    fn value(&mut self, field: &FieldDescriptor) -> Result<Option<Value>, Error> {
        let kind = field.kind();
        if let Kind::Message(message) = &kind {
            return Ok(Some(Value::Message(self.message(message)?)));
        }
        let token = self.token();
        if let Kind::Enum(names) = &kind
            && let Some(name) = string(token)
        {
            return Ok(names.get_value_by_name(&name).map(|known| Value::EnumNumber(known.number())));
        }
        let value = scalar(&kind, token).ok_or_else(|| Error::Value {
            at: self.position_of(token),
            kind: if matches!(kind, Kind::Enum(_)) { "enum".to_owned() } else { format!("{kind:?}") },
            field: field.json_name().to_owned(),
            value: truncated(token),
        })?;
        Ok(Some(value))
    }
}

/// The length of the string at the beginning of a text, with its quotes.
fn string_bytes(text: &str) -> usize {
    let mut is_escaped = false;
    let inside = text.bytes().skip(1).take_while(|byte| {
        let is_inside = is_escaped || *byte != b'"';
        is_escaped = !is_escaped && *byte == b'\\';
        is_inside
    });
    inside.count() + 2
}

fn truncated(token: &str) -> String {
    token.chars().take(SHOWN_CHARS_MAX).collect()
}

/// The content of a string; `None` if the token is not a string.
fn string(token: &str) -> Option<Cow<'_, str>> {
    let inside = token.strip_prefix('"')?.strip_suffix('"')?;
    if inside.contains('\\') {
        serde_json::from_str::<String>(token).ok().map(Cow::Owned)
    } else {
        Some(Cow::Borrowed(inside))
    }
}

fn scalar(kind: &Kind, token: &str) -> Option<Value> {
    Some(match kind {
        Kind::Bool => Value::Bool(token.parse().ok()?),
        Kind::String => Value::String(string(token)?.into_owned()),
        Kind::Bytes => Value::Bytes(bytes(&string(token)?)?.into()),
        Kind::Enum(_) => Value::EnumNumber(integer(token)?.try_into().ok()?),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(integer(token)?.try_into().ok()?),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(integer(token)?.try_into().ok()?),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(integer(token)?.try_into().ok()?),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(integer(token)?.try_into().ok()?),
        // No request has a field of these types.
        Kind::Double | Kind::Float | Kind::Message(_) => return None,
    })
}

/// Decodes either base64 alphabet, with or without padding. As in Go, line breaks are ignored; many encoders write
/// them.
fn bytes(text: &str) -> Option<Vec<u8>> {
    const LINE_ENDS: [char; 2] = ['\r', '\n'];
    let engine = if text.contains(['-', '_']) { URL_SAFE } else { STANDARD };
    let text = if text.contains(LINE_ENDS) { Cow::Owned(text.replace(LINE_ENDS, "")) } else { Cow::Borrowed(text) };
    engine.decode(&*text).ok()
}

/// Parses an integer in any notation, quoted or not: `60`, `60.0`, `6e1`.
fn integer(token: &str) -> Option<i128> {
    /// No 64-bit integer has more digits.
    const DIGITS_MAX: usize = 20;
    let text = string(token).unwrap_or(Cow::Borrowed(token));
    let (sign, text) = text.strip_prefix('-').map_or((1, &*text), |rest| (-1, rest));
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i64>().ok()?),
        None => (text, 0),
    };
    let (before, after) = match mantissa.split_once('.') {
        Some((_, "")) => return None,
        Some(parts) => parts,
        None => (mantissa, ""),
    };
    // A quoted value must also be a valid JSON number.
    let is_number = !before.is_empty() && (before == "0" || !before.starts_with('0'));
    if !is_number || !before.bytes().chain(after.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let digits = [before, after].concat();
    let shorter = digits.trim_end_matches('0');
    if shorter.is_empty() {
        return Some(0);
    }
    let zeros = i64::try_from(digits.len() - shorter.len()).ok()? - i64::try_from(after.len()).ok()?;
    let zeros = usize::try_from(exponent.checked_add(zeros)?).ok()?;
    let significant = shorter.trim_start_matches('0');
    if significant.len().saturating_add(zeros) > DIGITS_MAX {
        return None;
    }
    let number: i128 = format!("{significant}{}", "0".repeat(zeros)).parse().ok()?;
    Some(sign * number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::gateway::routes::Routes;

    fn error_of(path: &str, json: impl AsRef<[u8]>) -> String {
        decode(json.as_ref(), &Routes::new().find(path).unwrap().input).unwrap_err().to_string()
    }

    #[test]
    fn integers_are_parsed_in_any_notation() {
        let found = |texts: &[&str]| -> Vec<_> { texts.iter().map(|text| integer(text)).collect() };
        let sixty = ["60", "60.0", "6e1", "6E+1", "600e-1", r#""60""#, r#""60.00""#, r#""6e1""#, r#""\u0036e1""#];
        assert_eq!(found(&sixty), [Some(60); 9]);
        assert_eq!(found(&["-0", "0e99999999999", "0.000", "\"-0.0\""]), [Some(0); 4]);
        assert_eq!(
            found(&["-9223372036854775808", "18446744073709551615.0"]),
            [Some(i128::from(i64::MIN)), Some(i128::from(u64::MAX))]
        );
        let none = ["60.5", "61e-1", "1e400", "1e99999999999999999999", "true", "[", r#""""#, r#"" 60""#, r#""+60""#];
        assert_eq!(found(&none), [None::<i128>; 9]);
        assert_eq!(
            found(&[r#""060""#, r#"".5e1""#, r#""5.e1""#, r#""0x3c""#, r#""6_0""#, r#""null""#]),
            [None::<i128>; 6]
        );
    }

    #[test]
    fn invalid_values_are_rejected_with_position_and_field() {
        for (path, json, expected) in [
            (
                "kv/range",
                r#"{"key":"YQ==","limit":1.5}"#,
                "proto: (line 1:23): invalid value for int64 field limit: 1.5",
            ),
            (
                "kv/range",
                r#"{"keys_only":"true"}"#,
                r#"proto: (line 1:14): invalid value for bool field keysOnly: "true""#,
            ),
            ("kv/range", r#" {"é":1, "limit":"x"}"#, r#"proto: (line 1:17): invalid value for int64 field limit: "x""#),
            ("kv/range", "{\n  \"limit\": [1]\n}", "proto: (line 2:12): invalid value for int64 field limit: ["),
            ("kv/range", r#"{"sort_order":1.5}"#, "proto: (line 1:15): invalid value for enum field sortOrder: 1.5"),
            ("kv/range", "[]", "proto: syntax error (line 1:1): unexpected token ["),
            ("kv/txn", r#"{"success":[{"request_put":7}]}"#, "proto: syntax error (line 1:28): unexpected token 7"),
            (
                "kv/txn",
                r#"{"compare":[{"version":1,"value":"YQ=="}]}"#,
                r#"proto: (line 1:26): error parsing "value", oneof etcdserverpb.Compare.target_union is already set"#,
            ),
        ] {
            assert_eq!(error_of(path, json), expected, "{json}");
        }
        assert_eq!(
            error_of("kv/range", b"{\"unknown\":{\"a\":\"b\xff\"}}"),
            "proto: syntax error (line 1:19): invalid UTF-8 in string"
        );
        assert!(error_of("kv/range", r#"{"limit":}"#).contains("line 1 column"));
    }

    #[test]
    fn message_nesting_is_limited() {
        let nested = |depth: usize| {
            let (begin, end) = (r#"{"success":[{"request_txn":"#.repeat(depth), "}]}".repeat(depth));
            format!("{begin}{{}}{end}")
        };
        let txn = Routes::new().find("kv/txn").unwrap().input.clone();
        assert!(decode(nested(10).as_bytes(), &txn).is_ok());
        assert!(matches!(decode(nested(10_000).as_bytes(), &txn), Err(Error::Depth { .. })));
        let unknown = format!(r#"{{"a":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
        assert!(decode(unknown.as_bytes(), &txn).is_ok());
    }
}
