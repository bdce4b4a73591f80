//! The `--discovery-…` flags: how a member with an empty data directory finds its peers without `--initial-cluster`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::BootstrapMode;
use super::error::Error;
use super::parse::Values;
use super::tls::Pair;

/// A discovery cluster, in which the new members register their URLs under a shared token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registry {
    pub token: String,
    /// Never empty. The first endpoint that responds is used.
    pub endpoints: Vec<RegistryEndpoint>,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    /// Ping interval and ping timeout.
    pub keepalive: (Duration, Duration),
    /// The client certificate for TLS endpoints.
    pub certificate: Option<Pair>,
    /// `None`: the system CAs.
    pub trusted_ca: Option<PathBuf>,
    pub any_certificate: bool,
    pub user: Option<RegistryUser>,
}

/// The credentials for the discovery cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryUser {
    pub name: String,
    pub password: String,
}

/// Omits the password, because settings are logged.
impl fmt::Debug for RegistryUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryUser").field("name", &self.name).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RegistryEndpoint {
    pub host: String,
    pub port: u16,
    pub is_tls: bool,
}

impl RegistryEndpoint {
    /// Parses a URL with a scheme and a port.
    pub(crate) fn from_url(url: &str) -> Option<RegistryEndpoint> {
        RegistryEndpoint::parse(url, false)
    }

    /// Also accepts `host:port`, for which `is_secure` decides whether TLS is used.
    pub(crate) fn parse(text: &str, is_secure: bool) -> Option<RegistryEndpoint> {
        endpoint(text, is_secure).ok()
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{self}", if self.is_tls { "https" } else { "http" })
    }
}

impl fmt::Display for RegistryEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RegistryEndpoint { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// A directory in another cluster's v2 API, in which the new members register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveryUrl {
    /// As it was given. It is an input to the member and cluster ids.
    pub text: String,
    pub endpoint: RegistryEndpoint,
    /// Escaped, without a final slash.
    pub path: String,
    /// Whether a surplus member becomes a proxy.
    pub falls_back_to_proxy: bool,
}

/// Discovery by DNS SRV records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsCluster {
    pub domain: String,
    /// Suffix of the service names, for several clusters in one domain. May be empty.
    pub service_suffix: String,
    /// An input to the member and cluster ids, as with `--initial-cluster`.
    pub token: String,
    /// The cluster is already running, and this member was added to it.
    pub exists: bool,
}

/// The discovery method that the flags select, if any.
pub(super) fn bootstrap_mode(values: &Values) -> Result<Option<BootstrapMode>, Error> {
    let (domain, token) = (values.text("discovery-srv"), values.text("discovery-token"));
    let endpoints = values.list("discovery-endpoints");
    let has_url = values.is_given("discovery");
    let ways = [!values.text("initial-cluster").is_empty(), !endpoints.is_empty(), !domain.is_empty(), has_url];
    if ways.into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err(Error::TwoBootstraps);
    }
    if endpoints.is_empty() != token.is_empty() {
        return Err(Error::DiscoveryHalf);
    }
    let exists = values.text("initial-cluster-state") == "existing";
    if !domain.is_empty() {
        let (service_suffix, token) = (values.text("discovery-srv-name"), values.text("initial-cluster-token"));
        return Ok(Some(BootstrapMode::Dns(DnsCluster { domain, service_suffix, token, exists })));
    }
    if has_url && !exists {
        return discovery_url(values).map(|url| Some(BootstrapMode::Url(url)));
    }
    // As in etcd, a member that joins an existing cluster does not use the discovery cluster.
    if endpoints.is_empty() || exists {
        return Ok(None);
    }
    registry(values, token, &endpoints).map(|registry| Some(BootstrapMode::Register(Box::new(registry))))
}

fn discovery_url(values: &Values) -> Result<DiscoveryUrl, Error> {
    let text = values.text("discovery");
    let parse = || {
        let url = url::Url::parse(&text).ok().filter(|url| ["http", "https"].contains(&url.scheme()))?;
        let (host, port) = (url.host_str()?.trim_matches(['[', ']']).to_owned(), url.port_or_known_default()?);
        let path =
            Some(url.path().trim_end_matches('/')).filter(|path| !path.is_empty() && url.username().is_empty())?;
        Some((RegistryEndpoint { host, port, is_tls: url.scheme() == "https" }, path.to_owned()))
    };
    let (endpoint, path) = parse().ok_or(Error::DiscoveryUrl)?;
    Ok(DiscoveryUrl { text, endpoint, path, falls_back_to_proxy: values.text("discovery-fallback") == "proxy" })
}

