//! `/debug/vars`: the process and Raft variables that etcd publishes, except Go's memory statistics.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use nix::sys::resource::{Resource, getrlimit};
use serde_json::json;

use super::{Page, Pages, page};

pub(super) fn answer(pages: &Pages) -> Page {
    let vars = json!({
        "cmdline": std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect::<Vec<_>>(),
        "file_descriptor_limit": getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft),
        "raft.status": pages.probe.raft(),
    });
    let mut page = page(StatusCode::OK, format!("{vars}\n"));
    page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json; charset=utf-8"));
    page
}
