//! The v2 commands for keys and directories.

use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use http::Method;

use super::client::{Client, Keys};
use super::{Error, OUTPUT, print, print_line, short};
use crate::flags::{Flag, Kind, Parsed, flag};

pub(super) const TTL: Flag = flag("ttl", Kind::Int(0), "time to live in seconds");
pub(super) const SWAP_WITH_VALUE: Flag =
    flag("swap-with-value", Kind::Text(""), "succeed only if the key has this value");
pub(super) const SWAP_WITH_INDEX: Flag =
    flag("swap-with-index", Kind::Int(0), "succeed only if the key has this index");
pub(super) const WITH_VALUE: Flag = Flag { name: "with-value", ..SWAP_WITH_VALUE };
pub(super) const WITH_INDEX: Flag = Flag { name: "with-index", ..SWAP_WITH_INDEX };
pub(super) const SORT: Flag = flag("sort", Kind::Bool(false), "sort the result");
pub(super) const QUORUM: Flag = short("quorum", 'q', Kind::Bool(false), "read linearizably");
pub(super) const RECURSIVE: Flag = short("recursive", 'r', Kind::Bool(false), "include everything in a directory");
pub(super) const SLASH: Flag = short("p", 'p', Kind::Bool(false), "append a slash to directories");
pub(super) const IN_ORDER: Flag = flag("in-order", Kind::Bool(false), "create an in-order key in the directory <key>");
pub(super) const DIR: Flag = flag("dir", Kind::Bool(false), "also remove an empty directory");
pub(super) const FOREVER: Flag = short("forever", 'f', Kind::Bool(false), "continue until interrupted");
pub(super) const AFTER_INDEX: Flag = flag("after-index", Kind::Int(0), "watch the changes after this index");

/// The flags that are parameters of the request.
const PARAMETERS: [(Flag, &str); 9] = [
    (TTL, "ttl"),
    (SWAP_WITH_VALUE, "prevValue"),
    (WITH_VALUE, "prevValue"),
    (SWAP_WITH_INDEX, "prevIndex"),
    (WITH_INDEX, "prevIndex"),
    (SORT, "sorted"),
    (QUORUM, "quorum"),
    (RECURSIVE, "recursive"),
    (DIR, "dir"),
];

fn parameters(parsed: &Parsed) -> Vec<(&'static str, Bytes)> {
    let value = |flag: &Flag| match flag.kind {
        Kind::Bool(_) => parsed.bool(flag).then(|| "true".to_owned()),
        Kind::Int(_) => Some(parsed.int(flag)).filter(|number| *number > 0).map(|number| number.to_string()),
        _ => Some(parsed.text(flag).to_owned()).filter(|text| !text.is_empty()),
    };
    PARAMETERS.iter().filter_map(|(flag, name)| Some((*name, value(flag)?.into()))).collect()
}

/// The second argument, or else standard input.
fn value(parsed: &Parsed) -> Result<Bytes, Error> {
    if let Some(value) = parsed.args.get(1) {
        return Ok(value.clone());
    }
    let mut input = Vec::new();
    std::io::stdin().read_to_end(&mut input).map_err(Error::other)?;
    if input.is_empty() { Err(Error::Arguments("value required".to_owned())) } else { Ok(input.into()) }
}

pub(super) async fn run(name: &str, client: &Client, parsed: &Parsed) -> Result<(), Error> {
    let key = match (name, parsed.args.first()) {
        ("exec-watch", _) => return exec_watch(client, parsed).await,
        (_, Some(key)) => &key[..],
        ("ls", None) => b"/",
        (_, None) => return Err(Error::Arguments("key required".to_owned())),
    };
    let (format, mut form) = (parsed.text(&OUTPUT), parameters(parsed));
    let method = match name {
        "watch" => return watch(client, key, parsed).await,
        "get" | "ls" => Method::GET,
        "rm" | "rmdir" => Method::DELETE,
        "mk" if parsed.bool(&IN_ORDER) => Method::POST,
        _ => Method::PUT,
    };
    if ["set", "mk", "update"].contains(&name) {
        form.push(("value", value(parsed)?));
    }
    form.extend(name.ends_with("dir").then(|| ("dir", "true".into())));
    form.extend((name.starts_with("mk") && method == Method::PUT).then(|| ("prevExist", "false".into())));
    form.extend(name.starts_with("update").then(|| ("prevExist", "true".into())));
    let keys = client.keys(method, key, &form).await?;
    let node = keys.0.node.clone().unwrap_or_default();
    match name {
        "get" if node.dir => Err(Error::Other(format!("{}: is a directory", node.key))),
        "ls" if format == "simple" => print_line(print::listing(&node, parsed.bool(&SLASH))),
        _ if node.dir && format == "simple" => Ok(()),
        _ => print_line(print::response(&keys, format)),
    }
}

/// The next change of a key. As in etcdctl, changes of directories are skipped.
async fn next_change(
    client: &Client,
    key: &[u8],
    parsed: &Parsed,
    after: &mut i64,
    names_dirs: bool,
) -> Result<Keys, Error> {
    loop {
        let keys = client.wait(key, parsed.bool(&RECURSIVE), *after).await?;
        let node = keys.0.node.clone().unwrap_or_default();
        *after = node.modified_index;
        if !node.dir {
            return Ok(keys);
        }
        if names_dirs {
            eprintln!("Ignored dir {} change", node.key);
        }
    }
}

async fn watch(client: &Client, key: &[u8], parsed: &Parsed) -> Result<(), Error> {
    let mut after = parsed.int(&AFTER_INDEX);
    loop {
        let keys = next_change(client, key, parsed, &mut after, false).await?;
        let node = keys.0.node.as_ref().filter(|_| parsed.bool(&RECURSIVE));
        let heading = node.map_or(String::new(), |node| format!("[{}] {}\n", keys.0.action, node.key));
        print_line(heading + &print::response(&keys, parsed.text(&OUTPUT)))?;
        if !parsed.bool(&FOREVER) {
            return Ok(());
        }
    }
}

/// Unlike etcdctl, it waits for each command, so that they see the changes in order.
async fn exec_watch(client: &Client, parsed: &Parsed) -> Result<(), Error> {
    let [key, program, arguments @ ..] = &parsed.args[..] else {
        return Err(Error::Arguments("key and command to exec required".to_owned()));
    };
    let mut after = parsed.int(&AFTER_INDEX);
    loop {
        let (response, _) = next_change(client, key, parsed, &mut after, true).await?;
        let node = response.node.unwrap_or_default();
        let mut command = tokio::process::Command::new(OsStr::from_bytes(program));
        command.args(arguments.iter().map(|argument| OsStr::from_bytes(argument))).stdin(std::process::Stdio::null());
        command
            .env("ETCD_WATCH_ACTION", response.action)
            .env("ETCD_WATCH_MODIFIED_INDEX", node.modified_index.to_string());
        command.env("ETCD_WATCH_KEY", node.key).env("ETCD_WATCH_VALUE", node.value.unwrap_or_default());
        command
            .status()
            .await
            .map_err(|error| Error::Other(format!("cannot run {}: {error}", program.escape_ascii())))?;
    }
}
