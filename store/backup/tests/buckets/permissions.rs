//! Credentials from STS, and requests that a bucket denies.

use std::future::pending;
use std::time::Duration;

use futures::TryStreamExt;
use quorate_backup::Destination;
use quorate_backup::destination::Error;
use tempfile::NamedTempFile;

use crate::server::{CONTENT, LONG, SECOND, Server, asks, batch, error, listing, success};

/// A destination whose credentials come from a web identity token.
fn with_web_identity(bucket: &Server, token: &NamedTempFile, sts: &str, retry_timeout: Duration) -> Destination {
    std::fs::write(token, "the-token").unwrap();
    let variables = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/backups"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap()),
        ("AWS_ENDPOINT_URL_STS", sts),
    ];
    bucket.destination_with("s3", retry_timeout, &variables)
}

#[tokio::test]
async fn a_web_identity_is_exchanged_at_the_configured_sts_endpoint_also_after_a_stall() {
    let token = NamedTempFile::new().unwrap();
    let sts = Server::start(|number, request, body| async move {
        assert!(asks(&request, "WebIdentityToken=the-token"));
        if number == 0 { pending().await } else { success(request, body).await }
    });
    let bucket = Server::start(|_, request, body| {
        let signature = request.headers.get("authorization");
        assert!(signature.is_none_or(|signature| signature.to_str().unwrap().contains("Credential=temporary/")));
        success(request, body)
    });
    let (sts, bucket) = (sts.await, bucket.await);
    assert_eq!(with_web_identity(&bucket, &token, &sts.url, SECOND).get("a").await.unwrap(), CONTENT);
    assert_eq!((sts.requests(), bucket.requests()), (2, 1));
    // Without its own variable, STS is at AWS_ENDPOINT_URL.
    assert_eq!(with_web_identity(&bucket, &token, "", LONG).get("a").await.unwrap(), CONTENT);
    assert_eq!((sts.requests(), bucket.requests()), (2, 3));
}

#[tokio::test]
async fn a_rejected_web_identity_is_reported_without_the_token() {
    let token = NamedTempFile::new().unwrap();
    let server = Server::start(|_, _, _| async { error(400, "InvalidIdentityToken") }).await;
    let error = with_web_identity(&server, &token, "", LONG).get("a").await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }), "{error}");
    let text = error.to_string();
    assert!(text.contains("AWS_WEB_IDENTITY_TOKEN_FILE") && !text.contains("the-token"), "{text}");
}

/// The errors of all ways to read the object `a/b`.
async fn read_errors(destination: &Destination) -> [Error; 3] {
    let download = destination.download("a/b", 1).try_collect::<Vec<_>>();
    [
        destination.get("a/b").await.unwrap_err(),
        destination.length("a/b").await.unwrap_err(),
        download.await.unwrap_err(),
    ]
}

/// A bucket that denies everything except listings below the prefix, which show these keys.
async fn listing_only(keys: &'static [&'static str]) -> Server {
    Server::start(move |_, request, _| async move {
        if asks(&request, "prefix=prefix%2F") { listing(keys) } else { error(403, "AccessDenied") }
    })
    .await
}

#[tokio::test]
async fn a_denied_object_is_missing_if_a_listing_does_not_contain_it() {
    for cloud in ["s3", "gs"] {
        let destination = listing_only(&["prefix/a/bc"]).await.destination(cloud, LONG);
        for error in read_errors(&destination).await {
            assert!(matches!(&error, Error::Missing { path, .. } if path == "a/b"), "{cloud}: {error}");
        }
        destination.delete("a/b").await.unwrap();
    }
}

#[tokio::test]
async fn a_denied_object_is_not_missing_if_it_is_listed_or_the_listing_fails() {
    let denying = Server::start(|_, _, _| async { error(403, "AccessDenied") }).await;
    for server in [listing_only(&["prefix/a/b"]).await, denying] {
        let destination = server.destination("s3", LONG);
        for error in read_errors(&destination).await.into_iter().chain([destination.delete("a/b").await.unwrap_err()]) {
            assert!(matches!(&error, Error::Refused { path, .. } if path == "a/b"), "{error}");
        }
    }
    let failing = Server::start(|_, request, _| async move {
        if asks(&request, "list-type") { error(503, "SlowDown") } else { error(403, "AccessDenied") }
    });
    for error in read_errors(&failing.await.destination("s3", Duration::ZERO)).await {
        assert!(matches!(error, Error::Failed { .. }), "{error}");
    }
}

#[tokio::test]
async fn an_object_that_is_created_between_the_read_and_the_listing_is_read() {
    let server = Server::start(|number, request, body| async move {
        match number {
            0 => error(403, "AccessDenied"),
            1 => listing(&["prefix/a"]),
            _ => success(request, body).await,
        }
    });
    assert_eq!(server.await.destination("s3", LONG).get("a").await.unwrap(), CONTENT);
}

#[tokio::test]
async fn a_deletion_that_azure_denies_names_the_cause_and_the_remedy() {
    for (status_line, remedy) in [
        (
            "403 This request is not authorized to perform this operation using this permission.",
            "Allow these credentials",
        ),
        ("403 Server failed to authenticate the request.", "Correct the credentials"),
        ("409 This operation is not permitted as the blob is immutable due to a policy.", "immutability policy"),
        ("409 This operation is not permitted because the blob has snapshots.", "snapshots"),
        ("412 There is currently a lease on the blob and no lease ID was specified in the request.", "lease"),
    ] {
        let server = Server::start(move |_, request, _| async move {
            if asks(&request, "comp=batch") {
                batch(status_line)
            } else {
                error(403, "AuthorizationPermissionMismatch")
            }
        });
        let error = server.await.destination("az", LONG).delete("a").await.unwrap_err();
        let Error::Refused { answer: cause, .. } = &error else { panic!("{error}") };
        let (status, reason) = status_line.split_once(' ').unwrap();
        assert!(cause.to_string().starts_with(status) && cause.to_string().ends_with(reason), "{error}");
        assert!(cause.remedy().contains(remedy), "{error}");
    }
}

#[tokio::test]
async fn a_deletion_is_retried_while_azure_is_busy() {
    const BUSY: &str = "503 The server is busy.";
    let server = Server::start(|number, _, _| async move { batch(if number < 3 { BUSY } else { "202 Accepted" }) });
    let server = server.await;
    let error = server.destination("az", Duration::ZERO).delete("a").await.unwrap_err().to_string();
    assert!(error.contains("failed at a: 503 Service Unavailable, The server is busy.\nRetry when"), "{error}");
    server.destination("az", LONG).delete("a").await.unwrap();
    assert_eq!(server.requests(), 4);
}
