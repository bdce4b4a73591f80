//! SRV lookups that behave like Go's resolver, because etcd's tools use it and scripts match its errors: the same order
//! of names and servers, the same interpretation of responses, and the same error texts. The servers come from
//! `/etc/resolv.conf`. An address lookup reports the failures that `getaddrinfo` hides.

mod exchange;

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use resolv_conf::Config;
use simple_dns::rdata::RData;
use simple_dns::{Packet, PacketFlag, RCODE, TYPE};

use exchange::Question;

const SETTINGS: &str = "/etc/resolv.conf";
const PORT: u16 = 53;
/// Only the first three servers are queried, as in the C library.
const SERVERS_MAX: usize = 3;
/// The upper limit of the `ndots` option.
const NDOTS_MAX: usize = 15;
/// Maximum length of a name with its trailing dot (RFC 1035).
const NAME_LENGTH_MAX: usize = 254;
const LABEL_LENGTH_MAX: usize = 63;

/// One SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    pub priority: u16,
    pub weight: u16,
    /// With the trailing dot.
    pub target: String,
    pub port: u16,
}

/// Why a lookup failed, with the error texts of Go's resolver.
#[derive(Debug, thiserror::Error)]
pub enum Reason {
    #[error("no such host")]
    NoSuchHost,
    #[error("server misbehaving")]
    Misbehaving,
    #[error("lame referral")]
    LameReferral,
    #[error("cannot unmarshal DNS message")]
    Malformed,
    #[error("DNS response contained records which contain invalid names")]
    InvalidTarget,
    #[error("i/o timeout")]
    Timeout,
    #[error("{}", .0.kind())]
    Io(io::Error),
}

impl From<io::Error> for Reason {
    fn from(error: io::Error) -> Reason {
        match error.kind() {
            io::ErrorKind::TimedOut => Reason::Timeout,
            io::ErrorKind::InvalidData => Reason::Malformed,
            _ => Reason::Io(error),
        }
    }
}

/// A failed lookup.
#[derive(Debug, thiserror::Error)]
#[error("lookup {name}{}: {reason}", .server.map(|server| format!(" on {server}")).unwrap_or_default())]
pub struct LookupError {
    name: String,
    /// The last server that was queried, if any.
    server: Option<SocketAddr>,
    reason: Reason,
}

/// The servers to query, and the resolver options.
#[derive(Debug, Clone)]
pub struct Resolver {
    servers: Vec<SocketAddr>,
    /// The search domains, each with a trailing dot.
    search: Vec<String>,
    /// A name with fewer dots is tried with the search domains first.
    ndots: usize,
    /// Timeout for one server's response.
    timeout: Duration,
    /// Number of passes over all servers; at least one.
    attempts: u32,
    tcp_only: bool,
}

impl Resolver {
    /// Uses `/etc/resolv.conf`. Invalid lines are ignored, and without the file the local host is queried.
    pub fn of_this_machine() -> Resolver {
        Resolver::new(&fs::read(SETTINGS).unwrap_or_default())
    }

    /// Like [`Resolver::of_this_machine`], with the environment variables that only the C library reads.
    pub fn of_the_c_library() -> Resolver {
        let mut settings = fs::read(SETTINGS).unwrap_or_default();
        for (variable, keyword) in [("LOCALDOMAIN", "search"), ("RES_OPTIONS", "options")] {
            if let Ok(value) = std::env::var(variable) {
                settings.extend(format!("\n{keyword} {value}").bytes());
            }
        }
        Resolver::new(&settings)
    }

    /// Queries these servers, and ignores `/etc/resolv.conf`.
    pub fn asking(servers: Vec<SocketAddr>) -> Resolver {
        Resolver { servers, ..Resolver::new(b"search .\n") }
    }

    fn new(settings: &[u8]) -> Resolver {
        let (config, _) = Config::parse_with_errors(settings);
        let servers = config.get_nameservers_or_local();
        let addresses = servers.iter().take(SERVERS_MAX).filter_map(|server| {
            // Parse the text form, because an IPv6 address may have a zone.
            (server.to_string().as_str(), PORT).to_socket_addrs().ok()?.next()
        });
        let mut search: Vec<String> = config.get_last_search_or_domain().map(|domain| rooted(domain)).collect();
        if search.is_empty() {
            search.extend(config.get_system_domain().map(|domain| rooted(&domain)));
        }
        search.retain(|domain| domain != ".");
        Resolver {
            servers: addresses.collect(),
            search,
            ndots: (config.ndots as usize).min(NDOTS_MAX),
            timeout: Duration::from_secs(config.timeout.max(1).into()),
            attempts: config.attempts.max(1),
            tcp_only: config.use_vc,
        }
    }

