//! Arranges the endpoints, credentials and port-forwarding with which `quoratectl` reaches a cluster.

use std::fs::File;
use std::io::{Seek, Write};
use std::os::fd::AsRawFd;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::cluster::{Cluster, text};
use super::error::Error;
use super::forward::PortForward;
use crate::client::tunnel;
use crate::flags::{Flag, Kind, Parsed, flag};

pub(super) const MEMBER: Flag = flag("member", Kind::Text(""), "use only this member (default all of them)");
pub(super) const SECRET: Flag = flag(
    "secret",
    Kind::Text(""),
    "take the credentials from this Secret, such as a QuorateUser's (default NAME-client-tls)",
);

/// Global flags of `quoratectl`, by name.
pub(super) struct Connection {
    pub flags: Vec<(&'static str, String)>,
    /// The credentials. The files have no name, so that nothing is left of them if the process is killed.
    _files: Vec<File>,
}

impl Connection {
    /// With `only_one`, the best member is the only endpoint.
    pub(super) fn arrange(cluster: &Cluster, parsed: &Parsed, only_one: bool) -> Result<Self, Error> {
        let has_tls = cluster.spec()["tls"]["client"]["mode"] != "Disabled";
        let domain = format!("{}-peers.{}.svc", cluster.name(), cluster.namespace());
        let mut pods = match parsed.text(&MEMBER) {
            "" => pods(cluster)?,
            member => vec![cluster.member(member)?],
        };
        pods.truncate(if only_one { 1 } else { usize::MAX });
        let endpoints: Vec<String> =
            pods.iter().map(|pod| format!("http{}://{pod}.{domain}:2379", if has_tls { "s" } else { "" })).collect();
        // Starting kubectl may take seconds.
        let mut flags = vec![
            ("endpoints", endpoints.join(",")),
            ("dial-timeout", "10s".to_owned()),
            ("command-timeout", "20s".to_owned()),
        ];
        let secret = match parsed.text(&SECRET) {
            "" if has_tls => cluster.kubectl.get(&[&format!("secret/{}-client-tls", cluster.name())])?,
            "" => Value::Null,
            name => cluster.kubectl.get(&[&format!("secret/{name}")])?,
        };
        let data = |key: &str| STANDARD.decode(secret["data"][key].as_str()?).ok();
        let mut files = Vec::new();
        for (flag, key) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
            let Some(content) = data(key) else { continue };
            let mut file = tempfile::tempfile()?;
            file.write_all(&content)?;
            file.rewind()?;
            flags.push((flag, format!("/dev/fd/{}", file.as_raw_fd())));
            files.push(file);
        }
        flags.extend(data("user").map(|user| ("user", String::from_utf8_lossy(&user).into_owned())));
        tunnel::install(PortForward { kubectl: cluster.kubectl.clone(), domain });
        Ok(Self { flags, _files: files })
    }
}

/// The members' pods, the ready ones first.
fn pods(cluster: &Cluster) -> Result<Vec<String>, Error> {
    let mut members: Vec<&Value> = cluster.members().iter().filter(|member| member["memberID"].is_string()).collect();
    members.sort_by_key(|member| (member["ready"] != true, member["voter"] != true));
    if members.is_empty() || cluster.status()["replicas"] == 0 {
        return Err(Error::Usage(format!(
            "{0} has no running member: see `kubectl quorate status {0}`",
            cluster.name()
        )));
    }
    Ok(members.iter().map(|member| text(&member["name"]).to_owned()).collect())
}
