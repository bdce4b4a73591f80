//! Tests of which server certificates are accepted with `AWS_CA_BUNDLE`.

use std::sync::Arc;
use std::time::Duration;

use quorate_backup::destination::Error;
use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tempfile::NamedTempFile;

use crate::server::{CLOUDS, Server, success};

/// A certificate marked as a CA, as `openssl req -x509` creates it.
fn ca(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Reads from a server that presents `shown`, with `trusted` in the bundle.
async fn read(cloud: &str, shown: &Certificate, key: &KeyPair, trusted: Option<&Certificate>) -> Result<(), Error> {
    let config = ServerConfig::builder_with_provider(Arc::new(quorate_tls::provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let config = Arc::new(config.with_single_cert(vec![shown.der().clone()], key).unwrap());
    let server = Server::start_with(Some(config.into()), |_, request, body| success(request, body)).await;
    let bundle = NamedTempFile::new().unwrap();
    std::fs::write(&bundle, trusted.map(Certificate::pem).unwrap_or_default()).unwrap();
    let destination =
        server.destination_with(cloud, Duration::ZERO, &[("AWS_CA_BUNDLE", bundle.path().to_str().unwrap())]);
    destination.get("a").await.map(drop)
}

#[tokio::test]
async fn a_trusted_self_signed_certificate_is_accepted_like_one_from_a_trusted_ca() {
    let (key, leaf_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let self_signed = ca("127.0.0.1").self_signed(&key).unwrap();
    let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let leaf = leaf.signed_by(&leaf_key, &Issuer::new(ca("127.0.0.1"), &key)).unwrap();
    for cloud in CLOUDS {
        read(cloud, &leaf, &leaf_key, Some(&self_signed)).await.unwrap();
        read(cloud, &self_signed, &key, Some(&self_signed)).await.unwrap();
    }
}

#[tokio::test]
async fn an_untrusted_or_expired_certificate_and_one_for_another_name_are_rejected() {
    let key = KeyPair::generate().unwrap();
    let shown = ca("127.0.0.1").self_signed(&key).unwrap();
    let other_key = ca("127.0.0.1").self_signed(&KeyPair::generate().unwrap()).unwrap();
    let other_name = ca("other.example").self_signed(&key).unwrap();
    let mut expired = ca("127.0.0.1");
    expired.not_after = date_time_ymd(2020, 1, 1);
    let expired = expired.self_signed(&key).unwrap();
    for (shown, trusted, reason) in [
        (&shown, None, "UnknownIssuer"),
        (&shown, Some(&other_key), "BadSignature"),
        (&other_name, Some(&other_name), "not valid for name"),
        (&expired, Some(&expired), "expired"),
    ] {
        let error = read("s3", shown, &key, trusted).await.unwrap_err().to_string();
        assert!(error.contains(reason) && error.contains("Set AWS_CA_BUNDLE"), "{reason}: {error}");
    }
}
