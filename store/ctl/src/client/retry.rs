//! Retries reads while no member can respond, as etcd's client does, and reconnects after a stream breaks. A write is
//! retried only if the member reports that it has not started it; otherwise it may have been applied.

use std::time::Duration;

use quorate_api::Error as Api;
use tonic::{Code, Status};

use super::{Client, Options};

/// The attempt limit of etcd's client. With the pause, the attempts last 2.5 s, which is longer than an election.
const ATTEMPTS_MAX: u32 = 100;
const PAUSE: Duration = Duration::from_millis(25);

/// Runs `read` until it returns anything but Unavailable, at most 100 times.
pub async fn repeat_read<T>(read: impl AsyncFnMut() -> Result<T, Status>) -> Result<T, Status> {
    repeat(read, PAUSE).await
}

/// Makes a call, and fails over to the next endpoint if a member rejects it without starting it because it is cut off
/// from the others, for example by a full disk. Each endpoint is tried once.
pub async fn call_any<T>(
    mut client: Client,
    options: &Options,
    mut call: impl AsyncFnMut(Client) -> Result<T, Status>,
) -> Result<T, Status> {
    let mut options = options.clone();
    for _ in 1..options.endpoints.len() {
        match call(client.clone()).await {
            Err(status) if status.message() == Api::NoConnection.message() || is_from_learner(&status) => {
                reconnect(&mut client, &mut options).await;
            }
            done => return done,
        }
    }
    call(client).await
}

/// Like [`repeat_read`], but fails over to the next endpoint when a member may be cut off from the others.
pub async fn read_any<T>(
    mut client: Client,
    options: &Options,
    mut read: impl AsyncFnMut(Client) -> Result<T, Status>,
) -> Result<T, Status> {
    let mut options = options.clone();
    let read = async || {
        let mut done = read(client.clone()).await;
        for _ in 1..options.endpoints.len() {
            if done.as_ref().is_err_and(is_from_learner) {
                reconnect(&mut client, &mut options).await;
                done = read(client.clone()).await;
            }
        }
        if done.as_ref().is_err_and(may_be_cut_off) && options.endpoints.len() > 1 {
            reconnect(&mut client, &mut options).await;
        }
        done
    };
    repeat(read, PAUSE).await
}

/// Whether a learner has rejected a call, which any voter would serve.
pub(super) fn is_from_learner(status: &Status) -> bool {
    status.message() == Api::NotSupportedForLearner.message()
}

/// Whether another member may be able to serve a request that this one could not. A member that is fenced or corrupt
/// says so in a Quorate-specific message.
pub fn may_be_cut_off(status: &Status) -> bool {
    let is_redirected = status.code() == Code::Unavailable && status.message().contains("use another endpoint");
    is_redirected
        || is_from_learner(status)
        || [Api::NoConnection, Api::Timeout].iter().any(|error| error.message() == status.message())
}

async fn repeat<T>(mut read: impl AsyncFnMut() -> Result<T, Status>, pause: Duration) -> Result<T, Status> {
    let mut attempt = 1;
    loop {
        match read().await {
            Err(status) if status.code() == Code::Unavailable && attempt < ATTEMPTS_MAX => {
                attempt += 1;
                tokio::time::sleep(pause).await;
            }
            done => return done,
        }
    }
}

/// Whether the error is transient: the connection broke, or the member cannot serve at the moment.
pub fn is_transient(status: &Status) -> bool {
    let broke_here = std::error::Error::source(status).is_some();
    broke_here || matches!(status.code(), Code::Unavailable | Code::Internal)
}

/// Replaces a client whose stream broke with one for the next endpoint, because the member may be up but cut off from
/// the others. The client is kept if no endpoint responds.
pub async fn reconnect(client: &mut Client, options: &mut Options) {
    // The next request reports a rejected login.
    let _ = log_in_again(client, options).await;
}

/// Like [`reconnect`], but fails if the credentials are no longer accepted.
pub(crate) async fn log_in_again(client: &mut Client, options: &mut Options) -> Result<(), Status> {
    options.endpoints.rotate_left(1);
    match Client::connect(options).await {
        Ok(other) => *client = other,
        Err(super::Error::Authenticate(status)) if !is_transient(&status) => return Err(status),
        Err(_) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    /// An endpoint that accepts HTTP/2 connections and then stays silent.
    async fn endpoint() -> String {
        const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let mut streams = Vec::new();
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.write_all(&SETTINGS).await.unwrap();
                streams.push(stream);
            }
        });
        address
    }

    #[tokio::test]
    async fn a_request_rejected_by_a_partitioned_member_fails_over_to_the_next() {
        let options = Options::new([endpoint().await, endpoint().await]);
        let (first, second) = (&options.endpoints[0], &options.endpoints[1]);
        // After a timeout, a write may have been applied.
        let fenced = Api::Unmapped("this member is fenced; use another endpoint".to_owned());
        for (error, repeats_write) in [(Api::NoConnection, true), (Api::Timeout, false), (fenced, false)] {
            let respond = |client: &Client| match client.endpoint().1 {
                name if name == first => Err(Status::unavailable(error.message())),
                name => Ok(name.to_owned()),
            };
            let client = Client::connect(&options).await.unwrap();
            let written = call_any(client.clone(), &options, async |client| respond(&client)).await;
            assert_eq!(written.ok().as_ref(), repeats_write.then_some(second), "{error}");
            let read = read_any(client, &options, async |client| respond(&client)).await;
            assert_eq!(&read.unwrap(), second, "{error}");
        }
    }

    #[tokio::test]
    async fn only_unavailable_is_retried_and_not_indefinitely() {
        for (code, expected) in [(Code::Unavailable, ATTEMPTS_MAX), (Code::NotFound, 1)] {
            let mut calls = 0;
            let reject = async || -> Result<(), Status> {
                calls += 1;
                Err(Status::new(code, "no"))
            };
            let result = repeat(reject, Duration::ZERO).await;
            assert_eq!((result.unwrap_err().code(), calls), (code, expected));
        }
    }
}
