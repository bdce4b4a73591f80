//! Shows arbitrary bytes as text that cannot control a terminal, reorder its surroundings or hide characters.

use std::fmt::Write;

use bytes::Bytes;

const HEX_LINE_BYTES: usize = 16;

/// Control characters, and those that are invisible or change the writing direction.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

fn escape_where(bytes: &[u8], is_escaped: impl Fn(char) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    let hex = |text: &mut String, bytes: &[u8]| bytes.iter().for_each(|byte| _ = write!(text, "\\x{byte:02x}"));
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                _ if !is_escaped(character) => text.push(character),
                '\\' => text.push_str("\\\\"),
                _ => hex(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        hex(&mut text, chunk.invalid());
    }
    text
}

/// A key on one line, with `\xNN` and `\\` as escapes. Different keys have different texts.
pub(crate) fn escape(key: &[u8]) -> String {
    let text = escape_where(key, |character| character == '\\' || is_hidden(character));
    // A space at the end would be invisible.
    text.strip_suffix(' ').map(|rest| format!("{rest}\\x20")).unwrap_or(text)
}

/// A name or message on one line. Backslashes stay as they are.
pub(crate) fn escape_line(text: &str) -> String {
    escape_where(text.as_bytes(), is_hidden)
}

/// A value, with its newlines, tabs and backslashes as they are.
pub(super) fn escape_block(value: &[u8]) -> String {
    escape_where(value, |character| is_hidden(character) && !matches!(character, '\n' | '\t'))
}

/// The inverse of [`escape`]. A backslash that starts no escape stands for itself.
pub(crate) fn unescape(text: &str) -> Bytes {
    let (mut rest, mut key) = (text.as_bytes(), Vec::with_capacity(text.len()));
    let digit = |digit: &u8| char::from(*digit).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    loop {
        let (byte, length) = match rest {
            [] => return key.into(),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b'x', high, low, ..] => {
                digit(high).zip(digit(low)).map_or((b'\\', 1), |(high, low)| (high << 4 | low, 4))
            }
            [byte, ..] => (*byte, 1),
        };
        key.push(byte);
        rest = &rest[length..];
    }
}

pub(super) fn is_text(value: &[u8]) -> bool {
    std::str::from_utf8(value).is_ok_and(|text| !text.contains('\0'))
}

/// In the format of `hexdump -C`.
pub(super) fn hex_dump(value: &[u8]) -> String {
    let mut text = String::new();
    for (number, line) in value.chunks(HEX_LINE_BYTES).enumerate() {
        let _ = write!(text, "{:08x} ", number * HEX_LINE_BYTES);
        for column in 0..HEX_LINE_BYTES {
            text.push_str(if column % 8 == 0 { " " } else { "" });
            let _ = match line.get(column) {
                Some(byte) => write!(text, "{byte:02x} "),
                None => write!(text, "   "),
            };
        }
        let shown: String =
            line.iter().map(|byte| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' }).collect();
        let _ = writeln!(text, " |{shown}|");
    }
    text
}
