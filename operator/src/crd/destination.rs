//! Backup destinations, and the settings of the pods that use them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMapKeySelector, SecretKeySelector};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;
use super::pods::{QuantityText, ResourcesSpec};

/// A bucket, container or PVC. Each cluster needs a separate prefix or PVC.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("[has(self.s3), has(self.gcs), has(self.azure), has(self.volumeClaim)].exists_one(one, one)", "destination must set exactly one of s3, gcs, azure and volumeClaim"),
])))]
#[serde(rename_all = "camelCase", default)]
pub struct DestinationSpec {
    /// An Amazon S3 or S3-compatible bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Spec>,
    /// A Google Cloud Storage bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gcs: Option<GcsSpec>,
    /// An Azure Blob Storage container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azure: Option<AzureSpec>,
    /// An existing PVC in the cluster's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_claim: Option<ClaimSpec>,
    /// Name of a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. By default, the pods
    /// use the workload identity of their service account or node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// Name of a Secret whose entry `key` holds the encryption key, as 64 hex digits. Backups cannot be restored without this key, so keep
    /// a copy outside Kubernetes. By default, backups are not encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub encryption_key_secret: Option<String>,
    /// Settings of the pods that create, verify and restore backups. The image, tolerations and node selector are those of the members.
    pub pods: JobPodsSpec,
}

impl DestinationSpec {
    /// The URL of a bucket or container, without the endpoint; `None` for a PVC.
    pub fn url(&self) -> Option<String> {
        let (scheme, bucket, prefix) = match self {
            Self { s3: Some(s3), .. } => ("s3", &s3.bucket, &s3.prefix),
            Self { gcs: Some(gcs), .. } => ("gs", &gcs.bucket, &gcs.prefix),
            Self { azure: Some(azure), .. } => ("az", &azure.container, &azure.prefix),
            _ => return None,
        };
        let below = prefix.as_ref().map_or(String::new(), |prefix| format!("/{}", prefix.trim_matches('/')));
        Some(format!("{scheme}://{bucket}{below}"))
    }

    /// A description of the location. It does not depend on credentials or pod settings.
    pub fn location(&self) -> String {
        let url = self.url().unwrap_or_default();
        match self {
            Self { s3: Some(S3Spec { endpoint: Some(endpoint), .. }), .. }
            | Self { gcs: Some(GcsSpec { endpoint: Some(endpoint), .. }), .. } => format!("{url} at {endpoint}"),
            Self { azure: Some(AzureSpec { account, endpoint: Some(endpoint), .. }), .. } => {
                format!("{url} of {account} at {endpoint}")
            }
            Self { azure: Some(azure), .. } => format!("{url} of {}", azure.account),
            Self { volume_claim: Some(claim), .. } => format!("volume claim {}", claim.name),
            _ => url,
        }
    }

    /// Whether both destinations have the same location and encryption key, and so hold the same series of backups.
    pub fn continues(&self, there: &Self) -> bool {
        self.location() == there.location() && self.encryption_key_secret == there.encryption_key_secret
    }

    /// The Secret with the CA certificate of the endpoint.
    pub fn ca_secret(&self) -> Option<&String> {
        let s3 = self.s3.as_ref().and_then(|s3| s3.ca_secret.as_ref());
        let gcs = self.gcs.as_ref().and_then(|gcs| gcs.ca_secret.as_ref());
        s3.or(gcs).or_else(|| self.azure.as_ref()?.ca_secret.as_ref())
    }
}

/// An S3 bucket.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct S3Spec {
    /// Name of the bucket.
    #[schemars(length(min = 1, max = 222))]
    #[schemars(extend("x-kubernetes-validations" = bucket_rules()))]
    pub bucket: String,
    /// Prefix of all object names, such as team/main. Defaults to no prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = prefix_rules()))]
    pub prefix: Option<String>,
    /// Region of the bucket. Defaults to AWS_REGION in the credentials Secret or the environment, and then to us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub region: Option<String>,
    /// URL of an S3-compatible server. Defaults to Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = server_rules("s3.endpoint must be the URL of a server, such as https://minio.storage.svc:9000")))]
    pub endpoint: Option<String>,
    /// Name of a Secret whose entry `ca.crt` holds a private CA for the endpoint. By default, only the system's CAs are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,
}

