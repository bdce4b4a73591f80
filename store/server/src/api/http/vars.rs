//! `/debug/vars`: the process and Raft variables that etcd publishes, except Go's memory statistics.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use nix::sys::resource::{Resource, getrlimit};
use serde_json::json;

use super::{Page, Pages, page};

pub(super) fn serve(pages: &Pages) -> Page {
    let vars = json!({
        "cmdline": redact(std::env::args_os().map(|argument| argument.to_string_lossy().into_owned())),
        "file_descriptor_limit": getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft),
        "raft.status": pages.probe.raft(),
    });
    let mut page = page(StatusCode::OK, format!("{vars}\n"));
    page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json; charset=utf-8"));
    page
}

/// Hides the values of the flags that may contain a password, because the page needs no authentication.
fn redact(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let is_secret = |flag: &str| flag.starts_with('-') && (flag.ends_with("-password") || flag.ends_with("-user"));
    let mut follows_secret = false;
    let shown = |argument: String| match (
        std::mem::replace(&mut follows_secret, is_secret(&argument) && !argument.contains('=')),
        argument.split_once('='),
    ) {
        (true, _) => REDACTED.to_owned(),
        (false, Some((flag, _))) if is_secret(flag) => format!("{flag}={REDACTED}"),
        (false, _) => argument,
    };
    arguments.map(shown).collect()
}

const REDACTED: &str = "<redacted>";

#[cfg(test)]
mod tests {
    #[test]
    fn passwords_are_not_shown() {
        let given = "quorate --standby-user a:b -discovery-password=c --name=x-user --data-dir d";
        let shown = "quorate --standby-user <redacted> -discovery-password=<redacted> --name=x-user --data-dir d";
        assert_eq!(super::redact(given.split(' ').map(str::to_owned)).join(" "), shown);
    }
}
