//! TLS settings of a plane: files, allowed peers, versions and cipher suites. No file is read here.

use std::path::PathBuf;

/// Files and rules of one plane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    pub server: Pair,
    /// Presented on outgoing connections; the server's pair unless another was given.
    pub client: Pair,
    /// CAs that sign the other side; `None`: clients need no certificate.
    pub trusted_ca: Option<PathBuf>,
    /// Revoked certificates of the other side.
    pub revoked: Option<PathBuf>,
    /// Allowed common names of the other side; empty allows any.
    pub allowed_common_names: Vec<String>,
    /// Allowed names (SAN) of the other side; empty allows any.
    pub allowed_hostnames: Vec<String>,
    pub protocol: Protocol,
    /// If set, a self-signed server key pair is generated when it is missing.
    pub self_signed: Option<SelfSigned>,
    /// Set if `trusted_ca` holds the system CAs because no CA was configured. The value says who may connect.
    pub machines_ca: Option<Callers>,
}

/// Who may connect to a plane that has no dedicated CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    Anyone,
    /// Clients with a certificate from any system CA.
    WithCertificate,
}

/// Locations of the system CA bundle, in the order in which Go searches them.
const MACHINES_CAS: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The system CA bundle, if there is one. `SSL_CERT_FILE` overrides it.
pub fn machines_ca() -> Option<PathBuf> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    named.into_iter().chain(MACHINES_CAS.map(PathBuf::from)).find(|path| path.is_file())
}

impl Files {
    /// A plane with a self-signed key pair that does not verify the other side.
    pub fn self_signed(server: Pair, made: SelfSigned, protocol: &Protocol) -> Files {
        Files {
            client: server.clone(),
            server,
            trusted_ca: None,
            revoked: None,
            allowed_common_names: Vec::new(),
            allowed_hostnames: Vec::new(),
            protocol: protocol.clone(),
            self_signed: Some(made),
            machines_ca: None,
        }
    }
}

/// A self-signed key pair. It provides encryption, but authenticates the server only to clients that already have the
/// certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelfSigned {
    /// The names and addresses in the certificate.
    pub hosts: Vec<String>,
    /// At least 1. A year is 365 days, as in etcd.
    pub validity_years: u32,
}

/// Certificate and private key, PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    pub min: Version,
    pub max: Version,
    /// Suites of TLS 1.2 and their order; empty: all that are known.
    pub cipher_suites: Vec<CipherSuite>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    Tls12,
    Tls13,
}

impl Version {
    pub fn name(self) -> &'static str {
        match self {
            Version::Tls12 => "TLS1.2",
            Version::Tls13 => "TLS1.3",
        }
    }
}

/// A suite by its IANA name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CipherSuite(pub &'static str);

/// The suites that can be chosen: those of TLS 1.2 with forward secrecy and authenticated encryption.
pub const CIPHER_SUITES: [CipherSuite; 6] = [
    CipherSuite("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"),
    CipherSuite("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
    CipherSuite("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"),
    CipherSuite("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"),
    CipherSuite("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
    CipherSuite("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"),
];

/// The suites of TLS 1.3, which are always available.
pub const CIPHER_SUITES_TLS13: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// Other suites that Go supports. They lack forward secrecy or authenticated encryption.
pub const CIPHER_SUITES_WEAK: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];
