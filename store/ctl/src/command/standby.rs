//! `standby` and `promote`. Quorate only.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use quorate_api::admin::standby_state::Phase;
use quorate_api::admin::{
    AttachRequest, DetachRequest, ExportRequest, PromoteRequest, RejoinRequest, StandbyStatusRequest,
};
use tempfile::NamedTempFile;
use tokio::time::Instant;
use tonic::Code;

use super::history::undo::{YES, ask};
use super::{Context, connect, text, write};
use crate::client::{Client, call_any};
use crate::flags::{Flag, Kind, flag};
use crate::{Error, snapshot};

pub const PROMOTE_DETAILS: &str = "\
Fences the source, replicates its last revisions, compares the hashes, and then accepts writes. If a step fails, the
source remains the primary. The promotion continues if this command is interrupted; run it again to see the result.";

pub(crate) const REJOIN_DETAILS: &str = "\
For a former primary, or a standby that has stopped following. Saves the cluster's data to the file, deletes it, and seeds the cluster from
the primary that its --standby-source names. `standby export show` then lists the writes in the file that the primary never got.";

const DETACH_RISK: &str = "This cluster will accept writes independently of its source and of any promoted standby, and nothing will fence \
    either side. Clients that use both will lose writes, and may hold one lock twice. A standby or a fenced cluster also compacts its history.";

pub(crate) const CONFIRMED: &[Flag] = &[YES];

const FORCE: Flag = flag(
    "force",
    Kind::Bool(false),
    "promote without the source, which is lost; writes that were not replicated are lost",
);
const ALLOW_CLIENTS: Flag =
    flag("allow-clients", Kind::Bool(false), "promote even if clients still read from the source");
const SKIP_HASH_CHECK: Flag = flag("skip-hash-check", Kind::Bool(false), "do not compare HashKV with the source");
pub(crate) const IGNORE_FENCE: Flag = flag(
    "ignore-fence",
    Kind::Bool(false),
    "with --force, promote although another standby has fenced the source, or this cluster; that standby must be permanently stopped, and its writes are lost",
);

pub const PROMOTE: &[Flag] = &[FORCE, ALLOW_CLIENTS, SKIP_HASH_CHECK, IGNORE_FENCE];

pub async fn status(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("standby status takes no arguments"));
    }
    let response = context.read(async |client| client.standby().status(StandbyStatusRequest {}).await).await;
    context.print(response.map_err(explain)?.get_ref())
}

fn explain(error: impl Into<Error>) -> Error {
    match error.into() {
        Error::Rpc(status) if status.code() == Code::Unimplemented => Error::NoStandbyService,
        error => error,
    }
}

/// Waits without a timeout, because the checks may read the whole database.
pub async fn promote(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("promote takes no arguments; to promote a learner, use member promote"));
    }
    context.settings.format.ensure_not_table()?;
    context.settings.format.ensure_not_fields()?;
    let [force, allow_clients, skip_hash_check, ignore_fence] =
        [FORCE, ALLOW_CLIENTS, SKIP_HASH_CHECK, IGNORE_FENCE].map(|flag| context.parsed.bool(&flag));
    let client = connect(&context.settings.client, Instant::now() + context.settings.command_timeout).await?;
    let request = PromoteRequest { force, allow_clients, skip_hash_check, ignore_fence, users_hash: None };
    let response =
        call_any(client, &context.settings.client, async |client| client.standby().promote(request).await).await;
    let response = response.map_err(|status| match status.code() {
        Code::Unavailable | Code::Unknown | Code::Cancelled => Error::PromotionUnknown(Box::new(status.into())),
        Code::Unimplemented => Error::NoStandbyService,
        _ => status.into(),
    })?;
    context.print(response.get_ref())
}

pub(crate) async fn attach(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("standby attach takes no arguments"));
    }
    context.call(async |client| client.standby().attach(AttachRequest {}).await).await.map_err(explain)?;
    Ok(write(b"Attached. This cluster can be promoted, and as a primary it fences the replaced clusters that its --standby-source names.\n")?)
}

pub(crate) async fn detach(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("standby detach takes no arguments"));
    }
    eprintln!("{DETACH_RISK}");
    if !context.parsed.bool(&YES) {
        ask("Detach it?")?;
    }
    context.call(async |client| client.standby().detach(DetachRequest {}).await).await.map_err(explain)?;
    Ok(write(b"Detached. Remove all standby flags at the next restart of each member.\n")?)
}

/// A client of one member, for calls that have no timeout.
async fn member_client(context: &Context, endpoint: &str) -> Result<Client, Error> {
    let mut options = context.settings.client.clone().for_transfer();
    options.endpoints = vec![endpoint.to_owned()];
    connect(&options, Instant::now() + context.settings.command_timeout).await
}

