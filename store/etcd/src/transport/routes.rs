//! Serves the requests under `/raft`.
//!
//! Invariant: only a removed member of this cluster gets the status 403 or 410, because etcd exits on either.

use std::io;

use bytes::BytesMut;
use futures::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use prost::Message as _;
use quorate_core::log::MemberId;
use raft::eraftpb::MessageType;

use super::client::{body, in_time};
use super::headers::{self, RECEIVER, SENDER};
use super::{Body, Chunks, Error, Host, Peer, Transport};
use crate::codec::{self, Decoder, FRAME_BYTES_MAX, Stream};
use crate::message::Message;

/// A member that has missed additions is dialed by members that it does not know. No cluster has more.
const UNKNOWN_PEERS_MAX: usize = 16;

/// A status and its text. etcd recognizes the texts of 412.
type Rejection = (StatusCode, String);

fn rejection(status: StatusCode, text: impl ToString) -> Rejection {
    (status, text.to_string())
}

impl<H: Host> Transport<H> {
    /// Responds to a request whose path is `/raft`, or below it. Call it within a Tokio runtime.
    pub async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let (status, body) = self.route(request).await.unwrap_or_else(|(status, text)| (status, body(text + "\n")));
        let mut response = Response::new(body);
        (*response.status_mut(), *response.headers_mut()) = (status, self.local.identity.headers());
        response
    }

    async fn route(&self, request: Request<Body>) -> Result<(StatusCode, Body), Rejection> {
        let (request, content) = request.into_parts();
        let segments: Vec<&str> = request.uri.path().split('/').skip(1).collect();
        let not_found = || rejection(StatusCode::NOT_FOUND, "not found");
        let posted = match (&request.method, &segments[..]) {
            // etcd measures the round trip and the difference of the clocks.
            (&Method::GET, ["raft", "probing"]) => {
                return Ok((StatusCode::OK, body(format!(r#"{{"OK":true,"Now":"{}"}}"#, jiff::Timestamp::now()))));
            }
            (&Method::GET, ["raft", "stream", name, _]) => {
                let stream = Stream::ALL.into_iter().find(|stream| stream.name() == *name).ok_or_else(not_found)?;
                let sender = self.admit(&request.headers, StatusCode::GONE)?;
                return Ok((StatusCode::OK, self.attach(sender, stream)?));
            }
            (&Method::POST, ["raft"]) => {
                self.receive_message(self.admit(&request.headers, StatusCode::FORBIDDEN)?, chunks(content)).await
            }
            (&Method::POST, ["raft", "snapshot"]) => {
                self.receive_snapshot(self.admit(&request.headers, StatusCode::FORBIDDEN)?, chunks(content)).await
            }
            _ => return Err(not_found()),
        };
        match posted {
            Ok(()) => Ok((StatusCode::NO_CONTENT, body(""))),
            Err(error @ Error::Io(_)) => Err(rejection(StatusCode::INTERNAL_SERVER_ERROR, error)),
            Err(error) => Err(rejection(StatusCode::BAD_REQUEST, error)),
        }
    }

    /// Returns the caller. A message cannot identify it, because a member may forward the proposal of a removed one.
    fn admit(&self, headers: &http::HeaderMap, if_removed: StatusCode) -> Result<MemberId, Rejection> {
        let identity = &self.local.identity;
        if !identity.is_same_cluster(headers) {
            return Err(rejection(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch"));
        }
        // Only the request for a stream must name its receiver.
        if headers.contains_key(RECEIVER) && headers::id(headers, RECEIVER) != Some(identity.member_id) {
            return Err(rejection(StatusCode::PRECONDITION_FAILED, "to field mismatch"));
        }
        match headers::id(headers, SENDER).filter(|sender| ![0, identity.member_id].contains(sender)) {
            Some(sender) if self.members().removed.contains(&sender) => Err(rejection(if_removed, "removed member")),
            Some(sender) => Ok(sender),
            None => Err(rejection(StatusCode::BAD_REQUEST, "the request names no other member as its sender")),
        }
    }

    /// An unknown caller gets its stream too, so this member can respond to a new leader without dialing a URL from a header.
    fn attach(&self, sender: MemberId, stream: Stream) -> Result<Body, Rejection> {
        let peers = &mut self.members().peers;
        peers.retain(|_, peer| !peer.urls.is_empty() || peer.appends.is_attached() || peer.others.is_attached());
        if !peers.contains_key(&sender)
            && peers.values().filter(|peer| peer.urls.is_empty()).count() >= UNKNOWN_PEERS_MAX
        {
            return Err(rejection(StatusCode::NOT_FOUND, "the sender is not a known member"));
        }
        Ok(peers.entry(sender).or_insert_with(|| Peer::start(&self.local, sender, &[])).writer(stream).attach())
    }

    async fn receive_message(&self, sender: MemberId, mut content: Chunks) -> Result<(), Error> {
        let mut buffer = BytesMut::new();
        while let Some(chunk) = content.next().await {
            buffer.extend_from_slice(&chunk?);
            codec::within(buffer.len() as u64, FRAME_BYTES_MAX, "bytes")?;
        }
        self.local.deliver(sender, Message::decode(buffer.freeze()).map_err(codec::Error::from)?).await
    }

    async fn receive_snapshot(&self, sender: MemberId, mut content: Chunks) -> Result<(), Error> {
        let (mut decoder, mut buffer) =
            (Decoder::new(Stream::Others, sender, self.local.identity.member_id), BytesMut::new());
        let message = loop {
            buffer.extend_from_slice(&content.next().await.ok_or(Error::Snapshot)??);
            if let Some(message) = decoder.decode(&mut buffer)? {
                break message;
            }
        };
        if !message.is(MessageType::MsgSnapshot) {
            return Err(Error::Snapshot);
        }
        let database = stream::iter([Ok(buffer.freeze())]).chain(content).boxed();
        Ok(self.local.host.receive_snapshot(self.local.accept(sender, message)?, database).await?)
    }
}

/// The chunks of a body. It fails if the caller stalls.
fn chunks(content: Body) -> Chunks {
    let next = async |mut content: Body| match in_time(content.frame()).await {
        Ok(Some(frame)) => Ok(Some((frame?.into_data().unwrap_or_default(), content))),
        Ok(None) => Ok(None),
        Err(error) => Err(io::Error::new(io::ErrorKind::TimedOut, error)),
    };
    stream::try_unfold(content, next).boxed()
}