    /// The records of `_service._tcp.domain`, in the order of the response; at least one.
    ///
    /// # Errors
    /// There are no records, or no server gave a usable response.
    pub async fn services(&self, service: &str, domain: &str) -> Result<Vec<Service>, LookupError> {
        let name = format!("_{service}._tcp.{domain}");
        let failed = |(server, reason)| LookupError { name: name.clone(), server, reason };
        if !is_domain_name(&name) {
            return Err(failed((None, Reason::NoSuchHost)));
        }
        let mut result = Err((None, Reason::NoSuchHost));
        for candidate in self.candidates(&name) {
            result = self.ask(&candidate, TYPE::SRV, service_of).await;
            if result.is_ok() {
                break;
            }
        }
        let services = result.map_err(failed)?;
        if services.iter().all(|service| is_domain_name(&service.target)) {
            Ok(services)
        } else {
            Err(LookupError { name: domain.to_owned(), server: None, reason: Reason::InvalidTarget })
        }
    }

    /// The IPv4 and IPv6 addresses of the first name in the search order that has any. Empty if the servers know none.
    ///
    /// # Errors
    /// Any query up to that name has failed, so addresses may be missing.
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, LookupError> {
        let mut addresses = Vec::new();
        for name in self.candidates(host) {
            let (v4, v6) = tokio::join!(self.ask(&name, TYPE::A, address_of), self.ask(&name, TYPE::AAAA, address_of));
            for result in [v4, v6] {
                match result {
                    Ok(found) => addresses.extend(found),
                    Err((_, Reason::NoSuchHost)) => {}
                    Err((server, reason)) => return Err(LookupError { name, server, reason }),
                }
            }
            if !addresses.is_empty() {
                break;
            }
        }
        Ok(addresses)
    }

    /// The fully qualified names to query, in order.
    fn candidates(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let mut names: Vec<String> = self.search.iter().map(|suffix| format!("{name}.{suffix}")).collect();
        let first = name.matches('.').count() >= self.ndots;
        names.insert(if first { 0 } else { names.len() }, format!("{name}."));
        names.retain(|name| name.len() <= NAME_LENGTH_MAX);
        names
    }

    /// Queries the servers one at a time until one gives a definitive response.
    async fn ask<T>(
        &self,
        name: &str,
        kind: TYPE,
        read: fn(&RData<'_>) -> Option<T>,
    ) -> Result<Vec<T>, (Option<SocketAddr>, Reason)> {
        let question = Question::new(name, kind).ok_or((None, Reason::NoSuchHost))?;
        let mut last = (None, Reason::NoSuchHost);
        for server in (0..self.attempts).flat_map(|_| &self.servers) {
            let response = exchange::exchange(*server, &question, self.timeout, self.tcp_only).await;
            match response.map_err(Reason::from).and_then(|response| parse_response(&response, read)) {
                Ok(records) => return Ok(records),
                Err(Reason::NoSuchHost) => return Err((Some(*server), Reason::NoSuchHost)),
                Err(reason) => last = (Some(*server), reason),
            }
        }
        Err(last)
    }
}

fn service_of(record: &RData<'_>) -> Option<Service> {
    let RData::SRV(record) = record else { return None };
    let target = rooted(&record.target.to_string());
    Some(Service { priority: record.priority, weight: record.weight, target, port: record.port })
}

fn address_of(record: &RData<'_>) -> Option<IpAddr> {
    match record {
        RData::A(record) => Some(IpAddr::V4(record.address.into())),
        RData::AAAA(record) => Some(IpAddr::V6(record.address.into())),
        _ => None,
    }
}

/// The records in a response that `read` accepts. The others are the CNAMEs that led to them.
fn parse_response<T>(response: &[u8], read: fn(&RData<'_>) -> Option<T>) -> Result<Vec<T>, Reason> {
    let response = Packet::parse(response).map_err(|_| Reason::Malformed)?;
    let knows = PacketFlag::AUTHORITATIVE_ANSWER | PacketFlag::RECURSION_AVAILABLE;
    match response.rcode() {
        RCODE::NameError => return Err(Reason::NoSuchHost),
        RCODE::NoError => {}
        _ => return Err(Reason::Misbehaving),
    }
    let additional = response.opt().is_some() || !response.additional_records.is_empty();
    match response.answers.iter().filter_map(|record| read(&record.rdata)).collect::<Vec<T>>() {
        found if !found.is_empty() => Ok(found),
        _ if response.answers.is_empty() && !additional && !has_any(&response, knows) => Err(Reason::LameReferral),
        _ => Err(Reason::NoSuchHost),
    }
}

fn has_any(packet: &Packet<'_>, flags: PacketFlag) -> bool {
    flags.iter().any(|flag| packet.has_flags(flag))
}

fn rooted(domain: &str) -> String {
    if domain.ends_with('.') { domain.to_owned() } else { format!("{domain}.") }
}

/// Go's rule for a valid name: labels of letters, digits, inner hyphens and underscores; not only digits.
fn is_domain_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_LENGTH_MAX).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    let inner = name.strip_suffix('.').unwrap_or(name);
    name == "."
        || inner.len() < NAME_LENGTH_MAX
            && inner.split('.').all(is_label)
            && inner.bytes().any(|byte| !byte.is_ascii_digit() && byte != b'.')
}

