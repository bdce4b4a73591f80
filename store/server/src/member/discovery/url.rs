//! Discovery by URL (`--discovery`): the members of a new cluster register in a directory of another cluster's v2 API. The first ones,
//! as many as `_config/size` specifies, bootstrap the cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt, Full, Limited};
use quorate_v2::{Code, escape, json};

use super::Error;
use super::registry::{own_id, own_urls, parse_members, retry};
use crate::config::{Config, DiscoveryUrl, InitialMember};
use crate::net::http_client::HttpClient;
use crate::net::remote::Dialer;

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Also how often a waiting member lists the others again, in case its connection was lost silently.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: usize = 1 << 20;

/// Registers this member and waits until enough members have registered.
///
/// # Errors
/// The size is missing, the cluster is already full, or the registered values are not a valid member list.
pub async fn registered_at(config: &Config, url: &DiscoveryUrl) -> Result<Vec<InitialMember>, Error> {
    let directory = Directory::new(url)?;
    let own = format!("{:x}", own_id(config, &url.text));
    let members = retry(|| directory.complete(Some((&own, own_urls(config))))).await?;
    match members.iter().any(|member| member.name == config.name) {
        true => Ok(members),
        false => Err(Error::NotRegistered(config.name.clone())),
    }
}

/// Waits until enough members have registered, for a proxy.
///
/// # Errors
/// As [`registered_at`].
pub(crate) async fn listed_at(url: &DiscoveryUrl) -> Result<Vec<InitialMember>, Error> {
    let directory = Directory::new(url)?;
    retry(|| directory.complete(None)).await
}

struct Directory<'a> {
    url: &'a DiscoveryUrl,
    client: HttpClient,
    /// Whether this process may have written its key.
    has_registered: AtomicBool,
}

impl Directory<'_> {
    fn new(url: &DiscoveryUrl) -> Result<Directory<'_>, Error> {
        let dialer = Dialer::new(std::slice::from_ref(&url.endpoint), None, None, false)?;
        Ok(Directory { url, client: HttpClient::new(dialer, DIAL_TIMEOUT), has_registered: AtomicBool::new(false) })
    }

    /// The members, once there are enough. `own` is the name and value of the key to register.
    async fn complete(&self, own: Option<(&str, String)>) -> Result<Vec<InitialMember>, Error> {
        let size = self.size().await?;
        loop {
            let (mut registered, index) = self.registered().await?;
            registered.truncate(size);
            let is_own = |name: &str| registered.iter().any(|node| node.key.rsplit('/').next() == Some(name));
            if own.as_ref().is_some_and(|(name, _)| is_own(name)) && !self.has_registered.load(Ordering::Relaxed) {
                return Err(Error::AlreadyRegistered);
            }
            match own.as_ref().filter(|(name, _)| !is_own(name)) {
                Some(_) if registered.len() == size => return Err(Error::Full(size)),
                Some((name, urls)) => {
                    let name_of = |urls: &str| urls.split('=').next().unwrap_or_default().to_owned();
                    if registered.iter().any(|node| name_of(node.value.as_deref().unwrap_or_default()) == name_of(urls))
                    {
                        return Err(Error::DuplicateName(name_of(urls)));
                    }
                    self.has_registered.store(true, Ordering::Relaxed);
                    let form = format!("value={}", escape(urls));
                    self.call(Method::PUT, &format!("/{name}?prevExist=false"), form).await?.0.map_err(unexpected)?;
                }
                None if registered.len() == size => {
                    return parse_members(registered.iter().filter_map(|node| node.value.as_deref()));
                }
                None => {
                    tracing::info!(found = registered.len(), needed = size, "waiting for other members to register");
                    let wait = format!("?wait=true&recursive=true&waitIndex={}", index + 1);
                    let waited = self.exchange(Method::GET, &wait, String::new());
                    if let Ok(waited) = tokio::time::timeout(REQUEST_TIMEOUT, waited).await {
                        waited?.0.map_err(unexpected)?;
                    }
                }
            }
        }
    }

    async fn size(&self) -> Result<usize, Error> {
        let size = match self.call(Method::GET, "/_config/size", String::new()).await?.0 {
            Err(error) if error.is(Code::KeyNotFound) => {
                return Err(Error::SizeMissing(format!("{}/_config/size", self.url.text)));
            }
            read => read.map_err(unexpected)?.value.unwrap_or_default(),
        };
        size.parse().ok().filter(|size| *size > 0).ok_or(Error::Size(size))
    }

    /// The registered members, oldest first, and the index of the listing.
    async fn registered(&self) -> Result<(Vec<json::Node>, i64), Error> {
        let (directory, index) = self.call(Method::GET, "?quorum=true", String::new()).await?;
        let mut nodes = directory.map_err(unexpected)?.nodes;
        nodes.retain(|node| !node.dir);
        nodes.sort_by_key(|node| node.created_index);
        Ok((nodes, index))
    }

    async fn call(
        &self,
        method: Method,
        rest: &str,
        form: String,
    ) -> Result<(Result<json::Node, json::Error>, i64), Error> {
        tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(method, rest, form)).await.map_err(unexpected)?
    }

    /// The node or the error in a response, and its index.
    async fn exchange(
        &self,
        method: Method,
        rest: &str,
        form: String,
    ) -> Result<(Result<json::Node, json::Error>, i64), Error> {
        let request = http::Request::builder().method(method).uri(format!("{}{rest}", self.url.path));
        let request = request.header(http::header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let request = request.body(Full::new(Bytes::from(form))).map_err(unexpected)?;
        let (parts, body) = self.client.send(&self.url.endpoint, request).await.map_err(unexpected)?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(unexpected)?.to_bytes();
        let index = parts.headers.get("x-etcd-index").and_then(|index| index.to_str().ok()?.parse().ok()).unwrap_or(0);
        match (serde_json::from_slice::<json::Response>(&body), serde_json::from_slice::<json::Error>(&body)) {
            (Ok(response), _) => Ok((Ok(response.node.unwrap_or_default()), index)),
            (_, Ok(error)) if !error.is(Code::Unauthorized) => Ok((Err(error), index)),
            _ if parts.status.is_client_error() => {
                Err(Error::NoV2Directory { url: self.url.text.clone(), status: parts.status.as_u16() })
            }
            _ => Err(unexpected(format!("the response has the status {}, but no v2 body", parts.status))),
        }
    }
}

fn unexpected(error: impl ToString) -> Error {
    Error::Unavailable(error.to_string())
}
