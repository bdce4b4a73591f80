//! Detects properties of the Kubernetes cluster: its DNS domain, and whether it assigns user IDs to pods.

use std::time::Duration;

use kube::Client;

use super::plain;

/// The domain of most clusters.
const DOMAIN_DEFAULT: &str = "cluster.local";
/// The kubelet writes the domain into this file of each pod.
const RESOLVER: &str = "/etc/resolv.conf";
/// An API group that only OpenShift has.
const OPENSHIFT: &str = "security.openshift.io";
/// Retry interval for listing the API groups.
const PAUSE: Duration = Duration::from_secs(5);

/// Properties of the Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Platform {
    /// The DNS domain of its Services.
    pub domain: String,
    /// Whether it assigns user and group IDs per namespace, and rejects pods that request others.
    pub assigns_users: bool,
    /// The namespace of the operator's pods.
    pub operator_namespace: String,
    /// The namespaces that the operator watches; empty for all.
    pub watched_namespaces: Vec<String>,
}

impl Default for Platform {
    fn default() -> Self {
        Self {
            domain: DOMAIN_DEFAULT.to_owned(),
            assigns_users: false,
            operator_namespace: "quorate-system".to_owned(),
            watched_namespaces: Vec::new(),
        }
    }
}

/// Who chooses the user and the groups of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PodUsers {
    /// Assigned on OpenShift, and fixed elsewhere.
    Auto,
    /// The operator sets user and group 65532.
    Fixed,
    /// The platform assigns the user and groups.
    Assigned,
}

impl Platform {
    /// Detects the properties that are not configured. An empty domain is read from this pod's `resolv.conf`.
    pub async fn find(client: &Client, domain: &str, users: PodUsers) -> Self {
        let domain = if domain.is_empty() {
            let text = std::fs::read_to_string(RESOLVER).unwrap_or_default();
            domain_of(&text).unwrap_or(DOMAIN_DEFAULT).to_owned()
        } else {
            domain.to_owned()
        };
        let assigns_users = match users {
            PodUsers::Auto => is_openshift(client).await,
            PodUsers::Fixed => false,
            PodUsers::Assigned => true,
        };
        let platform = Self { domain, assigns_users, ..Self::default() };
        tracing::info!(domain = %platform.domain, assigns_users = platform.assigns_users, "detected the platform");
        platform
    }
}

/// Retries until the API server responds, because a wrong guess would keep new members from starting.
async fn is_openshift(client: &Client) -> bool {
    loop {
        match client.list_api_groups().await {
            Ok(found) => return found.groups.iter().any(|group| group.name == OPENSHIFT),
            // OpenShift lets every account list them.
            Err(kube::Error::Api(status)) if status.is_forbidden() => return false,
            Err(error) => tracing::warn!(error = plain(&error), "cannot list the API groups; retrying"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Parses a DNS domain, with or without a trailing dot.
///
/// # Errors
/// The error says which characters are allowed.
pub fn parse_domain(text: &str) -> Result<String, String> {
    let domain = text.trim_end_matches('.');
    if text.is_empty() || domain.split('.').all(is_label) {
        return Ok(domain.to_owned());
    }
    Err("a DNS domain such as cluster.local consists of lower-case letters, digits and dashes, separated by dots"
        .to_owned())
}

/// Parses one item of a namespace list, ignoring surrounding spaces. It may be empty.
///
/// # Errors
/// The error says which characters are allowed.
pub fn parse_namespace(text: &str) -> Result<String, String> {
    let name = text.trim();
    if name.is_empty() || is_label(name) {
        return Ok(name.to_owned());
    }
    Err("a namespace consists of lower-case letters, digits and dashes; separate namespaces with commas".to_owned())
}

fn is_label(label: &str) -> bool {
    let is_known = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_dashed = label.starts_with('-') || label.ends_with('-');
    (1..=63).contains(&label.len()) && label.bytes().all(is_known) && !is_dashed
}

/// The cluster domain in a pod's `resolv.conf`, whose search list has `NAMESPACE.svc.DOMAIN` followed by `svc.DOMAIN`.
/// The node's search domains come after these, and may also start with `svc`.
fn domain_of(resolver: &str) -> Option<&str> {
    let searched = resolver.lines().filter_map(|line| line.trim_start().strip_prefix("search"));
    let names: Vec<&str> = searched.flat_map(str::split_whitespace).map(|name| name.trim_end_matches('.')).collect();
    let domain = names.windows(2).find_map(|pair| {
        let namespace = pair[0].strip_suffix(pair[1])?.strip_suffix('.')?;
        pair[1].strip_prefix("svc.").filter(|_| is_label(namespace))
    })?;
    parse_domain(domain).is_ok().then_some(domain)
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    #[test]
    fn domain_is_that_of_the_pod() {
        let pod = "search quorate-system.svc.k8s.example.org svc.k8s.example.org k8s.example.org example.org\n\
                   nameserver fd00:10:96::a\noptions ndots:5\n";
        assert_eq!(domain_of(pod), Some("k8s.example.org"));
        assert_eq!(domain_of("search svc.svc.cluster.local svc.cluster.local cluster.local\n"), Some("cluster.local"));
        let company = "search team.svc.cluster.local svc.cluster.local cluster.local svc.example.org example.org\n";
        assert_eq!(domain_of(company), Some("cluster.local"), "the node searches among services of its own");
        // A pod that uses the node's DNS, and a process outside.
        for other in ["", "nameserver 10.0.0.1\n", "search svc.example.org example.org\n", "search svc.\n"] {
            assert_eq!(domain_of(other), None, "{other:?}");
        }
    }

    #[test]
    fn domain_that_is_invalid_in_a_certificate_is_rejected() {
        for (text, expected) in [("", ""), ("cluster.local", "cluster.local"), ("k8s-1.example.", "k8s-1.example")] {
            assert_eq!(parse_domain(text).unwrap(), expected);
        }
        for text in ["Cluster.local", "a..b", ".", "*.example.org", "-a.org", "a b"] {
            assert!(parse_domain(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn namespaces_are_trimmed_and_invalid_ones_are_rejected() {
        for (text, expected) in [("", ""), (" ", ""), ("shop", "shop"), (" blog-2 ", "blog-2")] {
            assert_eq!(parse_namespace(text).unwrap(), expected);
        }
        for text in ["Shop", "shop blog", "shop;blog", "*"] {
            assert!(parse_namespace(text).is_err(), "{text:?}");
        }
    }

    #[tokio::test]
    async fn openshift_is_known_by_its_api() {
        let resolves = |names: &[&str]| {
            let versions = json!([{"groupVersion": "a/v1", "version": "v1"}]);
            let groups: Vec<_> = names.iter().map(|name| json!({"name": name, "versions": versions})).collect();
            let list = json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups});
            let server: Router = Router::new().fallback(move || std::future::ready(Json(list.clone())));
            Client::new(server, "team")
        };
        let (plain, openshift) = (resolves(&["apps"]), resolves(&["apps", OPENSHIFT]));
        let assigns = async |client: &Client, users| Platform::find(client, "", users).await.assigns_users;
        assert!(!assigns(&plain, PodUsers::Auto).await && assigns(&openshift, PodUsers::Auto).await);
        assert!(assigns(&plain, PodUsers::Assigned).await && !assigns(&openshift, PodUsers::Fixed).await);
    }
}