/// A snapshot that is being downloaded. It never replaces a file.
struct Download {
    path: String,
    part: NamedTempFile,
    directory: File,
}

impl Download {
    fn create(path: String) -> Result<Download, Error> {
        if Path::new(&path).symlink_metadata().is_ok() {
            return Err(Error::ExportExists(path));
        }
        let directory =
            Path::new(&path).parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        match File::open(directory).and_then(|opened| Ok((opened, NamedTempFile::with_suffix_in(".part", directory)?)))
        {
            Ok((directory, part)) => Ok(Download { path, part, directory }),
            Err(source) => Err(Error::SaveFile { path, source }),
        }
    }

    /// Verifies the file, and makes it durable under its name.
    fn finish(self) -> Result<(), Error> {
        snapshot::verified(self.part.reopen()?)?.sync_all()?;
        self.part.persist_noclobber(&self.path).map_err(std::io::Error::from)?;
        self.directory.sync_all()?;
        Ok(write(format!("Export saved at {}\n", self.path).as_bytes())?)
    }
}

pub(crate) async fn rejoin(context: &Context) -> Result<(), Error> {
    let [file] = context.args() else {
        return Err(Error::Arguments("standby rejoin expects one argument: the file for the export"));
    };
    let mut download = Download::create(text(file))?;
    // One member must serve all calls: another may not have applied the last writes, or may belong to another cluster.
    let first = connect(&context.settings.client, Instant::now() + context.settings.command_timeout).await?;
    let member = async || member_client(context, first.endpoint().1).await;
    let client = member().await?;
    let state =
        client.standby().status(StandbyStatusRequest {}).await.map_err(explain)?.into_inner().state.unwrap_or_default();
    if state.phase() == Phase::Primary
        && state.group.is_none_or(|group| group.successor.is_none())
        && !context.parsed.bool(&YES)
    {
        ask(&format!(
            "{} is a primary without a final fence, and may be in use. Replace its data?",
            client.endpoint().1
        ))?;
    }
    let client = member().await?;
    let frozen = client.standby().rejoin(RejoinRequest::default()).await.map_err(explain)?.into_inner();
    let export_and_reset = async {
        super::snapshot::receive(&client, download.part.as_file_mut(), None).await?;
        snapshot::ensure_export(download.part.reopen()?)?;
        download.finish()?;
        // The token may have expired during the download.
        Ok(member().await?.standby().rejoin(RejoinRequest { exported_revision: frozen.revision }).await?)
    };
    let next = match frozen.revision {
        0 => "It had no complete data, so there is no export.",
        _ => {
            export_and_reset.await.map_err(|error| Error::RejoinIncomplete(text(file), Box::new(error)))?;
            "Restart its clients, whose revisions belong to the previous history. To list the writes that the primary never got, run `quoratectl standby export show` with that file against the primary."
        }
    };
    Ok(write(
        format!("This cluster is being seeded as a standby of cluster {:x}. {next}\n", frozen.source_cluster_id)
            .as_bytes(),
    )?)
}

pub(crate) async fn save_export(context: &Context) -> Result<(), Error> {
    let [name, file] = context.args() else {
        return Err(Error::Arguments("standby export save expects the export's name, and a file"));
    };
    let mut saved = Err(Error::Arguments("--endpoints is empty"));
    for endpoint in &context.settings.client.endpoints {
        let (mut download, request) = (Download::create(text(file))?, ExportRequest { name: text(name) });
        let save = async {
            let mut chunks = member_client(context, endpoint)
                .await?
                .standby()
                .read_export(request)
                .await
                .map_err(explain)?
                .into_inner();
            while let Some(chunk) = chunks.message().await? {
                download.part.write_all(&chunk.blob)?;
            }
            download.finish()
        };
        saved = save.await;
        let Err(error) = &saved else { break };
        eprintln!("Cannot save the copy on {endpoint}: {error}");
    }
    saved
}

pub(crate) async fn delete_export(context: &Context) -> Result<(), Error> {
    let [name] = context.args() else {
        return Err(Error::Arguments("standby export delete expects the export's name"));
    };
    if !context.parsed.bool(&YES) {
        ask("The export may be the only copy of some writes. Delete it?")?;
    }
    let (mut is_deleted, mut missing, mut failure) = (false, None, None);
    for endpoint in &context.settings.client.endpoints {
        let request = ExportRequest { name: text(name) };
        match async { member_client(context, endpoint).await?.standby().delete_export(request).await.map_err(explain) }
            .await
        {
            Ok(_) => {
                is_deleted = true;
                write(format!("Export deleted on {endpoint}\n").as_bytes())?;
            }
            Err(Error::Rpc(status)) if status.code() == Code::NotFound => missing = Some(Error::Rpc(status)),
            Err(error) => failure = Some(error),
        }
    }
    failure.or(missing.filter(|_| !is_deleted)).map_or(Ok(()), Err)
}
