//! The requests of `/v2/keys`. Parameters are validated in etcd's order, so that the same error is reported.

use crate::error::{Code, Error};
use crate::form::Form;
use crate::path::Path;
use crate::write::Write;

/// A transaction checks each parent, and a standby's source accepts 128 operations. JSON parsers also limit nesting, often to 128 levels, of
/// which a directory takes two.
pub const DEPTH_MAX: usize = 60;

pub(crate) const NANOS_PER_SECOND: i64 = 1_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Head,
    Put,
    Post,
    Delete,
}

impl Method {
    pub fn parse(name: &str) -> Option<Method> {
        Some(match name {
            "GET" => Method::Get,
            "HEAD" => Method::Head,
            "PUT" => Method::Put,
            "POST" => Method::Post,
            "DELETE" => Method::Delete,
            _ => return None,
        })
    }
}

/// Reads a key, or lists a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Get {
    pub path: Path,
    pub recursive: bool,
    /// Whether the read is linearizable.
    pub quorum: bool,
}

/// Waits for changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wait {
    pub path: Path,
    pub recursive: bool,
    /// The first index to report; 0 for the next one.
    pub index: i64,
    /// Whether the response continues after the first event.
    pub stream: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Get(Get),
    Wait(Wait),
    Write { write: Write, omits_nodes: bool },
}

impl Request {
    /// `path` is the escaped rest of the URL's path after `/v2/keys`.
    ///
    /// # Errors
    /// A parameter is invalid.
    pub fn parse(method: Method, path: &[u8], form: &Form, now_ns: i64) -> Result<Request, Error> {
        let path = Path::new(Form::unescape(path, b'+')?);
        let flag = |name| form.flag(name).map(Option::unwrap_or_default);
        let prev_index = form.number("prevIndex", Code::IndexNaN)?.unwrap_or(0);
        let wait_index = form.number("waitIndex", Code::IndexNaN)?.unwrap_or(0);
        // Listings are always sorted.
        let (recursive, _sorted, wait) = (flag("recursive")?, flag("sorted")?, flag("wait")?);
        let (dir, quorum, stream) = (flag("dir")?, flag("quorum")?, flag("stream")?);
        if wait && method != Method::Get {
            return Err(Code::InvalidField.because(r#""wait" can only be used with GET requests"#));
        }
        let prev_value = form.get("prevValue").cloned();
        if prev_value.as_ref().is_some_and(|value| value.is_empty()) {
            return Err(Code::PrevValueRequired.because(r#""prevValue" cannot be empty"#));
        }
        let omits_nodes = flag("noValueOnSuccess")?;
        let has_ttl = form.get("ttl").is_some_and(|ttl| !ttl.is_empty());
        let ttl = if has_ttl { form.number("ttl", Code::TtlNaN)? } else { None };
        let (prev_exist, refresh) = (form.flag("prevExist")?, flag("refresh")?);
        let value = form.get("value").cloned().unwrap_or_default();
        if refresh && !value.is_empty() {
            return Err(Code::RefreshValue.because("A value was provided on a refresh"));
        }
        if refresh && ttl.is_none() {
            return Err(Code::RefreshTtlRequired.because("No TTL value set"));
        }
        let depth = path.depth() + usize::from(method == Method::Post);
        if depth > DEPTH_MAX {
            return Err(
                Code::InvalidField.because(format!("the path has {depth} levels, but the limit is {DEPTH_MAX}"))
            );
        }
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        Ok(match method {
            // As in etcd, `quorum` overrides `wait`.
            Method::Get if wait && !quorum => {
                Request::Wait(Wait { path, recursive, index: signed(wait_index), stream })
            }
            Method::Get | Method::Head => Request::Get(Get { path, recursive, quorum }),
            Method::Put | Method::Post | Method::Delete => {
                let expires_ns = ttl.map(|ttl| signed(ttl).saturating_mul(NANOS_PER_SECOND).saturating_add(now_ns));
                let write = Write {
                    method,
                    path,
                    value,
                    dir,
                    recursive,
                    prev_value,
                    prev_index,
                    prev_exist,
                    refresh,
                    expires_ns,
                };
                Request::Write { write, omits_nodes: omits_nodes && method != Method::Delete }
            }
        })
    }
}
