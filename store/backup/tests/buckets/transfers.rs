//! Slow transfers succeed; stalled ones are retried, and fail in the end.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use quorate_backup::Destination;
use quorate_backup::destination::Error;
use tokio::time::interval;

use crate::server::{CLOUDS, CONTENT, LONG, Reply, SECOND, Server, error, object, reply, streamed, success};

/// The simulated link moves data in steps of this duration.
const TICK: Duration = Duration::from_millis(100);

/// Reads a request body at a limited rate, and returns its size.
async fn read_slowly(body: &mut Incoming, bytes_per_tick: usize) -> usize {
    let (mut link, mut read, mut allowed) = (interval(TICK), 0, 0);
    while let Some(frame) = body.frame().await {
        read += frame.unwrap().into_data().unwrap().len();
        while allowed < read {
            link.tick().await;
            allowed += bytes_per_tick;
        }
    }
    read
}

/// Sends the first bytes of the body, and then nothing.
async fn stalling_after(bytes: usize, reply: Reply) -> Reply {
    streamed(reply, |body| stream::iter([body.slice(..bytes.min(body.len()))]).chain(stream::pending())).await
}

async fn upload(destination: &Destination, content: Vec<u8>) -> Result<(), Error> {
    let mut upload = destination.upload("a").await?;
    upload.write(content.into()).await?;
    upload.finish().await
}

#[tokio::test]
async fn an_upload_takes_as_long_as_the_link_needs() {
    // Socket buffers can hold all of the smaller one. The larger one lasts longer than the wait for buffered data.
    let cases = CLOUDS.into_iter().flat_map(|cloud| [(cloud, 3 << 20, 20, false), (cloud, 15 << 20, 60, true)]);
    join_all(cases.map(async |(cloud, size, ticks, is_multipart)| {
        let server = Server::start(move |_, request, mut body| async move {
            let read = read_slowly(&mut body, size / ticks).await;
            assert!(read == size || read < 1000, "{read} bytes");
            success(request, body).await
        });
        // Without retries, the idle timeout is one second.
        let destination = server.await.destination(cloud, Duration::ZERO);
        let done = if is_multipart {
            upload(&destination, vec![7; size]).await
        } else {
            destination.put("a", vec![7; size]).await
        };
        done.unwrap();
    }))
    .await;
}

#[tokio::test]
async fn a_download_takes_as_long_as_the_link_needs() {
    join_all(CLOUDS.map(async |cloud| {
        let bytewise = |body: Bytes| {
            let ticks = stream::unfold(interval(TICK), async |mut link| Some((link.tick().await, link)));
            stream::iter(body).zip(ticks).map(|(byte, _)| Bytes::from(vec![byte]))
        };
        let server = Server::start(move |_, request, _| streamed(object(&request, CONTENT), bytewise)).await;
        let destination = server.destination(cloud, Duration::ZERO);
        let (whole, pieces) = tokio::join!(destination.get("a"), destination.download("a", 26).try_collect::<Vec<_>>());
        assert_eq!(whole.unwrap(), CONTENT);
        assert_eq!(pieces.unwrap(), [CONTENT]);
    }))
    .await;
}

#[tokio::test]
async fn every_kind_of_request_is_retried_after_a_stall() {
    let kinds = ["put", "get", "length", "delete", "list", "folders", "upload"];
    let created = &tokio::sync::Barrier::new(2 * CLOUDS.len() * kinds.len());
    let cases = CLOUDS.into_iter().flat_map(|cloud| kinds.map(|kind| (cloud, kind)));
    join_all(cases.flat_map(|case| [(case, false), (case, true)]).map(async |((cloud, kind), is_in_body)| {
        let server = Server::start(move |number, request, body| async move {
            let has_body = [Method::GET, Method::POST].contains(&request.method);
            let reply = success(request, body).await;
            match number % 2 {
                0 if is_in_body && has_body => stalling_after(3, reply).await,
                0 => pending().await,
                _ => reply,
            }
        });
        let destination = server.await.destination(cloud, 3 * SECOND);
        // Creating a client blocks this thread. A request that timed out before it was sent would use up its only retry.
        created.wait().await;
        let done = match kind {
            "put" => destination.put("a", vec![7]).await,
            "get" => destination.get("a").await.map(|content| assert_eq!(content, CONTENT)),
            "length" => destination.length("a").await.map(drop),
            "delete" => destination.delete("a").await,
            "list" => destination.list("a").await.map(drop),
            "folders" => destination.dirs().await.map(drop),
            _ => upload(&destination, vec![7]).await,
        };
        assert!(done.is_ok(), "{cloud} {kind} {is_in_body}: {done:?}");
    }))
    .await;
}

#[tokio::test]
async fn an_upload_is_retried_when_the_server_stops_reading_or_fails_after_a_long_transfer() {
    const SIZE: usize = 12 << 20;
    join_all([true, false].map(async |stops_reading| {
        let server = Server::start(move |number, request, mut body| async move {
            match number {
                0 if stops_reading => pending().await,
                0 => {
                    read_slowly(&mut body, SIZE / 20).await;
                    error(503, "SlowDown")
                }
                _ => success(request, body).await,
            }
        })
        .await;
        server.destination("s3", SECOND).put("a", vec![7; SIZE]).await.unwrap();
        assert_eq!(server.requests(), 2);
    }))
    .await;
}

#[tokio::test]
async fn a_download_that_keeps_stalling_resumes_and_never_mixes_two_versions() {
    const NEW: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
    join_all([(usize::MAX, CONTENT), (1, NEW)].map(async |(replaced_at, expected)| {
        let server = Server::start(move |number, request, _| {
            let (content, e_tag) = if number < replaced_at { (CONTENT, "1") } else { (NEW, "2") };
            let mut reply = object(&request, content);
            reply.headers_mut().insert("etag", e_tag.parse().unwrap());
            stalling_after(if number == 0 { 8 } else { 10 }, reply)
        });
        assert_eq!(server.await.destination("s3", SECOND).get("a").await.unwrap(), expected);
    }))
    .await;
}

#[tokio::test]
async fn a_server_that_always_stalls_fails_the_request_after_a_retry() {
    let server = Server::start(|_, _, _| pending()).await;
    let error = server.destination("s3", SECOND).get("a").await.unwrap_err();
    assert!(matches!(error, Error::Failed { .. }) && error.to_string().contains("no progress for 1 s"), "{error}");
    assert_eq!(server.requests(), 2);
}

#[tokio::test]
async fn only_transient_errors_are_retried() {
    for (status, is_retried) in [(500, true), (503, true), (429, true), (408, true), (400, false), (403, false)] {
        let server = Server::start(move |number, _, _| async move { reply(if number < 2 { status } else { 200 }, "") });
        let server = server.await;
        let done = server.destination("s3", LONG).put("a", Vec::new()).await;
        assert_eq!((done.is_ok(), server.requests()), (is_retried, if is_retried { 3 } else { 1 }), "{status}");
    }
}
