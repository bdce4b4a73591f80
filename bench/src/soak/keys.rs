//! The key layout of objects and events: one prefix per kind, as in a Kubernetes API server.

use bytes::Bytes;

/// Kinds of objects.
pub const KINDS: usize = 100;
/// The prefix of events, behind those of the kinds.
pub const EVENTS: usize = KINDS;
/// Prefixes, each of which is watched.
pub const PREFIXES: usize = KINDS + 1;
const NAMESPACES: u64 = 50;

/// The kind that an object has: a prefix.
pub fn kind(object: u64) -> usize {
    usize::try_from(object % KINDS as u64).expect("it is below the number of kinds")
}

/// Key of an object.
pub fn object(object: u64) -> Bytes {
    let namespace = object / KINDS as u64 % NAMESPACES;
    format!("{}namespace-{namespace:02}/object-{object:012}", prefix(kind(object))).into()
}

/// Key of an event.
pub fn event(event: u64) -> Bytes {
    format!("{}namespace-{:02}/event-{event:012}", prefix(EVENTS), event % NAMESPACES).into()
}

/// The key that is written last below a prefix; it is the last in order, too.
pub fn closing(of: usize) -> Bytes {
    format!("{}~", prefix(of)).into()
}

/// All keys below a prefix: the first and the first behind them.
pub fn range(of: usize) -> (Bytes, Bytes) {
    let start = prefix(of);
    let end = start.strip_suffix('/').expect("prefixes end so").to_owned() + "0";
    (start.into(), end.into())
}

/// The first key behind this one.
pub fn behind(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

fn prefix(of: usize) -> String {
    if of == EVENTS { "/registry/events/".into() } else { format!("/registry/kind-{of:03}/") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_in_the_range_of_its_prefix_and_in_no_other() {
        let keys = (0..300).map(|number| (kind(number), object(number)));
        let events = (0..300).map(|number| (EVENTS, event(number)));
        for (of, key) in keys.chain(events).chain((0..PREFIXES).map(|of| (of, closing(of)))) {
            let within = |of: &usize| {
                let (start, end) = range(*of);
                start <= key && key < end
            };
            assert_eq!((0..PREFIXES).filter(within).collect::<Vec<_>>(), [of], "{key:?}");
            assert!(key <= closing(of), "{key:?}");
        }
    }
}
