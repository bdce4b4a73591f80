//! The `backup` command: backups in a bucket or a directory, without Kubernetes. `quorate-backup` defines the backup
//! format and retention. These files connect it to the cluster, to the server binary that performs restores, and to the
//! user.

mod changes;
mod create;
mod follow;
mod inventory;
mod legacy_history;
mod prune;
mod read;
mod report;
mod restore;
mod scratch;
mod snapshot;
mod source;
mod verify;

use std::path::Path;
use std::sync::Arc;

use quorate_api::Error as Api;
use quorate_backup::changes::catalog::Catalog;
use quorate_backup::changes::timeline::TimelineId;
use quorate_backup::{Access, Destination, Key};
use tonic::Code;

use super::history::text as non_empty;
use super::{Context, connect, text, write};
use crate::Error;
use crate::command_tree::{self, Command, leaf};
use crate::flags::{Flag, Kind, flag};
use crate::render::backup::{Listing, Timelines};
pub(crate) use read::{identify, lister, read_state};
pub(crate) use restore::TIMELINE;

pub(crate) const ENCRYPTION_KEY_FILE: Flag =
    flag("encryption-key-file", Kind::Text(""), "encrypt with the key in this file: 64 hexadecimal digits");
pub(crate) const INSTANCE_CREDENTIALS: Flag = flag(
    "instance-credentials",
    Kind::Bool(false),
    "use the workload identity of this machine or pod if the environment has no credentials",
);
pub(crate) const RETRY_TIMEOUT: Flag = flag(
    "retry-timeout",
    Kind::Duration(180),
    "how long to retry a failing request to the destination (alias: --patience)",
);

const TIMELINES: Flag =
    flag("timelines", Kind::Bool(false), "list the timelines and their recoverable windows instead");

/// Flags shared by all `backup` commands.
pub const FLAGS: &[Flag] = &[ENCRYPTION_KEY_FILE, INSTANCE_CREDENTIALS, RETRY_TIMEOUT, report::REPORT];

pub const DETAILS: &str = "\
<url> is the destination: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY.
Credentials come from the environment.
S3: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION; AWS_ENDPOINT_URL for a custom endpoint.
Google Cloud Storage: GOOGLE_SERVICE_ACCOUNT_KEY; GOOGLE_BASE_URL for a custom endpoint.
Azure: AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_ACCOUNT_KEY; AZURE_STORAGE_ENDPOINT for a custom endpoint.
For all three, AWS_CA_BUNDLE names a PEM file with additional CA certificates.";

/// The `backup` subcommands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Create,
    Follow,
    List,
    Prune,
    Restore,
    Verify,
}

const fn command(about: Command, details: &'static str) -> Command {
    Command { details, ..about }
}

const fn action(action: Action) -> command_tree::Action {
    command_tree::Action::Backup(action)
}

pub const COMMANDS: &[Command] = &[
    command(
        leaf("create", "Creates an incremental backup", "<url>", create::FLAGS, action(Action::Create)),
        create::DETAILS,
    ),
    command(
        leaf("follow", "Runs continuous backup until interrupted", "<url>", follow::FLAGS, action(Action::Follow)),
        follow::DETAILS,
    ),
    command(
        leaf("list", "Lists the backups and their timelines", "<url>", &[TIMELINES], action(Action::List)),
        "The backups are written to standard output. The timelines, with the revisions and times that can be restored on each, follow on standard
error; with --timelines they are the output. The first timeline is the current one.",
    ),
    command(
        leaf("prune", "Deletes backups according to a retention policy", "<url>", prune::FLAGS, action(Action::Prune)),
        prune::DETAILS,
    ),
    command(
        leaf("restore", "Restores a backup into a data directory", "<url> [backup]", restore::FLAGS, action(Action::Restore)),
        restore::DETAILS,
    ),
    command(
        leaf("verify", "Verifies a backup with a test restore", "<url> [backup]", restore::VERIFY, action(Action::Verify)),
        "Restores the newest backup, or the named one, into a temporary directory, and replays the log after it up to the next backup or to its end.
The result must have the hashes of keys, leases and users that the cluster reported. The command fails if anything is corrupt or missing, and
prints up to which revision and time a restore is possible.",
    ),
];

pub async fn run(action: Action, context: &Context) -> Result<(), Error> {
    let is_named = matches!(action, Action::Restore | Action::Verify);
    match context.args().len() {
        0 => {
            return Err(Error::Arguments(
                "missing the backup destination, such as s3://BUCKET/PREFIX or file:///DIRECTORY",
            ));
        }
        1 => {}
        2 if is_named => {}
        _ if is_named => {
            return Err(Error::Arguments("this command takes a destination URL and at most one backup name"));
        }
        _ => return Err(Error::Arguments("this command takes exactly one argument: a destination URL")),
    }
    // Backup files contain all keys, so only the owner may read them.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    let nothing = |()| "{}".to_owned();
    let done = match action {
        Action::Create => create::run(context).await,
        Action::Follow => follow::run(context).await.map(nothing),
        Action::List => list(context).await.map(nothing),
        Action::Prune => prune::run(context).await,
        Action::Restore => restore::run(context).await,
        Action::Verify => verify::run(context).await,
    };
    report::write(context, done.map_err(with_auth_advice))
}

/// Adds advice to the error if the cluster denies the backup user.
fn with_auth_advice(error: Error) -> Error {
    match error {
        Error::Rpc(status)
            if status.code() == Code::PermissionDenied || status.message() == Api::UserEmpty.message() =>
        {
            Error::NotRoot(status.message().to_owned())
        }
        other => other,
    }
}

/// Opens the destination in the first argument, and reads the key.
fn opened(context: &Context) -> Result<(Arc<Destination>, Option<Key>), Error> {
    opened_at(context, &text(context.args().first().expect("the number of arguments was checked")))
}

/// Like `opened`, for the destination at this URL.
fn opened_at(context: &Context, url: &str) -> Result<(Arc<Destination>, Option<Key>), Error> {
    let parsed = &context.parsed;
    let access = Access {
        environment: context.environment.clone(),
        instance_credentials: parsed.bool(&INSTANCE_CREDENTIALS),
        patience: parsed.duration(&RETRY_TIMEOUT),
        tell: |text| eprintln!("{text}"),
    };
    let key = match non_empty(context, &ENCRYPTION_KEY_FILE)? {
        "" => None,
        file => Some(Key::read(Path::new(file)).map_err(quorate_backup::Error::from)?),
    };
    let destination = Destination::open(url, &access).map_err(quorate_backup::Error::from)?;
    Ok((Arc::new(destination), key))
}

async fn list(context: &Context) -> Result<(), Error> {
    let (destination, key) = opened(context)?;
    let catalog = Catalog::inspect(&destination, key.as_ref()).await?;
    let timelines = Timelines(catalog.timelines.clone());
    if context.parsed.bool(&TIMELINES) {
        return context.print(&timelines);
    }
    let mut backups = Vec::new();
    for archive in catalog.archives() {
        backups.extend(archive.backups().await?.into_iter().map(|backup| (archive.cluster().to_owned(), backup)));
    }
    // Backup names start with the time.
    backups.sort_by(|(_, one), (_, other)| one.name.cmp(&other.name));
    context.print(&Listing(backups))?;
    eprint!("{}", timelines.summary());
    if let Some(revision) = catalog.legacy_revision() {
        let id = TimelineId::LEGACY;
        eprintln!(
            "Timeline {id} (legacy log): stored up to revision {revision}; `backup verify` shows what can be restored"
        );
    }
    Ok(())
}
