//! Minor versions. Members move one minor version at a time, because each may add features that earlier ones do not
//! support.

use std::fmt;

use semver::Version;

/// A minor version, such as 0.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Minor {
    major: u64,
    minor: u64,
}

impl Minor {
    /// The minor version of a full version; `None` if the text is not a valid version.
    pub fn of(version: &str) -> Option<Self> {
        let Version { major, minor, .. } = Version::parse(version).ok()?;
        Some(Self { major, minor })
    }

    /// Whether members can move directly between the two versions. The first release of a new major version must add
    /// here which minor version it follows.
    pub fn is_near(self, other: Self) -> bool {
        self.major == other.major && self.minor.abs_diff(other.minor) <= 1
    }

    /// This version and its neighbours, in ascending order.
    pub fn near(self) -> impl Iterator<Item = Self> {
        let minors = self.minor.saturating_sub(1)..=self.minor.saturating_add(1);
        minors.map(move |minor| Self { minor, ..self })
    }
}

impl fmt::Display for Minor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minor_versions_are_near_their_neighbours_only() {
        let near = |version: &str| -> Vec<String> {
            Minor::of(version).unwrap().near().map(|minor| minor.to_string()).collect()
        };
        assert_eq!(near("1.9.3-rc.1"), ["1.8", "1.9", "1.10"]);
        assert_eq!(near("1.0.0"), ["1.0", "1.1"]);
        let is_near = |one: &str, other: &str| Minor::of(one).unwrap().is_near(Minor::of(other).unwrap());
        assert!(is_near("1.9.0", "1.10.7") && is_near("1.9.0", "1.9.1"));
        assert!(!is_near("1.9.0", "1.11.0") && !is_near("1.9.0", "2.9.0"));
        assert!(Minor::of("1.10.0") > Minor::of("1.9.9") && Minor::of("latest").is_none());
    }
}
