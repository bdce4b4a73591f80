//! A backup destination: a bucket or a directory, given by its URL. Errors name the path and a remedy.
//!
//! [`s3`], [`gcs`] and [`azure`] find credentials; [`cloud`] holds their shared code. [`transport`] sends requests and
//! detects stalled connections, [`retry`] retries them, and [`download`] resumes interrupted reads. [`failure`]
//! summarizes the cause of a failure in one line, and [`missing`] distinguishes a missing object from a denied request.
//! [`leftovers`] removes files that killed processes left in a directory. [`large`] writes and reads objects that do
//! not fit into memory, with [`multipart`] for buckets. [`local`] detects that a directory's volume was unmounted.

mod azure;
mod cloud;
#[cfg(test)]
mod cold;
mod download;
mod failure;
mod gcs;
mod large;
mod leftovers;
mod local;
mod missing;
mod multipart;
mod retry;
mod s3;
mod transport;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use jiff::Timestamp;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error as Failure, ObjectMeta, ObjectStore, PutOptions, PutPayload};
use url::Url;

use cloud::Bucket;
use local::Local;
use retry::Attempts;

pub use failure::FailureCause;
pub use large::Upload;

/// Settings for accessing a destination.
#[derive(Debug, Clone)]
pub struct Access {
    /// The environment of the process, with `AWS_ACCESS_KEY_ID` and similar variables.
    pub environment: BTreeMap<String, String>,
    /// Whether credentials may be requested from the cloud's instance metadata service.
    pub instance_credentials: bool,
    /// How long a failed request is retried, not counting the time spent transferring data; zero disables retries.
    pub patience: Duration,
    /// Called with failures that are being retried, and with other reasons why the user has to wait.
    pub tell: fn(&str),
}

impl Access {
    /// An environment variable. An empty one counts as unset.
    fn variable(&self, name: &str) -> Option<String> {
        self.environment.get(name).filter(|value| !value.is_empty()).cloned()
    }

    /// The server URL in an environment variable.
    ///
    /// # Errors
    /// The value is not an HTTP or HTTPS URL.
    fn server(&self, name: &'static str) -> Result<Option<String>, Error> {
        self.variable(name).map(|url| server(name, &url)).transpose()
    }
}

/// Validates the server URL in a setting, and trims trailing slashes: paths are appended to it, and some servers reject
/// an empty path segment.
fn server(setting: &'static str, url: &str) -> Result<String, Error> {
    match Url::parse(url) {
        Ok(parsed) if ["http", "https"].contains(&parsed.scheme()) => Ok(url.trim_end_matches('/').to_owned()),
        _ => Err(Error::Server { setting, url: url.to_owned() }),
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "{url:?} is not a valid backup destination: use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX or file:///DIRECTORY"
    )]
    Url { url: String },
    #[error(
        "a destination URL must not contain a user, password, port, `?` or `#`: credentials come from the \
         environment, and in a directory name these characters are written as %3F and %23"
    )]
    UrlParts,
    #[error("directory {} does not exist: create it, or mount its volume", .folder.display())]
    NoFolder { folder: PathBuf },
    #[error(
        "{} has disappeared: mount its volume again. If the directory was deleted, run the command again",
        .folder.display()
    )]
    Gone { folder: PathBuf },
    #[error(
        "no credentials for {url}: set {needed}, or give --instance-credentials where this machine's cloud has them"
    )]
    NoCredentials { url: String, needed: &'static str },
    #[error("the key for {url} is not a JSON object: pass it as Google issued it, without surrounding quotes")]
    GoogleKey { url: String },
    #[error(
        "the credentials for {url} have the unsupported type {kind:?}: use a service account key, or \
         --instance-credentials on a Google Cloud machine"
    )]
    GoogleKind { url: String, kind: String },
    #[error("{setting} is {url:?}: set it to the server's full URL, such as https://HOST:PORT")]
    Server { setting: &'static str, url: String },
    #[error("AWS_CA_BUNDLE names {file:?}, which cannot be used: {reason}")]
    CaBundle { file: String, reason: String },
    #[error("{url} cannot be used: {source}")]
    Settings { url: String, source: Failure },
    #[error("{url} denied a request{}: {answer}\n{}", at(.path), .answer.remedy())]
    Refused { url: String, path: String, answer: Box<FailureCause> },
    #[error("{path} is missing in {url}")]
    Missing { url: String, path: String },
    #[error("a request to {url} failed{}: {answer}\n{}", at(.path), .answer.remedy())]
    Failed { url: String, path: String, answer: Box<FailureCause> },
}

