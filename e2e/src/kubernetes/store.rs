//! The store of the API server: one member with TLS, which requires client certificates. Quorate and etcd have the same flags, so both can
//! be used.

use std::fs;
use std::path::PathBuf;

use quorate_harness::member_flags;

use super::error::{Result, io};
use super::layout::Layout;
use super::process::Program;
use super::tools::{Tools, workspace_program};

pub const CLIENT_URL: &str = "https://127.0.0.1:2379";
const PEER_URL: &str = "https://127.0.0.1:2380";
/// Both stores log this text when they serve.
const READY: &str = "ready to serve client requests";

/// The server that stores the cluster's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Store {
    /// This workspace's `quorate`.
    #[default]
    Quorate,
    /// etcd from the cache, for comparisons.
    Etcd,
}

impl Store {
    fn program(self, tools: &Tools) -> Result<PathBuf> {
        match self {
            Self::Quorate => workspace_program("quorate"),
            Self::Etcd => tools.program("etcd"),
        }
    }

    pub fn command(self, tools: &Tools, layout: &Layout) -> Result<Program> {
        let data = layout.store_data().join("data");
        let pki = |file: &str| layout.pki(file).display().to_string();
        let history = (self == Self::Quorate).then_some("--history-retention=1h");
        let member = member_flags("store", &data, CLIENT_URL, PEER_URL, PEER_URL);
        Ok(Program::new("store", self.program(tools)?).arguments(history).arguments(member).arguments([
            format!("--initial-cluster=store={PEER_URL}"),
            format!("--cert-file={}", pki("store.crt")),
            format!("--key-file={}", pki("store.key")),
            format!("--trusted-ca-file={}", pki("store-ca.crt")),
            "--client-cert-auth".to_owned(),
            format!("--peer-cert-file={}", pki("store.crt")),
            format!("--peer-key-file={}", pki("store.key")),
            format!("--peer-trusted-ca-file={}", pki("store-ca.crt")),
            "--peer-client-cert-auth".to_owned(),
        ]))
    }
}

/// How often the log says that the store serves, over all its starts.
pub fn times_ready(layout: &Layout) -> Result<usize> {
    let log = layout.log("store");
    match fs::read_to_string(&log) {
        Ok(text) => Ok(text.matches(READY).count()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(io("read", log)(error)),
    }
}
