//! A git repository on this machine's loopback: its commits, and `git http-backend` behind a small web server, as Flux reads it by HTTP.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use quorate_e2e::kubernetes::run;
use quorate_fixtures::Error;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// Name of the repository, and the last part of its URL.
const NAME: &str = "clusters";
const BRANCH: &str = "main";
/// Maximum request size. It names revisions, and git reads all of it before it responds.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Ends the headers of a response.
const END: &[u8] = b"\r\n\r\n";
/// Whatever this machine's user has configured.
const SETTINGS: [&str; 3] = ["user.name=Quorate", "user.email=tests@quorate.io", "commit.gpgSign=false"];

pub struct Repository {
    root: TempDir,
    address: SocketAddr,
    server: JoinHandle<std::io::Result<()>>,
}

impl Repository {
    /// Makes an empty repository, and serves it.
    pub async fn serve() -> Result<Self, Error> {
        let root = tempfile::tempdir()?;
        run(Command::new("git").args(["init", "--quiet", "--initial-branch", BRANCH]).arg(root.path().join(NAME)))?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, served) = (listener.local_addr()?, Arc::<Path>::from(root.path()));
        let router = Router::new().fallback(move |request: Request| {
            let served = served.clone();
            async move { respond(&served, request).await.unwrap_or_else(|error| error_response(error.as_ref())) }
        });
        let server = tokio::spawn(async move { axum::serve(listener, router).await });
        Ok(Self { root, address, server })
    }

    pub fn url(&self) -> String {
        format!("http://{}/{NAME}", self.address)
    }

    /// Commits a file with this text. Returns the revision, as Flux calls it.
    pub fn commit(&self, file: &str, text: &str) -> Result<String, Error> {
        let path = self.dir().join(file);
        fs::create_dir_all(path.parent().ok_or("a file has a folder")?)?;
        fs::write(path, text)?;
        self.git(&["add", "--all"])?;
        self.git(&["commit", "--quiet", "--message", &format!("Change {file}")])?;
        self.revision()
    }

    /// Commits the removal of a file.
    pub fn remove(&self, file: &str) -> Result<String, Error> {
        self.git(&["rm", "--quiet", file])?;
        self.git(&["commit", "--quiet", "--message", &format!("Remove {file}")])?;
        self.revision()
    }

    /// Reverts the last commit.
    pub fn revert(&self) -> Result<String, Error> {
        self.git(&["revert", "--no-edit", "HEAD"])?;
        self.revision()
    }

    fn revision(&self) -> Result<String, Error> {
        Ok(format!("{BRANCH}@sha1:{}", self.git(&["rev-parse", "HEAD"])?.trim()))
    }

    fn git(&self, arguments: &[&str]) -> Result<String, Error> {
        let settings = SETTINGS.iter().flat_map(|setting| ["-c", *setting]);
        Ok(run(Command::new("git").arg("-C").arg(self.dir()).args(settings).args(arguments))?)
    }

    fn dir(&self) -> PathBuf {
        self.root.path().join(NAME)
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// Passes a request to git. It uses CGI (RFC 3875): variables, and a response that starts with its headers.
async fn respond(root: &Path, request: Request) -> Result<Response, Error> {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, REQUEST_BYTES_MAX).await?;
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut git = tokio::process::Command::new("git");
    git.arg("http-backend").env("GIT_PROJECT_ROOT", root).env("GIT_HTTP_EXPORT_ALL", "1");
    git.env("REQUEST_METHOD", head.method.as_str()).env("PATH_INFO", head.uri.path());
    git.env("QUERY_STRING", head.uri.query().unwrap_or_default()).env("CONTENT_LENGTH", body.len().to_string());
    git.env("CONTENT_TYPE", header("content-type")).env("HTTP_CONTENT_ENCODING", header("content-encoding"));
    git.env("GIT_PROTOCOL", header("git-protocol"));
    let mut git = git.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    git.stdin.take().ok_or("git has no input")?.write_all(&body).await?;
    let output = git.wait_with_output().await?.stdout;
    let end = output.windows(END.len()).position(|bytes| bytes == END).ok_or("git sent no headers")?;
    let mut response = Response::builder();
    for line in std::str::from_utf8(&output[..end])?.lines() {
        response = match line.split_once(": ") {
            Some(("Status", status)) => response.status(status.split(' ').next().unwrap_or_default()),
            Some((name, value)) => response.header(name, value),
            None => response,
        };
    }
    Ok(response.body(Body::from(output[end + END.len()..].to_vec()))?)
}

fn error_response(error: &(dyn std::error::Error + Send + Sync)) -> Response {
    let mut response = Response::new(Body::from(error.to_string()));
    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    response
}
