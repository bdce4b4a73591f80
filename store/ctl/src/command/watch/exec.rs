//! The command that runs for each event of a watch.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Stdio;

use bytes::Bytes;
use quorate_api::mvccpb::Event;
use tokio::process::Command;

use crate::Error;
use crate::go::process;
use crate::go::quote::quote;

/// Runs `command` to completion, with the event in its environment, quoted as in Go. A failure stops the watch.
pub async fn run(command: &[Bytes], revision: i64, event: &Event) -> Result<(), Error> {
    let Some((program, arguments)) = command.split_first() else { return Ok(()) };
    let kv = event.kv.clone().unwrap_or_default();
    let status = Command::new(OsStr::from_bytes(program))
        .args(arguments.iter().map(|argument| OsStr::from_bytes(argument)))
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", quote(event.r#type().as_str_name().as_bytes()))
        .env("ETCD_WATCH_KEY", quote(&kv.key))
        .env("ETCD_WATCH_VALUE", quote(&kv.value))
        // Standard input belongs to an enclosing shell loop, or holds the next line of an interactive watch.
        .stdin(Stdio::null())
        .status()
        .await;
    let Err(failure) = process::outcome(program, status) else { return Ok(()) };
    let words: Vec<String> = command.iter().map(|word| quote(word)).collect();
    eprintln!("command [{}] error ({failure})", words.join(" "));
    Err(Error::Reported)
}
