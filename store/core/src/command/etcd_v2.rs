//! The v2 requests in the log of etcd 3.5, with which its members publish their attributes and the cluster version.

use bytes::Bytes;
use prost::Message;
use serde_json::Value;

use super::Request;
use super::etcd::Step;

/// The start of `etcdserverpb.Request`.
#[derive(Clone, PartialEq, Message)]
struct V2Request {
    #[prost(bytes = "bytes", tag = "2")]
    method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
}

/// The effect of an entry whose second field is `field`: a method, or a whole request. `None` for a read, or for the expiry of keys.
pub(super) fn decode(entry: &Bytes, field: &Bytes) -> Option<Request> {
    let is_method = field.iter().all(u8::is_ascii_uppercase);
    let V2Request { method, path, value } = V2Request::decode(if is_method { entry } else { field }.clone()).ok()?;
    let step = |step: Step| Some(Request::Etcd(Box::new(step)));
    match (&method[..], path.strip_prefix(b"/0/")) {
        (b"PUT", Some(b"version")) => step(Step::ClusterVersion(String::from_utf8_lossy(&value).into_owned())),
        (b"PUT", Some(path)) => attributes(std::str::from_utf8(path).ok()?, &serde_json::from_slice(&value).ok()?),
        (b"PUT" | b"POST", None) => step(Step::V2Write),
        _ => None,
    }
}

fn attributes(path: &str, json: &Value) -> Option<Request> {
    let member = u64::from_str_radix(path.strip_prefix("members/")?.strip_suffix("/attributes")?, 16).ok()?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let client_urls = json["clientURLs"].as_array().into_iter().flatten().map(text).collect();
    Some(Request::MemberAttributes { member, name: text(&json["name"]), client_urls })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command;

    #[test]
    fn only_attributes_versions_and_new_keys_have_an_effect() {
        let step = |step| Some(Request::Etcd(Box::new(step)));
        let published = Request::MemberAttributes { member: 0xab, name: "m<".into(), client_urls: vec!["u".into()] };
        for (method, path, value, expected) in [
            ("PUT", "/0/members/ab/attributes", r#"{"name":"m\u003c","clientURLs":["u"]}"#, Some(published)),
            ("PUT", "/0/version", "3.5.0", step(Step::ClusterVersion("3.5.0".into()))),
            ("PUT", "/1/0/version", "3.4.0", step(Step::V2Write)),
            ("POST", "/2/users", "", step(Step::V2Write)),
            ("DELETE", "/1/key", "", None),
            ("QGET", "/1/key", "", None),
            ("SYNC", "", "", None),
        ] {
            let bare = V2Request { method: method.into(), path: path.into(), value: value.into() }.encode_to_vec();
            let wrapped = V2Request { method: bare.clone().into(), ..Default::default() }.encode_to_vec();
            for entry in [bare, wrapped] {
                let decoded = command::decode(entry.into()).unwrap().pop().map(|command| command.request);
                assert_eq!(decoded, expected, "{method} {path}");
            }
        }
    }
}
