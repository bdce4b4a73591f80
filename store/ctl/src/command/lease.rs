//! `lease grant|revoke|timetolive|list|keep-alive`.

use bytes::Bytes;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
};
use tokio::time::Instant;
use tonic::Status;

use super::{Context, connect, text, write};
use crate::Error;
use crate::client::{self, Client};
use crate::flags::{Flag, Kind, flag};
use crate::go::number;
use crate::render::Format;
use crate::render::lease::{KeptAlive, Revoked};

const KEYS: Flag = flag("keys", Kind::Bool(false), "list the keys that are attached to the lease");
const ONCE: Flag = flag("once", Kind::Bool(false), "renew the lease once and exit");

pub const TIME_TO_LIVE: &[Flag] = &[KEYS];
pub const KEEP_ALIVE: &[Flag] = &[ONCE];

pub async fn grant(context: &Context) -> Result<(), Error> {
    let [ttl] = context.args() else { return Err(Error::Arguments("lease grant command needs TTL argument")) };
    let ttl = number::parse_int(&text(ttl), 10).map_err(Error::BadTtl)?;
    context.settings.format.ensure_not_table()?;
    let response = context
        .call(async |client| client.lease().lease_grant(LeaseGrantRequest { ttl, id: 0 }).await)
        .await
        .map_err(|source| failed("grant", source))?;
    context.print(response.get_ref())
}

pub async fn revoke(context: &Context) -> Result<(), Error> {
    let [id] = context.args() else { return Err(Error::Arguments("lease revoke command needs 1 argument")) };
    let id = parse_id(id)?;
    context.settings.format.ensure_not_table()?;
    let response = context
        .call(async |client| client.lease().lease_revoke(LeaseRevokeRequest { id }).await)
        .await
        .map_err(|source| failed("revoke", source))?;
    context.print(&Revoked { id, response: response.into_inner() })
}

pub async fn time_to_live(context: &Context) -> Result<(), Error> {
    let [id] = context.args() else {
        return Err(Error::Arguments("lease timetolive command needs lease ID as argument"));
    };
    let request = LeaseTimeToLiveRequest { id: parse_id(id)?, keys: context.parsed.bool(&KEYS) };
    context.settings.format.ensure_not_table()?;
    let response = context.read(async |client| client.lease().lease_time_to_live(request).await).await?;
    context.print(response.get_ref())
}

pub async fn list(context: &Context) -> Result<(), Error> {
    context.settings.format.ensure_not_table()?;
    let response = context.read(async |client| client.lease().lease_leases(LeaseLeasesRequest {}).await).await?;
    context.print(response.get_ref())
}

pub async fn keep_alive(context: &Context) -> Result<(), Error> {
    let [id] = context.args() else {
        return Err(Error::Arguments("lease keep-alive command needs lease ID as argument"));
    };
    let id = parse_id(id)?;
    context.settings.format.ensure_not_table()?;
    if context.parsed.bool(&ONCE) {
        let response = context.call(async |client| renew(&client, id).await).await?;
        return if response.ttl > 0 { context.print(&KeptAlive(response)) } else { Err(Error::LeaseNotKept) };
    }
    renew_indefinitely(context, id).await
}

async fn renew(client: &Client, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
    let requests = tokio_stream::once(LeaseKeepAliveRequest { id });
    let mut responses = client.lease().lease_keep_alive(requests).await?.into_inner();
    responses.message().await?.ok_or_else(|| Status::unavailable("the server closed the stream without a response"))
}

async fn renew_indefinitely(context: &Context, id: i64) -> Result<(), Error> {
    let options = &context.settings.client;
    let client = connect(options, Instant::now() + context.settings.command_timeout).await?;
    client::keep_alive(options, &client, id, |response| context.print(&KeptAlive(response))).await?;
    match context.settings.format {
        Format::Simple => Ok(write(format!("lease {id:016x} expired or revoked.\n").as_bytes())?),
        // Machine-readable formats get no final message: their readers see the end of the output.
        _ => Ok(()),
    }
}

/// If no client could be created, for example because of a wrong password, only that error is shown.
fn failed(what: &'static str, source: Error) -> Error {
    match source {
        Error::Client(_) => source,
        source => Error::Lease { what, source: source.into() },
    }
}

fn parse_id(arg: &Bytes) -> Result<i64, Error> {
    number::parse_int(&text(arg), 16).map_err(|source| Error::BadId { what: "lease ID arg", source })
}