fn registry(values: &Values, token: String, endpoints: &[String]) -> Result<Registry, Error> {
    let certificate = pair(values, "discovery-cert", "discovery-key")?;
    let trusted_ca = values.path("discovery-cacert");
    let any_certificate = values.bool("discovery-insecure-skip-tls-verify");
    let is_secure = certificate.is_some()
        || trusted_ca.is_some()
        || any_certificate
        || !values.bool("discovery-insecure-transport");
    Ok(Registry {
        token,
        endpoints: endpoints.iter().map(|text| endpoint(text, is_secure)).collect::<Result<_, _>>()?,
        dial_timeout: values.duration("discovery-dial-timeout"),
        request_timeout: values.duration("discovery-request-timeout"),
        keepalive: (values.duration("discovery-keepalive-time"), values.duration("discovery-keepalive-timeout")),
        certificate,
        trusted_ca,
        any_certificate,
        user: user(&values.text("discovery-user"), values.text("discovery-password")),
    })
}

/// The client certificate that these two flags name.
pub(super) fn pair(values: &Values, cert: &'static str, key: &'static str) -> Result<Option<Pair>, Error> {
    match (values.path(cert), values.path(key)) {
        (Some(certificate), Some(key)) => Ok(Some(Pair { certificate, key })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(Error::Pair { name: cert, missing: key }),
        (None, Some(_)) => Err(Error::Pair { name: key, missing: cert }),
    }
}

/// Parses `host:port`, with or without a scheme. Without one, `is_secure` decides whether TLS is used.
pub(super) fn endpoint(text: &str, is_secure: bool) -> Result<RegistryEndpoint, Error> {
    let wrong = || Error::DiscoveryEndpoint(text.to_owned());
    let (is_tls, authority) = match text.split_once("://") {
        Some(("https", authority)) => (true, authority),
        Some(("http", authority)) => (false, authority),
        Some(_) => return Err(wrong()),
        None => (is_secure, text),
    };
    let (host, port) = authority.trim_end_matches('/').rsplit_once(':').ok_or_else(wrong)?;
    let host = host.trim_matches(['[', ']']).to_owned();
    match port.parse() {
        Ok(port) if !host.is_empty() => Ok(RegistryEndpoint { host, port, is_tls }),
        _ => Err(wrong()),
    }
}

pub(super) fn user(name: &str, password: String) -> Option<RegistryUser> {
    let (name, own) = name.split_once(':').unwrap_or((name, ""));
    let password = if password.is_empty() { own.to_owned() } else { password };
    (!name.is_empty()).then(|| RegistryUser { name: name.to_owned(), password })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_written_with_and_without_a_scheme() {
        for (text, is_secure, host, port, is_tls) in [
            ("127.0.0.1:2379", false, "127.0.0.1", 2379, false),
            ("127.0.0.1:2379", true, "127.0.0.1", 2379, true),
            ("http://a.test:1/", true, "a.test", 1, false),
            ("https://[::1]:2", false, "::1", 2, true),
        ] {
            let expected = RegistryEndpoint { host: host.to_owned(), port, is_tls };
            assert_eq!(endpoint(text, is_secure), Ok(expected), "{text}");
        }
        for text in ["a.test", "ftp://a:1", ":1", "a:x"] {
            assert_eq!(endpoint(text, false), Err(Error::DiscoveryEndpoint(text.to_owned())));
        }
    }

    #[test]
    fn a_password_follows_the_name_or_is_given_in_a_separate_flag() {
        let named = |name: &str, password: &str| user(name, password.to_owned());
        assert_eq!(named("", "x"), None);
        let expected =
            |name: &str, password: &str| Some(RegistryUser { name: name.to_owned(), password: password.to_owned() });
        assert_eq!(named("a:b", ""), expected("a", "b"));
        assert_eq!(named("a", "c"), expected("a", "c"));
    }

    #[test]
    fn debug_output_omits_the_password() {
        let shown = format!("{:?}", user("reader", "hunter2".to_owned()));
        assert!(shown.contains("reader") && !shown.contains("hunter2"), "{shown}");
    }
}
