//! The certificates of a run. There is one CA for peers and one for clients. Every member has a certificate from each,
//! and the clients have one.

use std::fs;
use std::path::{Path, PathBuf};

use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::switch::address;
use super::{Error, longlived};
use crate::authority::{Authority, Issued};

/// The files of a run's certificates, and the configuration of its clients.
pub struct Tls {
    dir: PathBuf,
    pub clients: ClientTlsConfig,
    /// The certificate of clients that run as separate processes.
    pub certificate: longlived::Certificate,
}

impl Tls {
    /// Creates the directory and writes the files for `members` members into it.
    pub fn make(dir: PathBuf, members: usize) -> Result<Tls, Error> {
        fs::create_dir(&dir).map_err(crate::crash::Error::io("create", &dir))?;
        let (peers, clients) = (Authority::new("chaos peers")?, Authority::new("chaos clients")?);
        write(&dir.join("peer-ca.crt"), &peers.certificate())?;
        write(&dir.join("client-ca.crt"), &clients.certificate())?;
        // In a shared network members connect from each other's addresses, and a real etcd compares these with the certificate. So each
        // certificate has all addresses.
        let all: Vec<String> = (0..members).map(|member| address(member).to_string()).collect();
        for member in 0..members {
            let name = format!("m{}", member + 1);
            let names = vec![address(member).to_string()];
            write_issued(&dir, &format!("{name}-peer"), &peers.issue(&name, None, all.clone())?)?;
            write_issued(&dir, &format!("{name}-server"), &clients.issue(&name, None, names)?)?;
        }
        let client = clients.issue("chaos", None, Vec::new())?;
        write_issued(&dir, "clients", &client)?;
        let certificate = longlived::Certificate {
            authority: dir.join("client-ca.crt"),
            certificate: dir.join("clients.crt"),
            key: dir.join("clients.key"),
        };
        let clients = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(clients.certificate()))
            .identity(Identity::from_pem(&client.certificate, &client.key));
        Ok(Tls { dir, clients, certificate })
    }

    /// The flags that give a member its certificates and make it require those of others.
    pub fn flags(&self, name: &str) -> Vec<String> {
        let file = |flag: &str, file: String| format!("--{flag}={}", self.dir.join(file).display());
        vec![
            file("cert-file", format!("{name}-server.crt")),
            file("key-file", format!("{name}-server.key")),
            file("trusted-ca-file", "client-ca.crt".into()),
            "--client-cert-auth".into(),
            file("peer-cert-file", format!("{name}-peer.crt")),
            file("peer-key-file", format!("{name}-peer.key")),
            file("peer-trusted-ca-file", "peer-ca.crt".into()),
            "--peer-client-cert-auth".into(),
        ]
    }
}

fn write_issued(dir: &Path, name: &str, issued: &Issued) -> Result<(), Error> {
    write(&dir.join(format!("{name}.crt")), &issued.certificate)?;
    write(&dir.join(format!("{name}.key")), &issued.key)
}

fn write(path: &Path, text: &str) -> Result<(), Error> {
    crate::kubernetes::write_secret(path, text).map_err(|error| {
        let source = std::io::Error::other(error.to_string());
        crate::crash::Error::Io { doing: "write", path: path.to_owned(), source }.into()
    })
}
