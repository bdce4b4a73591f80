//! Splits a stream of JSON values at the end of each top-level object, in one pass and for any chunking of the input.

use bytes::{Bytes, BytesMut};

/// An incremental splitter of JSON values.
#[derive(Debug, Default)]
pub struct JsonSplitter {
    text: BytesMut,
    /// Bytes of `text` already scanned.
    read: usize,
    /// Number of open objects and arrays.
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl JsonSplitter {
    pub fn push(&mut self, text: &[u8]) {
        self.text.extend_from_slice(text);
    }

    /// Number of buffered bytes of an incomplete value.
    pub fn waiting(&self) -> usize {
        self.text.len()
    }

    /// Returns the next complete value. A byte that cannot start an object is returned immediately, for the parser to
    /// reject.
    pub fn cut(&mut self) -> Option<Bytes> {
        while let Some(byte) = self.text.get(self.read).copied() {
            self.read += 1;
            if self.escaped {
                self.escaped = false;
            } else if self.in_string {
                self.escaped = byte == b'\\';
                self.in_string = byte != b'"';
            } else if self.depth == 0 && byte.is_ascii_whitespace() {
                let _ = self.take();
            } else {
                match byte {
                    b'"' => self.in_string = true,
                    b'{' | b'[' => self.depth += 1,
                    b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                    _ => {}
                }
                if self.depth == 0 {
                    return Some(self.take());
                }
            }
        }
        None
    }

    /// Returns the incomplete value that remains at the end of the input.
    pub fn rest(&mut self) -> Option<Bytes> {
        self.read = self.text.len();
        Some(self.take()).filter(|rest| !rest.is_empty())
    }

    fn take(&mut self) -> Bytes {
        self.in_string = false;
        self.text.split_to(std::mem::take(&mut self.read)).freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_split_identically_for_any_chunking() {
        let text = r#" {"a":"}\"{","b":[{},{"c":1}]}{"d":"\\"}
 {} x"#;
        for size in 1..text.len() {
            let mut pieces = JsonSplitter::default();
            let mut found = Vec::new();
            for part in text.as_bytes().chunks(size) {
                pieces.push(part);
                found.extend(std::iter::from_fn(|| pieces.cut()));
            }
            assert_eq!(found, [r#"{"a":"}\"{","b":[{},{"c":1}]}"#, r#"{"d":"\\"}"#, "{}", "x"], "in parts of {size}");
            assert_eq!(pieces.rest(), None);
        }
    }

    #[test]
    fn an_incomplete_value_is_returned_as_the_rest() {
        let mut pieces = JsonSplitter::default();
        pieces.push(br#"{"a":"#);
        assert_eq!((pieces.cut(), pieces.waiting()), (None, 5));
        assert_eq!(pieces.rest().as_deref(), Some(&br#"{"a":"#[..]));
    }
}
