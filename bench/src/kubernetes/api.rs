//! A client of the API server. It uses HTTP/1.1 with a connection for each concurrent request.

use std::net::SocketAddr;
use std::time::Duration;

use reqwest::Method;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::tls;

/// The API server's own default limit for a request.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Clones share their connections.
#[derive(Clone)]
pub(super) struct Api {
    client: reqwest::Client,
    address: SocketAddr,
    token: String,
}

impl Api {
    pub fn new(address: SocketAddr, token: &str) -> Result<Self> {
        let builder = reqwest::Client::builder().tls_backend_preconfigured(tls::config()?).no_proxy().timeout(TIMEOUT);
        let client = builder.build().map_err(|error| failed("a new client", error))?;
        Ok(Self { client, address, token: token.to_owned() })
    }

    /// Returns the body of a successful response.
    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<String> {
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let mut request =
            self.client.request(method, format!("https://{}{path}", self.address)).bearer_auth(&self.token);
        if let Some(body) = body {
            request = request.header("content-type", kind).body(body.to_string());
        }
        let response = request.send().await.map_err(|error| failed(path, error))?;
        let status = response.status();
        let text = response.text().await.map_err(|error| failed(path, error))?;
        if status.is_success() { Ok(text) } else { Err(failed(path, format!("{status}: {text}"))) }
    }

    pub async fn get(&self, path: &str) -> Result<String> {
        self.send(Method::GET, path, None).await
    }

    pub async fn create(&self, collection: &str, object: &Value) -> Result<()> {
        self.send(Method::POST, collection, Some(object)).await.map(drop)
    }

    pub async fn delete(&self, path: &str) -> Result<()> {
        self.send(Method::DELETE, path, None).await.map(drop)
    }

    pub async fn patch(&self, path: &str, patch: &Value) -> Result<()> {
        self.send(Method::PATCH, path, Some(patch)).await.map(drop)
    }

    /// The names of the objects in the response to a list.
    pub async fn names(&self, path: &str) -> Result<Vec<String>> {
        let list: Value = serde_json::from_str(&self.get(path).await?).map_err(|error| failed(path, error))?;
        let items = list["items"].as_array().ok_or_else(|| failed(path, "the response is not a list"))?;
        Ok(items.iter().filter_map(|item| item["metadata"]["name"].as_str()).map(String::from).collect())
    }
}

fn failed(request: &str, reason: impl ToString) -> Error {
    Error::Kubernetes { request: request.to_owned(), reason: reason.to_string() }
}