#[cfg(test)]
mod tests {
    use simple_dns::rdata::SRV;
    use simple_dns::{CLASS, Name, ResourceRecord};

    use super::*;

    fn addresses(resolver: &Resolver) -> Vec<String> {
        resolver.servers.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn invalid_settings_are_ignored_and_valid_ones_are_read() {
        let text = "nameserver 192.0.2.1\nbogus line\nnameserver 2001:db8::1\nnameserver xyz\nnameserver 192.0.2.3\n\
                    nameserver 192.0.2.4\nsearch a.test . b.test.\noptions ndots:40 timeout:0 attempts:0 use-vc bogus:1\n";
        let resolver = Resolver::new(text.as_bytes());
        assert_eq!(addresses(&resolver), ["192.0.2.1:53", "[2001:db8::1]:53", "192.0.2.3:53"]);
        assert_eq!(resolver.search, ["a.test.", "b.test."]);
        assert_eq!((resolver.ndots, resolver.timeout, resolver.attempts), (15, Duration::from_secs(1), 1));
        assert!(resolver.tcp_only);
        let resolver = Resolver::new(b"");
        assert_eq!(addresses(&resolver), ["127.0.0.1:53", "[::1]:53"]);
        assert_eq!((resolver.ndots, resolver.timeout, resolver.attempts), (1, Duration::from_secs(5), 2));
    }

    #[test]
    fn a_name_with_enough_dots_is_tried_without_search_domains_first() {
        let resolver = |ndots| Resolver::new(format!("search s.test\noptions ndots:{ndots}\n").as_bytes());
        assert_eq!(resolver(1).candidates("_a._tcp.d"), ["_a._tcp.d.", "_a._tcp.d.s.test."]);
        assert_eq!(resolver(3).candidates("_a._tcp.d"), ["_a._tcp.d.s.test.", "_a._tcp.d."]);
        assert_eq!(resolver(3).candidates("_a._tcp.d."), ["_a._tcp.d."]);
        let long = ["x".repeat(62).as_str(); 4].join(".");
        assert_eq!(resolver(1).candidates(&long), [format!("{long}.")]);
    }

    #[test]
    fn names_are_validated_as_in_go() {
        for name in [".", "a", "_x._tcp.example.test.", "1.a", "a-b", &["x".repeat(63).as_str(); 3].join(".")] {
            assert!(is_domain_name(name), "{name}");
        }
        for name in
            ["", "a..b", "-a", "a-.b", "a b", "ä", "1.2", &"x".repeat(64), &["x".repeat(63).as_str(); 4].join(".")]
        {
            assert!(!is_domain_name(name), "{name}");
        }
    }

    fn parsed(rcode: RCODE, flags: PacketFlag, targets: &[&str]) -> Result<Vec<Service>, Reason> {
        let mut packet = Packet::new_reply(1);
        *packet.rcode_mut() = rcode;
        packet.set_flags(flags);
        packet.answers = targets
            .iter()
            .map(|target| {
                let record = SRV { priority: 1, weight: 2, port: 2379, target: Name::new(target).unwrap() };
                ResourceRecord::new(Name::new("_a._tcp.d").unwrap(), CLASS::IN, 60, RData::SRV(record))
            })
            .collect();
        parse_response(&packet.build_bytes_vec().unwrap(), service_of)
    }

    #[test]
    fn responses_are_classified_as_in_go() {
        let own = PacketFlag::AUTHORITATIVE_ANSWER;
        let service = |target: &str| Service { priority: 1, weight: 2, target: target.into(), port: 2379 };
        assert_eq!(parsed(RCODE::NoError, own, &["m1.d", "m2.d"]).unwrap(), [service("m1.d."), service("m2.d.")]);
        assert!(matches!(parsed(RCODE::NameError, own, &[]), Err(Reason::NoSuchHost)));
        assert!(matches!(parsed(RCODE::NoError, own, &[]), Err(Reason::NoSuchHost)));
        assert!(matches!(parsed(RCODE::NoError, PacketFlag::RECURSION_AVAILABLE, &[]), Err(Reason::NoSuchHost)));
        assert!(matches!(parsed(RCODE::NoError, PacketFlag::empty(), &[]), Err(Reason::LameReferral)));
        assert!(matches!(parsed(RCODE::ServerFailure, own, &[]), Err(Reason::Misbehaving)));
        assert!(matches!(parsed(RCODE::Refused, own, &["m1.d"]), Err(Reason::Misbehaving)));
        assert!(matches!(parse_response(b"short", service_of), Err(Reason::Malformed)));
    }
}
