//! Builds the TLS settings of the client, peer and admin planes, and the operator's token setting, from the flags.

use std::path::{Path, PathBuf};

use super::error::Error;
use super::parse::Values;
use super::tls::{self, CIPHER_SUITES, CIPHER_SUITES_TLS13, CIPHER_SUITES_WEAK, Version};
use super::url::Url;
use super::{Admin, AdminAccess, Owner, Warning};

pub fn protocol(values: &Values, warnings: &mut Vec<Warning>) -> Result<tls::Protocol, Error> {
    protocol_of(
        (&values.text("tls-min-version"), &values.text("tls-max-version")),
        &values.list("cipher-suites"),
        warnings,
    )
}

/// The protocol for these names of the oldest and the newest version, and of cipher suites.
pub(crate) fn protocol_of(
    (min, max): (&str, &str),
    given: &[String],
    warnings: &mut Vec<Warning>,
) -> Result<tls::Protocol, Error> {
    let mut min = match min {
        "TLS1.3" => Version::Tls13,
        _ => Version::Tls12,
    };
    let max = match max {
        "TLS1.2" => Version::Tls12,
        _ => Version::Tls13,
    };
    if min > max {
        return Err(Error::TlsVersions { min: min.name(), max: max.name() });
    }
    if min == Version::Tls13 && !given.is_empty() {
        return Err(Error::CipherSuitesTls13);
    }
    let (mut cipher_suites, mut left_out) = (Vec::new(), Vec::new());
    for name in given {
        // The names that Go gave these two suites before they had a standard.
        let standard = match name.as_str() {
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" => "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
            name => name,
        };
        match CIPHER_SUITES.iter().find(|suite| suite.0 == standard) {
            Some(suite) => cipher_suites.push(*suite),
            None if CIPHER_SUITES_TLS13.contains(&standard) => {}
            None if CIPHER_SUITES_WEAK.contains(&standard) => left_out.push(name.clone()),
            None => return Err(unknown_suites(name)),
        }
    }
    if cipher_suites.is_empty() && !given.is_empty() {
        if max == Version::Tls12 || left_out.len() == given.len() {
            return Err(unknown_suites(&given.join(",")));
        }
        // No suite of TLS 1.2 is requested.
        min = Version::Tls13;
    }
    if !left_out.is_empty() {
        warnings.push(Warning::CipherSuites { left_out: left_out.join(", ") });
    }
    Ok(tls::Protocol { min, max, cipher_suites })
}

fn unknown_suites(name: &str) -> Error {
    Error::CipherSuite { name: name.to_owned(), known: CIPHER_SUITES.map(|suite| suite.0).join(", ") }
}

/// The certificate and key from these two flags. Setting only one of them is an error.
fn pair(values: &Values, cert: &'static str, key: &'static str) -> Result<Option<tls::Pair>, Error> {
    match (values.path(cert), values.path(key)) {
        (Some(certificate), Some(key)) => Ok(Some(tls::Pair { certificate, key })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(Error::Pair { name: cert, missing: key }),
        (None, Some(_)) => Err(Error::Pair { name: key, missing: cert }),
    }
}

/// The values of two mutually exclusive flags.
fn allowed_names(
    values: &Values,
    common: &'static str,
    hosts: &'static str,
) -> Result<(Vec<String>, Vec<String>), Error> {
    let names = (values.list(common), values.list(hosts));
    if names.0.is_empty() || names.1.is_empty() { Ok(names) } else { Err(Error::Exclusive(common, hosts)) }
}

/// Flags that restrict client certificates. They have no effect without a CA.
const CLIENT_CERTIFICATE_RULES: [&str; 3] =
    ["client-crl-file", "client-cert-allowed-cn", "client-cert-allowed-hostname"];
/// Flags that restrict peer certificates or select the certificate presented to peers.
const PEER_CERTIFICATE_RULES: [&str; 4] =
    ["peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-client-cert-file"];

/// Flags that restrict incoming peers. They have no effect if peers present no certificate.
const PEER_CALLER_RULES: [&str; 3] = ["peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"];

/// Rejects flags that would have no effect without `missing`. A server that is configured to require certificates must
/// never run without them.
fn reject_without(values: &Values, missing: &'static str, names: &[&'static str]) -> Result<(), Error> {
    match names.iter().find(|name| values.is_given(name)) {
        Some(name) => Err(Error::Requires { name, missing }),
        None => Ok(()),
    }
}

