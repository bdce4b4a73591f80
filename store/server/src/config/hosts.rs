//! The host names that HTTP requests without TLS may use (`--host-whitelist`).

use std::collections::BTreeSet;

/// The allowed host names, without ports; `None` allows any host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hosts(Option<BTreeSet<String>>);

impl Hosts {
    /// An empty list, or one that contains `*`, allows any host.
    pub fn new(names: Vec<String>) -> Hosts {
        let is_any = names.is_empty() || names.iter().any(|name| name == "*");
        Hosts((!is_any).then(|| names.into_iter().collect()))
    }

    /// Returns the name in a `Host` header, without its port, unless that name is allowed.
    pub(crate) fn disallowed<'a>(&self, host: &'a str) -> Option<&'a str> {
        let name = without_port(host);
        (!self.0.as_ref()?.contains(name)).then_some(name)
    }
}

/// Strips the port as Go does. A value without a port, or that is not a valid `host:port`, is returned unchanged.
fn without_port(host: &str) -> &str {
    let Some((name, _)) = host.rsplit_once(':') else { return host };
    match name.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']').unwrap_or(host),
        None if name.contains(':') => host,
        None => name,
    }
}
