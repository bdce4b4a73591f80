//! A client for the v2 API. It tries one endpoint after another, and repeats a write only if it cannot have had an effect.

use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Response, StatusCode};
use quorate_v2::{Path, escape, json};
use serde::de::DeserializeOwned;

use crate::client::{self, Credentials, Options, http as transport};
use crate::{go, password, settings};

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Keys(#[from] json::Error),
    #[error("{0}")]
    Rejected(String),
    /// With the reason for each endpoint.
    #[error("client: etcd cluster is unavailable or misconfigured{}", numbered(.0))]
    Unavailable(Vec<String>),
    #[error("context deadline exceeded")]
    Timeout,
}

fn numbered(reasons: &[String]) -> String {
    reasons.iter().enumerate().map(|(number, reason)| format!("; error #{number}: {reason}")).collect()
}

#[derive(Clone)]
pub(crate) struct Client {
    pub options: Options,
    timeout: Duration,
    pub prints_requests: bool,
}

/// The body of a response for keys, and its `X-Etcd-Index`.
pub(crate) type Keys = (json::Response, i64);

impl Client {
    /// `user` is `name[:password]`, or empty.
    pub fn new(mut options: Options, user: &str, timeout: Duration) -> Result<Client, crate::Error> {
        if !user.is_empty() {
            let asked = if settings::lacks_password(user, "") { password::ask("Password: ")? } else { String::new() };
            let (user, password) = user.split_once(':').unwrap_or((user, &asked));
            options.credentials = Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() });
        }
        Ok(Client { options, timeout, prints_requests: false })
    }

    /// The same client for other endpoints.
    pub fn at(&self, endpoints: Vec<String>) -> Client {
        Client { options: Options { endpoints, ..self.options.clone() }, ..*self }
    }

    /// Continues with the URLs that the members advertise.
    pub async fn sync(&mut self) -> Result<(), Failure> {
        let urls: Vec<String> = self.members().await?.into_iter().flat_map(|member| member.client_urls).collect();
        if !urls.is_empty() {
            self.options.endpoints = urls;
        }
        Ok(())
    }

    pub async fn members(&self) -> Result<Vec<json::Member>, Failure> {
        Ok(decode::<json::Members>(&self.send(Method::GET, "/v2/members", None).await?)?.members)
    }

    /// A request for keys. PUT and POST send `form` as their body, and the others as their query.
    pub async fn keys(&self, method: Method, key: &[u8], form: &[(&str, Bytes)]) -> Result<Keys, Failure> {
        let has_body = matches!(method, Method::PUT | Method::POST);
        let (path, form) =
            (format!("/v2/keys/{}", escape(Path::new(key).as_bytes().get(1..).unwrap_or_default())), encode(form));
        let response = match has_body {
            true => self.send(method, &path, Some(("application/x-www-form-urlencoded", form))).await?,
            false => self.send(method, &format!("{path}?{form}"), None).await?,
        };
        Ok((decode(&response)?, index(&response)))
    }

    /// Waits without a timeout for the first change after an index, or after now for 0. It continues on other members.
    pub async fn wait(&self, key: &[u8], is_recursive: bool, mut after: i64) -> Result<Keys, Failure> {
        if after == 0 {
            // Otherwise a change between two attempts would be missed.
            after = match self.keys(Method::GET, key, &[]).await {
                Ok((_, index)) => index,
                Err(Failure::Keys(error)) => error.index,
                Err(failure) => return Err(failure),
            };
        }
        let path = format!(
            "/v2/keys{}?wait=true&recursive={is_recursive}&waitIndex={}",
            escape(Path::new(key).as_bytes()),
            after + 1
        );
        loop {
            let response = self.exchange(Method::GET, &path, None).await?;
            // A member ends its watches without an event when it stops.
            if !response.body().is_empty() {
                return Ok((decode(&response)?, index(&response)));
            }
        }
    }

    /// `body` is its media type and its text.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, String)>,
    ) -> Result<Response<Bytes>, Failure> {
        tokio::time::timeout(self.timeout, self.exchange(method, path, body)).await.map_err(|_| Failure::Timeout)?
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, String)>,
    ) -> Result<Response<Bytes>, Failure> {
        let mut reasons = Vec::new();
        for endpoint in &self.options.endpoints {
            let mut request = http::Request::builder().method(&method).uri(path);
            if let Some(Credentials::Password { user, password }) = &self.options.credentials {
                let encoded = go::json::base64(format!("{user}:{password}").as_bytes());
                request = request.header(AUTHORIZATION, format!("Basic {}", encoded.trim_matches('"')));
            }
            if let Some((media_type, _)) = &body {
                request = request.header(CONTENT_TYPE, *media_type);
            }
            let text = body.as_ref().map_or("", |(_, text)| text);
            if self.prints_requests {
                let data = if text.is_empty() { String::new() } else { format!(" -d '{text}'") };
                eprintln!("cURL Command: curl -X {method} '{endpoint}{path}'{data}");
            }
            let tls = self
                .options
                .tls
                .clone()
                .or_else(|| endpoint.starts_with("https://").then(client::tls::Options::default));
            let options = Options { endpoints: vec![endpoint.clone()], tls, ..self.options.clone() };
            let (reason, may_have_effect) = match transport::send(&options, request, Bytes::from(text.to_owned())).await
            {
                // A failed health check is a result.
                Ok(response) if !response.status().is_server_error() || path == "/health" => return Ok(response),
                Ok(response) => (
                    format!("{endpoint} returns {}: {}", response.status(), json::text(response.body()).trim_end()),
                    // A corrupt member rejects a request with this status before it reads the body.
                    response.status() != StatusCode::SERVICE_UNAVAILABLE
                        || !json::text(response.body()).contains("use another endpoint"),
                ),
                Err(error) => (error.to_string(), matches!(error, transport::Error::Lost(_))),
            };
            reasons.push(reason);
            if may_have_effect && method != Method::GET {
                break;
            }
        }
        Err(Failure::Unavailable(reasons))
    }
}

fn encode(form: &[(&str, Bytes)]) -> String {
    form.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect::<Vec<_>>().join("&")
}

fn index(response: &Response<Bytes>) -> i64 {
    response.headers().get("x-etcd-index").and_then(|index| index.to_str().ok()?.parse().ok()).unwrap_or(0)
}

/// Fails with the error in the body, unless the status is 2xx.
pub(super) fn check(response: &Response<Bytes>) -> Result<(), Failure> {
    let (status, body) = (response.status(), response.body());
    match (serde_json::from_slice::<json::Error>(body), serde_json::from_slice::<json::Message>(body)) {
        _ if status.is_success() => Ok(()),
        (Ok(error), _) => Err(error.into()),
        (_, Ok(json::Message { message })) => Err(Failure::Rejected(message)),
        _ => Err(Failure::Rejected(format!(
            "client: the response has the status {status}; does the member have --enable-v2?"
        ))),
    }
}

pub(super) fn decode<T: DeserializeOwned>(response: &Response<Bytes>) -> Result<T, Failure> {
    check(response)?;
    serde_json::from_slice(response.body())
        .map_err(|error| Failure::Rejected(format!("client: response is invalid json: {error}")))
}
