//! The path of a key or directory.

use std::fmt;

use bytes::Bytes;

/// A path in its shortest form, such as `/a/b`. The root is empty, as in etcd's responses.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path(Bytes);

impl Path {
    /// Removes empty names, `.` and `..`, like Go's `path.Clean`.
    pub fn new(text: impl AsRef<[u8]>) -> Path {
        let mut names = Vec::new();
        for name in text.as_ref().split(|byte| *byte == b'/') {
            match name {
                b"" | b"." => {}
                b".." => _ = names.pop(),
                name => names.push(name),
            }
        }
        Path(names.into_iter().flat_map(|name| b"/".iter().chain(name)).copied().collect())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of names; 0 for the root.
    pub fn depth(&self) -> usize {
        self.0.iter().filter(|byte| **byte == b'/').count()
    }

    /// The directories that contain this path, outermost first, without the root.
    pub fn parents(&self) -> impl Iterator<Item = Path> {
        (1..self.0.len()).filter(|at| self.0[*at] == b'/').map(|at| Path(self.0.slice(..at)))
    }

    /// The path of the in-order key with this number in this directory.
    pub fn in_order(&self, number: i64) -> Path {
        Path([&self.0[..], format!("/{number:020}").as_bytes()].concat().into())
    }

    /// The directory and the number, if the path has the form of an in-order key.
    pub fn split_in_order(&self) -> Option<(Path, i64)> {
        let at = self.0.iter().rposition(|byte| *byte == b'/')?;
        let name = Some(&self.0[at + 1..]).filter(|name| name.len() == 20 && name.iter().all(u8::is_ascii_digit))?;
        Some((Path(self.0.slice(..at)), std::str::from_utf8(name).ok()?.parse().ok()?))
    }

    /// The rest of this path if it is `dir` or inside it.
    pub fn relative_to(&self, dir: &Path) -> Option<Path> {
        let rest = self.0.strip_prefix(dir.as_bytes()).filter(|rest| matches!(rest.first(), None | Some(b'/')))?;
        Some(Path(self.0.slice_ref(rest)))
    }

    /// Whether listings and watches of `dir` omit this path, because a name below `dir` starts with an underscore.
    pub fn is_hidden_from(&self, dir: &Path) -> bool {
        self.relative_to(dir).is_some_and(|rest| rest.0.windows(2).any(|pair| pair == b"/_"))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::json::text(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_shortened_and_cannot_leave_the_root() {
        for (text, expected) in [("", ""), ("/", ""), ("a//b/", "/a/b"), ("/a/./b/../c", "/a/c"), ("/../../a", "/a")] {
            assert_eq!(Path::new(text).to_string(), expected);
        }
        assert_eq!(Path::new("a/b/c").parents().collect::<Vec<_>>(), [Path::new("a"), Path::new("a/b")]);
    }

    #[test]
    fn only_names_below_the_listed_directory_hide_a_path() {
        let is_hidden = |path, dir| Path::new(path).is_hidden_from(&Path::new(dir));
        assert!(is_hidden("/_a/b", "/") && is_hidden("/a/_b", "/a"));
        assert!(!is_hidden("/_a/b", "/_a") && !is_hidden("/a_b", "/") && !is_hidden("/ab/_c", "/a"));
    }
}