/// The subdirectory of the data directory for self-signed key pairs, as in etcd.
const SELF_SIGNED: &str = "fixtures";

/// The self-signed key pair that `flag` requests, for the hosts of these URLs. Explicitly configured files take
/// precedence.
fn self_signed(
    values: &Values,
    plane: &'static str,
    flag: &'static str,
    given: Option<&tls::Pair>,
    data_dir: &Path,
    urls: &[&[Url]],
    warnings: &mut Vec<Warning>,
) -> Result<Option<(tls::Pair, tls::SelfSigned)>, Error> {
    if !values.bool(flag) {
        return Ok(None);
    }
    if given.is_some() {
        warnings.push(Warning::SelfSignedIgnored { plane });
        return Ok(None);
    }
    let validity_years = values.uint32("self-signed-cert-validity");
    if validity_years == 0 {
        return Err(Error::SelfSignedValidity);
    }
    let mut hosts = Vec::new();
    for (host, _) in urls.iter().copied().flatten().filter_map(Url::host_port) {
        if !hosts.iter().any(|known| known == host) {
            hosts.push(host.to_owned());
        }
    }
    let dir = data_dir.join(SELF_SIGNED).join(plane);
    let pair = tls::Pair { certificate: dir.join("cert.pem"), key: dir.join("key.pem") };
    Ok(Some((pair, tls::SelfSigned { hosts, validity_years })))
}

/// TLS flags for a plane without a TLS address have no effect, as in etcd. A warning is logged for each address.
fn ignore_tls_flags(
    values: &Values,
    plane: &'static str,
    flags: &PlaneFlags,
    urls: &[Url],
    warnings: &mut Vec<Warning>,
) -> Result<(), Error> {
    if values.bool(flags.self_signed) && values.uint32("self-signed-cert-validity") == 0 {
        return Err(Error::SelfSignedValidity);
    }
    if flags.files.iter().any(|name| values.is_given(name)) {
        warn_unused(plane, urls, warnings);
    }
    if values.bool(flags.callers) {
        let open = urls.iter().map(|url| Warning::CallersUnverified { plane, flag: flags.callers, url: url.clone() });
        warnings.extend(open);
    }
    Ok(())
}

/// The flags of a plane that have no effect without TLS.
struct PlaneFlags {
    self_signed: &'static str,
    /// The flag that requires client certificates.
    callers: &'static str,
    files: &'static [&'static str],
}

const CLIENT_FLAGS: PlaneFlags = PlaneFlags {
    self_signed: "auto-tls",
    callers: "client-cert-auth",
    files: &[
        "cert-file",
        "key-file",
        "trusted-ca-file",
        "client-crl-file",
        "client-cert-allowed-cn",
        "client-cert-allowed-hostname",
    ],
};

const PEER_FLAGS: PlaneFlags = PlaneFlags {
    self_signed: "peer-auto-tls",
    callers: "peer-client-cert-auth",
    files: &[
        "peer-cert-file",
        "peer-key-file",
        "peer-client-cert-file",
        "peer-client-key-file",
        "peer-trusted-ca-file",
        "peer-crl-file",
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
    ],
};

