//! `lock`: holds a named lock until interrupted, or while a command runs.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Stdio;

use bytes::Bytes;
use quorate_api::etcdserverpb::RangeResponse;
use tokio::process::Command;

use super::Context;
use super::turn::Turn;
use crate::Error;
use crate::flags::{Flag, Kind, flag};
use crate::go::process;

const TTL: Flag = flag("ttl", Kind::Int(10), "seconds until the lock is released if this client dies");

pub const FLAGS: &[Flag] = &[TTL];

pub const DETAILS: &str = "\
Without a command the lock's key is printed once it is held, and SIGINT or SIGTERM releases it. A command runs while it
is held, with ETCD_LOCK_KEY and ETCD_LOCK_REV in its environment, and its exit code is passed on. Flags of the command
go after '--':
  $ quoratectl lock backup -- tar -czf backup.tgz data";

/// The TTL that etcd's client uses if the given one is not positive.
const TTL_DEFAULT: i64 = 60;

pub async fn run(context: &Context) -> Result<(), Error> {
    let Some((name, command)) = context.args().split_first() else {
        return Err(Error::Arguments("lock takes a lock name argument and an optional command to execute"));
    };
    context.settings.format.ensure_not_table()?;
    let ttl = Some(context.parsed.int(&TTL)).filter(|ttl| *ttl > 0).unwrap_or(TTL_DEFAULT);
    let mut turn = Turn::begin(context, ttl).await?;
    let done = hold(context, &mut turn, name, command).await;
    turn.end(done).await
}

async fn hold(context: &Context, turn: &mut Turn<'_>, name: &Bytes, command: &[Bytes]) -> Result<(), Error> {
    let held = turn.reach(name, Bytes::new(), "mutex: session is expired").await?;
    if let Some((program, arguments)) = command.split_first() {
        return execute(program, arguments, &held).await;
    }
    context.print(&held)?;
    turn.hold("session expired").await
}

/// Runs the command to completion, even after a signal: the lock is held for as long as the command runs.
async fn execute(program: &Bytes, arguments: &[Bytes], held: &RangeResponse) -> Result<(), Error> {
    let key = held.kvs.first().map(|kv| kv.key.clone()).unwrap_or_default();
    let revision = held.header.unwrap_or_default().revision;
    let status = Command::new(OsStr::from_bytes(program))
        .args(arguments.iter().map(|argument| OsStr::from_bytes(argument)))
        .env("ETCD_LOCK_KEY", OsStr::from_bytes(&key))
        .env("ETCD_LOCK_REV", revision.to_string())
        .stdin(Stdio::null())
        .status()
        .await;
    Ok(process::outcome(program, status)?)
}