fn at(path: &str) -> String {
    if path.is_empty() { String::new() } else { format!(" at {path}") }
}

/// A backup destination: a bucket or a directory.
#[derive(Debug)]
pub struct Destination {
    store: Arc<dyn ObjectStore>,
    /// The same store, if it is a bucket.
    bucket: Option<Arc<dyn Bucket>>,
    attempts: Arc<Attempts>,
    root: Path,
    url: String,
    /// The directory, if the destination is not a bucket.
    dir: Option<Local>,
    notify: fn(&str),
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The name relative to the listed directory.
    pub name: String,
    /// By the destination's clock.
    pub modified: Timestamp,
    pub bytes: u64,
}

impl Destination {
    /// Reads the URL and the variables. No request is sent yet.
    ///
    /// # Errors
    /// The URL is not a valid destination, or there are no credentials.
    pub fn open(url: &str, access: &Access) -> Result<Destination, Error> {
        // A URL that may contain a password is not repeated in the error.
        let unknown = || if url.contains('@') { Error::UrlParts } else { Error::Url { url: url.to_owned() } };
        let parsed = Url::parse(url).map_err(|_| unknown())?;
        let is_user = !parsed.username().is_empty() || parsed.password().is_some();
        if is_user || parsed.port().is_some() || parsed.query().is_some() || parsed.fragment().is_some() {
            return Err(Error::UrlParts);
        }
        let mut kept_in = None;
        let attempts = Arc::new(Attempts::new(url, access));
        let (store, bucket, root): (Arc<dyn ObjectStore>, _, _) = match parsed.scheme() {
            "file" => {
                let dir = parsed.to_file_path().map_err(|()| unknown())?;
                if !dir.is_dir() {
                    return Err(Error::NoFolder { folder: dir });
                }
                let store = LocalFileSystem::new_with_prefix(&dir);
                kept_in = Some(dir);
                let store = store.map_err(|source| Error::Settings { url: url.to_owned(), source })?;
                (Arc::new(store.with_fsync(true)), None, Path::default())
            }
            cloud @ ("s3" | "gs" | "az") => {
                let bucket = parsed.host_str().filter(|bucket| !bucket.is_empty()).ok_or_else(unknown)?;
                let root = Path::from_url_path(parsed.path()).map_err(|_| unknown())?;
                let bucket: Arc<dyn Bucket> = match cloud {
                    "s3" => Arc::new(s3::open(url, bucket, access, &attempts)?),
                    "gs" => Arc::new(gcs::open(url, bucket, access, &attempts)?),
                    _ => Arc::new(azure::open(url, bucket, access, &attempts)?),
                };
                (bucket.clone() as Arc<dyn ObjectStore>, Some(bucket), root)
            }
            _ => return Err(unknown()),
        };
        let url = url.trim_end_matches('/').to_owned();
        Ok(Destination { store, bucket, attempts, root, url, dir: kept_in.map(Local::new), notify: access.tell })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    fn path(&self, path: &str) -> Path {
        self.root.parts().chain(Path::from(path).parts()).collect()
    }

    /// Makes every later call fail if this subdirectory does not exist. Has no effect on a bucket.
    pub(crate) fn expect(&self, below: &str) {
        if let Some(dir) = &self.dir {
            dir.expect(below);
        }
    }

    /// Fails if the destination is a directory whose volume was unmounted.
    async fn check(&self) -> Result<(), Error> {
        match &self.dir {
            Some(dir) => dir.check().await,
            None => Ok(()),
        }
    }

    /// Shows a notice to the waiting user.
    pub(crate) fn report(&self, text: &str) {
        (self.notify)(text);
    }

    fn failed(&self, path: &str, failure: Failure) -> Error {
        let (url, path, cause) = (self.url.clone(), path.to_owned(), Box::new(FailureCause::of(&failure)));
        match failure {
            Failure::NotFound { .. } if !cause.is_about_the_bucket() => Error::Missing { url, path },
            _ if cause.is_access_denied() => Error::Refused { url, path, answer: cause },
            _ => Error::Failed { url, path, answer: cause },
        }
    }

    /// Removes incomplete objects that killed processes left below a directory, if they are older than `kept`.
    pub(crate) async fn remove_leftovers(&self, below: &str, kept: Duration) {
        let Some(dir) = self.dir.as_ref().map(|local| local.dir.join(below)) else { return };
        // Files that cannot be removed only waste disk space.
        let _ = tokio::task::spawn_blocking(move || leftovers::remove(&dir, kept)).await;
    }

    /// Writes an object durably and atomically.
    ///
    /// # Errors
    /// A request to the destination failed, as for all other calls.
    pub async fn put(&self, path: &str, object: Vec<u8>) -> Result<(), Error> {
        self.check().await?;
        let (location, object) = (self.path(path), PutPayload::from(object));
        let put = self.attempts.run(|| self.store.put_opts(&location, object.clone(), PutOptions::default())).await;
        // The volume may have been unmounted during the write.
        self.check().await?;
        put.map(|_| ()).map_err(|error| self.failed(path, error))
    }

    /// # Errors
    /// `Missing`, or another error of the destination.
    pub async fn get(&self, path: &str) -> Result<Bytes, Error> {
        self.read(path, None).await
    }

    /// # Errors
    /// A request to the destination failed. A missing object is not an error.
    pub async fn delete(&self, path: &str) -> Result<(), Error> {
        self.check().await?;
        let delete = || {
            let paths = stream::once(std::future::ready(Ok(self.path(path)))).boxed();
            self.store.delete_stream(paths).try_collect::<Vec<_>>()
        };
        match self.on_object(path, || self.attempts.run(delete)).await {
            Ok(_) | Err(Error::Missing { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// All objects below a directory, sorted by name.
    ///
    /// # Errors
    /// A request to the destination failed. A missing directory is not an error: the result is empty.
    pub async fn list(&self, dir: &str) -> Result<Vec<ObjectInfo>, Error> {
        self.listed(dir, || self.store.list(Some(&self.path(dir)))).await
    }

    /// Whether the objects are files. Unlike the objects in a bucket, they can change in place, and reading them is free.
    pub fn is_directory(&self) -> bool {
        self.dir.is_some()
    }

    /// Like [`Destination::list`], but only names after this one. Buckets skip the earlier names, however many there are.
    ///
    /// # Errors
    /// As [`Destination::list`].
    pub(crate) async fn list_after(&self, dir: &str, name: &str) -> Result<Vec<ObjectInfo>, Error> {
        let after = self.path(&format!("{dir}/{name}"));
        let mut found = self.listed(dir, || self.store.list_with_offset(Some(&self.path(dir)), &after)).await?;
        // Not every server supports this parameter.
        found.retain(|found| found.name.as_str() > name);
        Ok(found)
    }

    async fn listed(
        &self,
        dir: &str,
        objects: impl Fn() -> BoxStream<'static, Result<ObjectMeta, Failure>>,
    ) -> Result<Vec<ObjectInfo>, Error> {
        let below = self.path(dir);
        let found = |meta: ObjectMeta| {
            let names = meta.location.prefix_match(&below)?.map(|part| AsRef::<str>::as_ref(&part).to_owned());
            let names: Vec<String> = names.collect();
            let modified = Timestamp::from_millisecond(meta.last_modified.timestamp_millis()).ok()?;
            Some(ObjectInfo { name: names.join("/"), modified, bytes: meta.size })
        };
        let list = || objects().try_filter_map(|meta| std::future::ready(Ok(found(meta)))).try_collect();
        let listed: Result<Vec<ObjectInfo>, Failure> = self.attempts.run(list).await;
        self.check().await?;
        let mut listed = listed.map_err(|error| self.failed(dir, error))?;
        listed.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(listed)
    }

    /// The top-level directories.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn dirs(&self) -> Result<Vec<String>, Error> {
        let top = Some(&self.root).filter(|root| root.parts_count() > 0);
        let listed = self.attempts.run(|| self.store.list_with_delimiter(top)).await;
        self.check().await?;
        let listed = listed.map_err(|error| self.failed("", error))?;
        Ok(listed.common_prefixes.iter().filter_map(|path| Some(path.filename()?.to_owned())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn access(variables: &[(&str, &str)]) -> Access {
        let environment = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Access { environment, instance_credentials: false, patience: Duration::from_secs(1), tell: |_| {} }
    }

    const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];

    #[test]
    fn instance_credentials_are_used_only_on_request() {
        let container = ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/x");
        for variables in [&[][..], &KEYS[..1], &KEYS[1..], &[container]] {
            let error = Destination::open("s3://bucket/prefix", &access(variables)).unwrap_err();
            assert!(matches!(error, Error::NoCredentials { .. }), "{variables:?}: {error}");
        }
        assert!(Destination::open("s3://bucket/prefix", &access(&KEYS)).is_ok());
    }

    #[test]
    fn each_cloud_reports_its_missing_variables() {
        let account = ("AZURE_STORAGE_ACCOUNT", "account");
        let key = ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5");
        for (url, variables, lacks) in [
            ("gs://bucket/prefix", &[account][..], Some("GOOGLE_SERVICE_ACCOUNT_KEY")),
            ("az://container/prefix", &[account], Some("AZURE_STORAGE_ACCOUNT_KEY")),
            ("az://container/prefix", &[key], Some("AZURE_STORAGE_ACCOUNT, and")),
            ("az://container/prefix", &[account, key], None),
            ("az://container/prefix", &[account, ("AZURE_STORAGE_SAS_TOKEN", "sv=1&sig=x")], None),
        ] {
            match (Destination::open(url, &access(variables)), lacks) {
                (Ok(destination), None) => assert_eq!(destination.url(), url),
                (Err(error @ Error::NoCredentials { .. }), Some(lacks)) => {
                    assert!(error.to_string().contains(lacks), "{error}");
                }
                (opened, _) => panic!("{url} with {variables:?}: {opened:?}"),
            }
        }
        let emulated = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
        assert!(Destination::open("gs://bucket", &access(&[("GOOGLE_SERVICE_ACCOUNT_KEY", emulated)])).is_ok());
        let elsewhere = r#"{"type": "external_account", "audience": "//iam.googleapis.com/x"}"#;
        let error =
            Destination::open("gs://bucket", &access(&[("GOOGLE_SERVICE_ACCOUNT_KEY", elsewhere)])).unwrap_err();
        assert!(matches!(&error, Error::GoogleKind { kind, .. } if kind == "external_account"), "{error}");
        let quoted = serde_json::to_string(emulated).unwrap();
        let quoted = [("GOOGLE_SERVICE_ACCOUNT_KEY", quoted.as_str())];
        let error = Destination::open("gs://bucket", &access(&quoted)).unwrap_err();
        assert!(matches!(error, Error::GoogleKey { .. }) && !error.to_string().contains("private_key"), "{error}");
    }

    #[test]
    fn an_invalid_destination_is_rejected_and_named_in_the_error() {
        for (url, text) in [
            ("bucket", "\"bucket\" is not a valid backup destination"),
            ("http://a/b", "\"http://a/b\" is not a valid backup destination"),
            ("s3:///a", "\"s3:///a\" is not a valid backup destination"),
            ("file:///nonexistent/folder", "directory /nonexistent/folder does not exist: create it"),
        ] {
            let error = Destination::open(url, &access(&KEYS)).unwrap_err().to_string();
            assert!(error.starts_with(text), "{error}");
        }
        let with_server = [&KEYS[..], &[("AWS_ENDPOINT_URL", "127.0.0.1:9000")]].concat();
        let error = Destination::open("s3://bucket", &access(&with_server)).unwrap_err().to_string();
        assert!(error.starts_with("AWS_ENDPOINT_URL is \"127.0.0.1:9000\""), "{error}");
        for url in [
            "s3://KEY:SECRET@bucket/prefix",
            "s3://KEY:SEC/RET@bucket",
            "KEY:SECRET@bucket",
            "s3://bucket/a?key=SECRET",
            "s3://bucket/a#SECRET",
        ] {
            let error = Destination::open(url, &access(&KEYS)).unwrap_err();
            assert!(matches!(error, Error::UrlParts) && !error.to_string().contains("SEC"), "{url}: {error}");
        }
    }

    #[tokio::test]
    async fn a_directory_stores_lists_and_deletes_objects() {
        let dir = tempfile::tempdir().unwrap();
        let destination = Destination::open(&format!("file://{}", dir.path().display()), &access(&[])).unwrap();
        assert_eq!((destination.list("a").await.unwrap(), destination.dirs().await.unwrap()), (vec![], vec![]));
        for name in ["b/2", "b/1", "c"] {
            destination.put(&format!("a/{name}"), name.into()).await.unwrap();
        }
        let names: Vec<String> = destination.list("a").await.unwrap().into_iter().map(|found| found.name).collect();
        assert_eq!(names, ["b/1", "b/2", "c"]);
        let after = destination.list_after("a/b", "1").await.unwrap();
        assert_eq!(after.into_iter().map(|found| found.name).collect::<Vec<_>>(), ["2"]);
        assert_eq!(destination.dirs().await.unwrap(), ["a"]);
        assert_eq!(destination.get("a/b/1").await.unwrap(), "b/1");
        for _ in 0..2 {
            destination.delete("a/b/1").await.unwrap();
        }
        assert!(matches!(destination.get("a/b/1").await, Err(Error::Missing { path, .. }) if path == "a/b/1"));
    }
}