pub fn client_tls(
    values: &Values,
    protocol: &tls::Protocol,
    data_dir: &Path,
    warnings: &mut Vec<Warning>,
) -> Result<Option<tls::Files>, Error> {
    let urls = ["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"].map(|name| values.urls(name));
    let Some(secure) = urls.iter().flatten().find(|url| url.is_tls()) else {
        return ignore_tls_flags(values, "client", &CLIENT_FLAGS, &urls[..2].concat(), warnings).map(|()| None);
    };
    let server = pair(values, "cert-file", "key-file")?;
    let trusted_ca = values.path("trusted-ca-file");
    if values.bool("client-cert-auth") && trusted_ca.is_none() {
        return Err(Error::Requires { name: "client-cert-auth", missing: "trusted-ca-file" });
    }
    let made = self_signed(values, "client", "auto-tls", server.as_ref(), data_dir, &[&urls[0], &urls[1]], warnings)?;
    if let Some((server, made)) = made {
        // etcd would accept every client here. A server that is configured to require certificates must never run
        // without them.
        reject_without(values, "cert-file", &["client-cert-auth", "trusted-ca-file"])?;
        reject_without(values, "cert-file", &CLIENT_CERTIFICATE_RULES)?;
        warn_unused("client", &urls[0], warnings);
        return Ok(Some(tls::Files::self_signed(server, made, protocol)));
    }
    let Some(server) = server else {
        let (cert, key) = ("cert-file", "key-file");
        return Err(Error::TlsFilesMissing { plane: "client", url: secure.clone(), cert, key });
    };
    if trusted_ca.is_none() {
        reject_without(values, "trusted-ca-file", &CLIENT_CERTIFICATE_RULES)?;
    }
    warn_unused("client", &urls[0], warnings);
    let (allowed_common_names, allowed_hostnames) =
        allowed_names(values, "client-cert-allowed-cn", "client-cert-allowed-hostname")?;
    Ok(Some(tls::Files {
        client: server.clone(),
        server,
        trusted_ca,
        revoked: values.path("client-crl-file"),
        allowed_common_names,
        allowed_hostnames,
        protocol: protocol.clone(),
        self_signed: None,
        machines_ca: None,
    }))
}

fn warn_unused(plane: &'static str, urls: &[Url], warnings: &mut Vec<Warning>) {
    for url in urls.iter().filter(|url| !url.is_tls()) {
        warnings.push(Warning::TlsUnused { plane, url: url.clone() });
    }
}

pub fn peer_tls(
    values: &Values,
    protocol: &tls::Protocol,
    data_dir: &Path,
    warnings: &mut Vec<Warning>,
) -> Result<Option<tls::Files>, Error> {
    let (allowed_common_names, allowed_hostnames) =
        allowed_names(values, "peer-cert-allowed-cn", "peer-cert-allowed-hostname")?;
    let urls = values.urls("listen-peer-urls");
    // A proxy listens for no peers, but connects to members with these files.
    let is_for_proxy = values.text("proxy") != "off" && values.is_given("peer-cert-file");
    let Some(secure) = urls.iter().find(|url| url.is_tls() || is_for_proxy) else {
        return ignore_tls_flags(values, "peer", &PEER_FLAGS, &urls, warnings).map(|()| None);
    };
    let server = pair(values, "peer-cert-file", "peer-key-file")?;
    let client = pair(values, "peer-client-cert-file", "peer-client-key-file")?;
    let trusted_ca = values.path("peer-trusted-ca-file");
    if let Some((server, made)) =
        self_signed(values, "peer", "peer-auto-tls", server.as_ref(), data_dir, &[&urls], warnings)?
    {
        reject_without(values, "peer-cert-file", &["peer-client-cert-auth", "peer-trusted-ca-file"])?;
        reject_without(values, "peer-cert-file", &PEER_CERTIFICATE_RULES)?;
        return Ok(Some(tls::Files::self_signed(server, made, protocol)));
    }
    let Some(server) = server else {
        let (cert, key) = ("peer-cert-file", "peer-key-file");
        return Err(Error::TlsFilesMissing { plane: "peer", url: secure.clone(), cert, key });
    };
    let (trusted_ca, machines_ca) = match trusted_ca {
        Some(given) => (given, None),
        None => {
            let (found, callers) = machines_ca(values, secure)?;
            warnings.push(Warning::MachinesCa { path: found.clone(), callers });
            (found, Some(callers))
        }
    };
    Ok(Some(tls::Files {
        client: client.unwrap_or_else(|| server.clone()),
        server,
        trusted_ca: Some(trusted_ca),
        revoked: values.path("peer-crl-file"),
        allowed_common_names,
        allowed_hostnames,
        protocol: protocol.clone(),
        self_signed: None,
        machines_ca,
    }))
}

