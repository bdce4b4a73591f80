//! The client for S3 buckets. It takes credentials from the standard environment variables, and queries the instance
//! metadata service only if the user has enabled that.

use std::sync::Arc;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use url::Url;

use super::cloud::{Settings, Way, credentials};
use super::retry::Attempts;
use super::{Access, Error};

/// Reads the variables. No request is sent yet.
///
/// # Errors
/// There are no credentials, or the CA certificates cannot be read.
pub(super) fn open(url: &str, bucket: &str, access: &Access, attempts: &Arc<Attempts>) -> Result<AmazonS3, Error> {
    let endpoint = access.server("AWS_ENDPOINT_URL_S3")?.or(access.server("AWS_ENDPOINT_URL")?);
    let region = access.variable("AWS_REGION").or_else(|| access.variable("AWS_DEFAULT_REGION"));
    let region = region.unwrap_or("us-east-1".into());
    let sts = sts_endpoint(access, &region)?;
    let Settings { retries, connector } = Settings::new(access, attempts, &[endpoint.as_deref(), sts.as_deref()])?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(region)
        // AWS has no certificates for bucket names with a dot, and other servers expect the bucket in the path.
        .with_virtual_hosted_style_request(endpoint.is_none() && !bucket.contains('.'))
        .with_checksum_algorithm(Checksum::SHA256)
        // Not every server can delete many objects in one request.
        .with_disable_bulk_delete(true)
        .with_retry(retries)
        .with_http_connector(connector);
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    let ways: [Way<'_, Key>; 5] = [
        (true, &[("AWS_ACCESS_KEY_ID", Key::AccessKeyId), ("AWS_SECRET_ACCESS_KEY", Key::SecretAccessKey)]),
        (true, &[("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile), ("AWS_ROLE_ARN", Key::RoleArn)]),
        (
            access.instance_credentials,
            &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Key::ContainerCredentialsRelativeUri)],
        ),
        (
            access.instance_credentials,
            &[
                ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri),
                ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Key::ContainerAuthorizationTokenFile),
            ],
        ),
        (access.instance_credentials, &[]),
    ];
    let mut settings = credentials(url, access, &ways, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")?;
    let more = [("AWS_SESSION_TOKEN", Key::Token), ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName)];
    settings.extend(more.iter().filter_map(|(name, key)| Some((*key, access.variable(name)?))));
    settings.extend(sts.map(|sts| (Key::StsEndpoint, sts)));
    for (key, value) in settings {
        builder = builder.with_config(key, value);
    }
    builder.build().map_err(|source| Error::Settings { url: url.to_owned(), source })
}

/// The STS endpoint that exchanges a web identity token for credentials; `None` for `sts.REGION.amazonaws.com`.
///
/// As in the AWS SDKs, `AWS_ENDPOINT_URL` applies to STS too: MinIO and Ceph serve both at one address. Amazon's own hosts are an exception,
/// because there the variable names an S3 endpoint (VPC, FIPS, dual-stack), which does not serve STS.
fn sts_endpoint(access: &Access, region: &str) -> Result<Option<String>, Error> {
    let shared = access.server("AWS_ENDPOINT_URL")?.filter(|endpoint| !is_amazon(endpoint));
    let china = region.starts_with("cn-").then(|| format!("https://sts.{region}.amazonaws.com.cn"));
    Ok(access.server("AWS_ENDPOINT_URL_STS")?.or(shared).or(china))
}

fn is_amazon(endpoint: &str) -> bool {
    let is_own = |host: &str| [".amazonaws.com", ".amazonaws.com.cn"].iter().any(|domain| host.ends_with(domain));
    Url::parse(endpoint).is_ok_and(|url| url.host_str().is_some_and(is_own))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::destination::tests::access;

    #[test]
    fn sts_is_at_the_shared_endpoint_unless_that_is_an_s3_endpoint_of_amazon() {
        let minio = ("AWS_ENDPOINT_URL", "https://minio:9000/");
        let vpc = ("AWS_ENDPOINT_URL", "https://bucket.vpce-1.s3.eu-west-1.vpce.amazonaws.com");
        for (variables, region, expected) in [
            (&[][..], "eu-west-1", None),
            (&[vpc], "eu-west-1", None),
            (&[("AWS_ENDPOINT_URL_S3", "https://minio:9000")], "eu-west-1", None),
            (&[minio], "eu-west-1", Some("https://minio:9000")),
            (&[minio, ("AWS_ENDPOINT_URL_STS", "https://sts")], "cn-north-1", Some("https://sts")),
            (&[], "cn-north-1", Some("https://sts.cn-north-1.amazonaws.com.cn")),
        ] {
            assert_eq!(sts_endpoint(&access(variables), region).unwrap().as_deref(), expected, "{variables:?}");
        }
    }
}
