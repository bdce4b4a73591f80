//! Finds variables in `spec.pods.env` that look like flags of the server and are not. They are only a warning, because the members may be
//! newer than the operator.

use crate::crd::pods::{FLAGS, Variable};

/// The server's variables, one per line, written by `scripts/generate.sh`.
const KNOWN: &str = include_str!("variables.txt");
/// The largest edit distance that still suggests a typo.
const TYPOS_MAX: usize = 3;

/// The warning, if any variable is unknown.
pub(super) fn warning(env: &[Variable]) -> Option<String> {
    let names =
        env.iter().map(|one| one.name.as_str()).filter(|name| FLAGS.iter().any(|prefix| name.starts_with(prefix)));
    let unknown: Vec<String> = names.filter(|name| KNOWN.lines().all(|known| known != *name)).map(with_hint).collect();
    let (names, version) = (unknown.join(", "), env!("CARGO_PKG_VERSION"));
    (!unknown.is_empty())
        .then(|| format!("spec.pods.env has variables that Quorate {version} ignores: {names}. Correct or remove them"))
}

fn with_hint(name: &str) -> String {
    let flag = |name: &str| name.split_once('_').map(|(_, flag)| flag.to_uppercase()).unwrap_or_default();
    // Flags that etcd does not have need the prefix QUORATE_, so the prefix only breaks ties.
    let distances = KNOWN
        .lines()
        .map(|known| (strsim::levenshtein(&flag(name), &flag(known)), strsim::levenshtein(name, known), known));
    match distances.min().filter(|(typos, ..)| *typos <= TYPOS_MAX) {
        Some((.., known)) => format!("{name} (did you mean {known}?)"),
        None => name.to_owned(),
    }
}