/// Without a peer CA, etcd trusts the system CAs, and requires certificates from incoming peers only if configured to.
fn machines_ca(values: &Values, url: &Url) -> Result<(PathBuf, tls::Callers), Error> {
    let callers = match values.bool("peer-client-cert-auth") {
        true => tls::Callers::WithCertificate,
        false => tls::Callers::Anyone,
    };
    if callers == tls::Callers::Anyone {
        reject_without(values, "peer-trusted-ca-file", &PEER_CALLER_RULES)?;
    }
    tls::machines_ca().map(|path| (path, callers)).ok_or_else(|| Error::PeerCaMissing(url.clone()))
}

pub fn admin(values: &Values, protocol: &tls::Protocol) -> Result<Option<Admin>, Error> {
    let urls = values.urls("listen-admin-urls");
    let server = pair(values, "admin-cert-file", "admin-key-file")?;
    let trusted_ca = values.path("admin-trusted-ca-file");
    let token = values.path("admin-token-file");
    let owner = owner(values)?;
    if urls.is_empty() {
        for (given, name) in [
            (server.is_some(), "admin-cert-file"),
            (trusted_ca.is_some(), "admin-trusted-ca-file"),
            (token.is_some(), "admin-token-file"),
            (owner.is_some(), "owner-uid"),
        ] {
            if given {
                return Err(Error::Requires { name, missing: "listen-admin-urls" });
            }
        }
        return Ok(None);
    }
    if token.is_some() && trusted_ca.is_some() {
        return Err(Error::Exclusive("admin-token-file", "admin-trusted-ca-file"));
    }
    let secure = urls.iter().all(Url::is_tls);
    if !secure && urls.iter().any(Url::is_tls) {
        return Err(Error::MixedSchemes("listen-admin-urls"));
    }
    let tls = match (secure, server) {
        (false, _) => None,
        (true, Some(server)) => Some(tls::Files {
            client: server.clone(),
            server,
            trusted_ca: trusted_ca.clone(),
            revoked: None,
            allowed_common_names: Vec::new(),
            allowed_hostnames: Vec::new(),
            protocol: protocol.clone(),
            self_signed: None,
            machines_ca: None,
        }),
        (true, None) => {
            let (cert, key) = ("admin-cert-file", "admin-key-file");
            return Err(Error::TlsFilesMissing { plane: "admin", url: urls[0].clone(), cert, key });
        }
    };
    let access = match (token, tls, trusted_ca) {
        (Some(file), tls, _) => AdminAccess::Token { file, tls },
        (None, Some(tls), Some(_)) => AdminAccess::MutualTls(tls),
        _ => return Err(Error::AdminUnprotected),
    };
    Ok(Some(Admin { urls, access, owner }))
}

fn owner(values: &Values) -> Result<Option<Owner>, Error> {
    let (uid, name) = (values.text("owner-uid"), values.text("owner-name"));
    match (uid.is_empty(), name.is_empty()) {
        (true, true) => Ok(None),
        (false, true) => Err(Error::Requires { name: "owner-uid", missing: "owner-name" }),
        (true, false) => Err(Error::Requires { name: "owner-name", missing: "owner-uid" }),
        (false, false) => Ok(Some(Owner { uid, name })),
    }
}
