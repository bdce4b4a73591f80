//! URL-encoded parameters, parsed as strictly as by Go, and with its error texts.

use std::fmt::Write;

use bytes::Bytes;

use crate::error::{Code, Error};
use crate::json::text;

/// The parameters that the API has. Others are validated and dropped, so that a form's memory is bounded by its values.
const NAMES: [&str; 14] = [
    "dir",
    "noValueOnSuccess",
    "prevExist",
    "prevIndex",
    "prevValue",
    "quorum",
    "recursive",
    "refresh",
    "sorted",
    "stream",
    "ttl",
    "value",
    "wait",
    "waitIndex",
];

/// The first value of each parameter.
#[derive(Debug, Default)]
pub struct Form([Option<Bytes>; NAMES.len()]);

impl Form {
    /// The body's parameters take precedence.
    ///
    /// # Errors
    /// `InvalidForm`.
    pub fn parse(body: &[u8], query: &[u8]) -> Result<Form, Error> {
        let mut form = Form::default();
        for pair in [body, query].into_iter().flat_map(|text| text.split(|byte| *byte == b'&')) {
            if pair.contains(&b';') {
                return Err(Code::InvalidForm.because("invalid semicolon separator in query"));
            }
            let mut parts = pair.splitn(2, |byte| *byte == b'=').map(|part| Form::unescape(part, b' '));
            let (name, value) = (parts.next().transpose()?.unwrap_or_default(), parts.next().transpose()?);
            if let Some(at) = NAMES.iter().position(|known| known.as_bytes() == name) {
                form.0[at].get_or_insert(value.unwrap_or_default().into());
            }
        }
        Ok(form)
    }

    /// Decodes percent escapes, and replaces `+` with `plus`.
    pub(crate) fn unescape(escaped: &[u8], plus: u8) -> Result<Vec<u8>, Error> {
        let (mut plain, mut rest) = (Vec::with_capacity(escaped.len()), escaped);
        while let Some((&byte, after)) = rest.split_first() {
            if byte != b'%' {
                plain.push(if byte == b'+' { plus } else { byte });
                rest = after;
                continue;
            }
            let digit = |at: usize| char::from(*after.get(at)?).to_digit(16);
            let Some((high, low)) = digit(0).zip(digit(1)) else {
                return Err(
                    Code::InvalidForm.because(format!("invalid URL escape {:?}", text(&rest[..rest.len().min(3)])))
                );
            };
            plain.push((high << 4 | low) as u8);
            rest = &after[2..];
        }
        Ok(plain)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Bytes> {
        self.0[NAMES.iter().position(|known| *known == name).expect("the parameter is in NAMES")].as_ref()
    }

    /// # Errors
    /// `code` if the value is not an unsigned 64-bit number.
    pub(crate) fn number(&self, name: &str, code: Code) -> Result<Option<u64>, Error> {
        let Some(digits) = self.get(name) else { return Ok(None) };
        let number = digits.iter().all(u8::is_ascii_digit).then(|| text(digits).parse().ok()).flatten();
        number.map(Some).ok_or_else(|| code.because(format!("invalid value for {name:?}")))
    }

    /// # Errors
    /// `InvalidField` if Go's `ParseBool` rejects the value.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Error> {
        match self.get(name).map(quorate_api::go::parse_bool) {
            None => Ok(None),
            Some(Some(flag)) => Ok(Some(flag)),
            // etcd does not quote these two names.
            Some(None) if ["prevExist", "refresh"].contains(&name) => {
                Err(Code::InvalidField.because(format!("invalid value for {name}")))
            }
            Some(None) => Err(Code::InvalidField.because(format!("invalid value for {name:?}"))),
        }
    }
}

/// Escapes a path or the value of a parameter, for a client. Slashes stay.
pub fn escape(plain: impl AsRef<[u8]>) -> String {
    let mut escaped = String::new();
    for &byte in plain.as_ref() {
        match byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte) {
            true => escaped.push(byte.into()),
            false => _ = write!(escaped, "%{byte:02X}"),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_escaping_and_the_body_overrides_the_query() {
        let all: Vec<u8> = (0..=255).collect();
        let form =
            Form::parse(format!("value={}&value=2", escape(&all)).as_bytes(), b"value=3&prevValue=a+b&dir").unwrap();
        assert_eq!(form.get("value").unwrap()[..], all);
        assert_eq!(form.get("prevValue").unwrap(), "a b");
        assert!(form.flag("dir").is_err());
    }
}
