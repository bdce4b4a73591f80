//! One user's requests to the API server, read from its audit log.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

use serde::Deserialize;

use super::error::{Result, io};
use super::layout::Layout;

/// A completed request. Watches are logged when they end.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    pub verb: String,
    #[serde(rename = "requestURI")]
    pub uri: String,
    /// `None` for requests that are about no object, such as for the API's groups.
    #[serde(default)]
    pub object_ref: Option<ObjectRef>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ObjectRef {
    pub resource: String,
    /// Empty for objects of no namespace, and for requests that are about all namespaces.
    pub namespace: String,
    pub name: String,
}

impl Request {
    /// The namespace of the requested object.
    pub fn namespace(&self) -> &str {
        self.object_ref.as_ref().map_or("", |object| &object.namespace)
    }
}

/// The log, as far as it was read.
#[derive(Debug)]
pub struct AuditLog {
    path: PathBuf,
    read: u64,
}

impl AuditLog {
    /// From its present end on.
    pub(super) fn from_now(layout: &Layout) -> Result<Self> {
        let mut log = Self { path: layout.log("audit"), read: 0 };
        log.read_new()?;
        Ok(log)
    }

    /// The requests that were logged since the last call.
    pub fn read_new(&mut self) -> Result<Vec<Request>> {
        let mut text = String::new();
        let mut read = || {
            let mut file = File::open(&self.path)?;
            file.seek(SeekFrom::Start(self.read))?;
            file.read_to_string(&mut text)
        };
        read().map_err(io("read", &self.path))?;
        // The last line may be written right now.
        let complete = text.rfind('\n').map_or(0, |end| end + 1);
        self.read += complete as u64;
        let path = &self.path;
        let parse = |line| serde_json::from_str(line).map_err(|error| io("understand", path)(error.into()));
        text[..complete].lines().map(parse).collect()
    }
}

/// API server flags that audit only this user's requests. Each request is logged before its response is sent.
pub(super) fn arguments(layout: &Layout, user: Option<&str>) -> Result<Vec<String>> {
    let Some(user) = user else { return Ok(Vec::new()) };
    let policy = layout.root().join("run/audit-policy.yaml");
    fs::write(&policy, policy_for(user)).map_err(io("write", &policy))?;
    Ok(vec![
        format!("--audit-policy-file={}", policy.display()),
        format!("--audit-log-path={}", layout.log("audit").display()),
        "--audit-log-mode=blocking".to_owned(),
        // In megabytes: far more than a test needs, so that the log is never rotated.
        "--audit-log-maxsize=100000".to_owned(),
    ])
}

fn policy_for(user: &str) -> String {
    format!(
        "apiVersion: audit.k8s.io/v1\n\
         kind: Policy\n\
         omitStages: [RequestReceived, ResponseStarted]\n\
         rules:\n\
         - {{level: Metadata, users: [\"{user}\"]}}\n\
         - {{level: None}}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_read_once_and_only_as_complete_lines() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(dir.path()).unwrap();
        let line = |namespace: &str| {
            format!(
                "{{\"kind\":\"Event\",\"level\":\"Metadata\",\"verb\":\"get\",\"requestURI\":\"/api\",\
                 \"objectRef\":{{\"resource\":\"pods\",\"namespace\":\"{namespace}\",\"apiVersion\":\"v1\"}}}}\n"
            )
        };
        fs::write(layout.log("audit"), line("before")).unwrap();
        let mut log = AuditLog::from_now(&layout).unwrap();
        let all = line("before") + &line("team") + "{\"verb\":\"get\",\"requestURI\":\"/apis\"}\n" + &line("late");
        fs::write(layout.log("audit"), &all[..all.len() - 1]).unwrap();
        let found: Vec<String> = log.read_new().unwrap().iter().map(|one| one.namespace().to_owned()).collect();
        assert_eq!(found, ["team", ""]);
        fs::write(layout.log("audit"), &all).unwrap();
        let found: Vec<String> = log.read_new().unwrap().iter().map(|one| one.namespace().to_owned()).collect();
        assert_eq!(found, ["late"]);
        assert!(log.read_new().unwrap().is_empty());
    }
}
