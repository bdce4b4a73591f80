//! Errors of the benchmarks. Any failed request ends a measurement of `run`, because a result with failures is not
//! comparable. A `soak` counts failures and continues.

use std::path::PathBuf;

/// Result of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Each message includes the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A server's binary is not at the expected path.
    #[error("{server} is not at {}: {remedy}", path.display())]
    ProgramMissing {
        /// Name of the server.
        server: &'static str,
        /// Where it was looked for.
        path: PathBuf,
        /// How to fix it.
        remedy: &'static str,
    },
    /// A server exited or did not respond in time.
    #[error("{server} did not serve within {seconds} s; its last words:\n{log}")]
    NotServing {
        /// Name of the server.
        server: &'static str,
        /// How long was waited.
        seconds: u64,
        /// End of its log.
        log: String,
    },
    /// A server ended while it was loaded.
    #[error("{server} ended under load; its last words:\n{log}")]
    Ended {
        /// Name of the server.
        server: &'static str,
        /// End of its log.
        log: String,
    },
    /// `quoratectl backup` ended before it should, or without all that was written.
    #[error("quoratectl did not back up all that was written:\n{said}")]
    Backup {
        /// Its output.
        said: String,
    },
    /// `perf stat` has failed, with this output.
    #[error("--counts needs root, and perf from the Debian package linux-perf:\n{0}")]
    Perf(String),
    /// A request to the API server failed.
    #[error("Kubernetes request {request} failed: {reason}")]
    Kubernetes {
        /// Its path.
        request: String,
        /// The response, or why there was none.
        reason: String,
    },
    /// The servers' certificate cannot be created.
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A request timed out.
    #[error("no answer within {seconds} s")]
    NoAnswer {
        /// How long was waited.
        seconds: u64,
    },
    /// A soak did not hold its bounds.
    #[error("{}", .0.join("\n"))]
    OutOfBounds(Vec<String>),
    /// Rows of a run could not be measured.
    #[error("all other rows are measured, but not these:\n{}", .0.join("\n"))]
    Unmeasured(Vec<String>),
    /// A file or directory could not be used.
    #[error("cannot use {}: {source}", path.display())]
    File {
        /// Which one.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A file of /proc does not look as documented in proc(5).
    #[error("{file} has no readable {field}: this kernel does not match proc(5)")]
    Proc {
        /// Which file.
        file: String,
        /// Which field.
        field: &'static str,
    },
    /// Nor the status of a process.
    #[error(transparent)]
    Status(#[from] quorate_harness::status::Error),
    /// The CPU times cannot be read.
    #[error(transparent)]
    Processors(#[from] quorate_harness::processors::Error),
    /// The connection broke.
    #[error("the connection to the server broke: {0}")]
    Connection(#[from] std::io::Error),
    /// HTTP/2 failed.
    #[error("the HTTP/2 stream failed: {0}")]
    Http2(#[from] h2::Error),
    /// The baseline server's database failed.
    #[error("RocksDB failed: {0}")]
    RocksDb(#[from] rocksdb::Error),
    /// The server returned an error.
    #[error("the server refused a request: grpc-status {status}: {message}")]
    Refused {
        /// The gRPC code, or what was received instead.
        status: String,
        /// The server's text.
        message: String,
    },
    /// The response is not the expected one.
    #[error("the server answered {operation} wrongly: {found}")]
    WrongAnswer {
        /// The workload.
        operation: &'static str,
        /// How the response is wrong.
        found: String,
    },
    /// The requests in flight did not end after the window.
    #[error("{clients} clients did not get their last answer within {seconds} s: is the server stuck?")]
    Stuck {
        /// How many clients there are.
        clients: usize,
        /// How long was waited.
        seconds: u64,
    },
    /// No request completed within the window.
    #[error("{server} answered nothing within the window of {seconds} s: measure longer with --seconds")]
    NoOperations {
        /// Name of the server.
        server: &'static str,
        /// Length of the window.
        seconds: u64,
    },
    /// Under maximum load, a server rejected more requests than it served.
    #[error(
        "{server} answered {answered} requests and refused {refused} when it was loaded as much as it can take, and no rate follows from that: give one with --rate"
    )]
    NoMost {
        /// Name of the server.
        server: &'static str,
        /// Requests that it served within the window.
        answered: u64,
        /// Requests that it rejected in the warm-up and within the window.
        refused: u64,
    },
    /// The options do not go together.
    #[error("{0}")]
    Options(String),
    /// The data would not fit.
    #[error(
        "{} has {free} bytes free, and this needs {needed}: name another folder with --data or --memory-data, or measure less with --gigabytes or --keys",
        path.display()
    )]
    NoRoom {
        /// Where the servers write.
        path: PathBuf,
        /// Bytes that are free.
        free: u64,
        /// Bytes that may be needed.
        needed: u64,
    },
    /// A directory that should be in memory is not.
    #[error("{} is on {found} and not on tmpfs: mount one and name a folder on it with --memory-data", path.display())]
    NotInMemory {
        /// Where the servers would write.
        path: PathBuf,
        /// Its file system.
        found: String,
    },
    /// A file of results cannot be used.
    #[error("{} holds no results of `quorate-bench run`: {source}", path.display())]
    Results {
        /// Which one.
        path: PathBuf,
        /// Why.
        source: serde_json::Error,
    },
    /// The results could not be written as JSON.
    #[error("cannot write the results as JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// SIGINT or SIGTERM.
    #[error("{0}")]
    Interrupted(#[from] quorate_harness::Interrupted),
}

impl Error {
    /// An error of the file system with the path it happened at.
    pub fn file(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}

impl From<quorate_harness::StartError> for Error {
    fn from(error: quorate_harness::StartError) -> Self {
        Self::File { path: error.path, source: error.source }
    }
}