/// A Google Cloud Storage bucket.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct GcsSpec {
    /// Name of the bucket.
    #[schemars(length(min = 1, max = 222))]
    #[schemars(extend("x-kubernetes-validations" = bucket_rules()))]
    pub bucket: String,
    /// Prefix of all object names, such as team/main. Defaults to no prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = prefix_rules()))]
    pub prefix: Option<String>,
    /// URL of a compatible server. Defaults to Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = server_rules("gcs.endpoint must be the URL of a server, such as http://fake-gcs-server.test.svc:4443")))]
    pub endpoint: Option<String>,
    /// Name of a Secret whose entry `ca.crt` holds a private CA for the endpoint. By default, only the system's CAs are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,
}

/// An Azure Blob Storage container.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct AzureSpec {
    /// Name of the storage account.
    #[schemars(length(min = 3, max = 24))]
    pub account: String,
    /// Name of the container.
    #[schemars(length(min = 1, max = 222))]
    #[schemars(extend("x-kubernetes-validations" = bucket_rules()))]
    pub container: String,
    /// Prefix of all object names, such as team/main. Defaults to no prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = prefix_rules()))]
    pub prefix: Option<String>,
    /// Blob service URL of the storage account. Defaults to its URL in Azure's public cloud.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^https?://[^/]+(/[^/]+)?/?$')", "azure.endpoint must be the Blob service URL of the storage account, such as https://main.blob.core.chinacloudapi.cn")])))]
    pub endpoint: Option<String>,
    /// Name of a Secret whose entry `ca.crt` holds a private CA for the endpoint. By default, only the system's CAs are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,
}

/// An existing PVC in the cluster's namespace.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ClaimSpec {
    /// Name of the PVC.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Settings of the pods that use a destination.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct JobPodsSpec {
    /// Resource requests and limits. Defaults to requests of 100m CPU and 256Mi of memory, with a memory limit of 1Gi.
    pub resources: ResourcesSpec,
    /// Service account for workload identity, which applies unless credentialsSecret has keys for the bucket. Defaults to the namespace's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Additional pod labels, such as azure.workload.identity/use.
    #[schemars(extend("maxProperties" = 32))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(key, !key.startsWith('quorate.io/') && !(key in ['app.kubernetes.io/managed-by', 'app.kubernetes.io/component']))", "destination.pods.labels must not start with quorate.io/ or be app.kubernetes.io/managed-by or app.kubernetes.io/component, which the operator sets")])))]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations. They override the operator's defaults for service meshes and the cluster autoscaler.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = serde_json::json!({"type": "string", "maxLength": 16384})))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(key, !key.startsWith('quorate.io/'))", "destination.pods.annotations must not start with quorate.io/, which the operator sets")])))]
    pub annotations: BTreeMap<String, String>,
    /// Environment variables, such as HTTPS_PROXY or QUORATECTL_USER. They override credentialsSecret, but not fields such as s3.region.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub env: Vec<JobVariable>,
}

/// An environment variable, as in a container.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct JobVariable {
    /// Name of the variable.
    #[schemars(length(min = 1, max = 128))]
    pub name: String,
    /// Literal value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 4096))]
    pub value: String,
    /// Source of the value, instead of a literal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<VariableSource>,
}

/// A key of a Secret or of a ConfigMap.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct VariableSource {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<SecretKeySelector>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<ConfigMapKeySelector>,
}

impl Default for JobPodsSpec {
    fn default() -> Self {
        let quantity = |name: &str, text: &str| (name.to_owned(), QuantityText(text.to_owned()));
        let resources = ResourcesSpec {
            requests: [quantity("cpu", "100m"), quantity("memory", "256Mi")].into(),
            limits: [quantity("memory", "1Gi")].into(),
        };
        Self {
            resources,
            service_account_name: None,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            env: Vec::new(),
        }
    }
}

/// The URL of a server, without a path.
fn server_rules(message: &str) -> serde_json::Value {
    rules(&[("self.matches('^https?://[^/]+/?$')", message)])
}

/// A bucket name that is safe in a URL.
fn bucket_rules() -> serde_json::Value {
    rules(&[(
        "self.matches('^[A-Za-z0-9][A-Za-z0-9._-]*$')",
        "a bucket or container name may contain only letters, digits, '.', '_' and '-'",
    )])
}

/// A prefix that is safe in a URL.
fn prefix_rules() -> serde_json::Value {
    rules(&[(
        "self.matches('^/?[A-Za-z0-9._=-]+(/[A-Za-z0-9._=-]+)*/?$')",
        "prefix must consist of segments of letters, digits, '.', '_', '=' and '-', separated by '/', such as \
         team/main; omit it to use the whole bucket",
    )])
}
