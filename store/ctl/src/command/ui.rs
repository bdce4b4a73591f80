//! `ui`: serves the web console. Quorate only.

use super::{Context, backup};
use crate::Error;
use crate::console::{self, Settings};
use crate::flags::{Flag, Kind, Parsed, flag};

pub(crate) const DETAILS: &str = "\
Serves a web console on 127.0.0.1, and prints its URL. The console uses the endpoints and credentials of this command, so it shows what you
may read. The URL contains a random token, without which other users and web pages on this machine cannot use the console.";

pub(crate) const PORT: Flag =
    flag("port", Kind::Int(0), "local port; 0 is any free one (default 2390 if that is free)");
pub(crate) const ALLOW_WRITES: Flag =
    flag("allow-writes", Kind::Bool(false), "allow edits, imports, undo, and changes to leases, users and roles");
const BACKUPS: Flag = flag("backups", Kind::Text(""), "list the backups at this URL");
pub(crate) const FLAGS: &[Flag] =
    &[PORT, ALLOW_WRITES, BACKUPS, backup::ENCRYPTION_KEY_FILE, backup::INSTANCE_CREDENTIALS];

pub(crate) fn port(parsed: &Parsed) -> Result<Option<u16>, Error> {
    let port = || parsed.int(&PORT).try_into().map_err(|_| Error::Arguments("--port takes a number from 0 to 65535"));
    parsed.given(&PORT).then(port).transpose()
}

pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let Context { parsed, settings, .. } = context;
    if !context.args().is_empty() {
        return Err(Error::Arguments("ui takes no arguments"));
    }
    let backups = Some(parsed.text(&BACKUPS))
        .filter(|url| !url.is_empty())
        .map(|url| backup::lister(context, url))
        .transpose()?;
    console::serve(Settings {
        title: settings.client.endpoints.join(", "),
        client: settings.client.clone(),
        timeout: settings.command_timeout,
        port: port(parsed)?,
        allows_writes: parsed.bool(&ALLOW_WRITES),
        backups,
    })
    .await
}
