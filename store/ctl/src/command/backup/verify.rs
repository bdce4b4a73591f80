//! `backup verify`: restores a backup and the log after it into a temporary directory, and compares the result with the cluster's hashes.

use std::ffi::{OsStr, OsString};
use std::time::Instant;

use futures::stream::BoxStream;
use jiff::Timestamp;
use quorate_api::admin::StateBlock;
use quorate_backup::archive::{Verification, find, require_key};
use quorate_backup::changes::catalog::Catalog;
use quorate_backup::changes::plan::{Plan, Request};
use quorate_backup::changes::replay::Replay;
use quorate_backup::changes::timeline::Mark;
use quorate_backup::proof::{LogVerification, verify_log};
use quorate_backup::restore_plan::{End, RestorePlan};
use quorate_backup::{Archive, Error as Backup, Target, state};

use super::restore::{Fed, LEGACY_LOG, SCRATCH_DIR, STANDARD_INPUT, feed, server, timeline, warn_of_caveat};
use super::scratch::Scratch;
use super::{Context, opened, snapshot, text, write};
use crate::Error;
use crate::command::signals::Signals;
use crate::go::json::{Object, string};

/// The exit code of `quorate snapshot restore` for a corrupt state.
const EXIT_CODE_CORRUPT: i32 = 65;

type Blocks = BoxStream<'static, Result<StateBlock, Backup>>;

/// A backup with the readable part of its log.
struct Subject {
    archive: Archive,
    name: String,
    /// The revision and the time that they reach.
    revision: i64,
    time: Timestamp,
    /// The faults found in the log.
    faults: Vec<String>,
    /// The state with the log, if there is any, and that of the backup alone.
    with_log: Option<Blocks>,
    alone: Blocks,
}

impl Subject {
    async fn of_timeline(archive: &Archive, plan: Plan<'_>) -> Result<Subject, Backup> {
        let (replay, alone) = (Replay::whole_log(archive, plan).await?, Replay::of_backup(archive, plan).await?);
        let with_log = (!replay.is_backup_alone()).then(|| replay.blocks());
        let time = Mark::from(replay.position).time();
        let (archive, name, alone) = (archive.clone(), plan.base.name.clone(), alone.blocks());
        Ok(Subject { archive, name, revision: replay.revision, time, faults: replay.faults, with_log, alone })
    }

    /// `unreached` is the revision of a later state that was stored, but that a restore of the newest state does not reach.
    async fn of_legacy_log(archive: Archive, name: String, unreached: Option<i64>) -> Result<Subject, Backup> {
        let LogVerification { chosen, revision, time, mut faults } = verify_log(&archive, &name).await?;
        if let Some(last) = unreached.filter(|last| faults.is_empty() && *last >= revision) {
            faults.push(format!("revision {last} was stored, but an object needed to reach it is missing or corrupt"));
        }
        let manifest = archive.manifest(&name).await?;
        let alone = state::read(&archive, &manifest, &RestorePlan::alone(name.clone(), End::Whole)).await?;
        let mut with_log = None;
        if !(chosen.log.is_empty() && chosen.small.is_empty()) {
            eprintln!("{LEGACY_LOG}");
            with_log = Some(state::read(&archive, &manifest, &chosen).await?);
        }
        Ok(Subject { archive, name, revision, time, faults, with_log, alone })
    }
}

/// Verifies, and returns the JSON report.
pub async fn run(context: &Context) -> Result<String, Error> {
    let (timeline, (destination, key)) = (timeline(context)?, opened(context)?);
    let target = context.args().get(1).map_or(Target::Newest, |name| Target::Name(text(name)));
    require_key(&destination, key.as_ref(), &target).await?;
    let catalog = Catalog::load(&destination, key.as_ref()).await?;
    // The newest good backup is verified even if the newest state is lost. The replay reports that loss.
    let request = Request { target, timeline, allow_incomplete: true };
    let plan = catalog.plan(&request).map_err(Backup::from)?.inspect(|plan| warn_of_caveat(&catalog, *plan, &request));
    let (archive, name, unreached) = match plan {
        Some(plan) => (catalog.archive(plan.stored).clone(), plan.base.name.clone(), None),
        None => {
            let (archive, chosen) = find(&destination, key.as_ref(), &request.target).await?;
            (archive, chosen.name, chosen.unreached.filter(|_| request.target == Target::Newest))
        }
    };
    let subject = match plan {
        Some(plan) => Subject::of_timeline(&archive, plan).await,
        None => Subject::of_legacy_log(archive.clone(), name.clone(), unreached).await,
    };
    // Signals are not caught yet.
    let has_snapshot = snapshot::verify(&destination, &archive, &name).await;
    let verified = async { verify(context, subject.map_err(corrupt(&name))?, has_snapshot.is_ok()).await }.await;
    if matches!(verified, Err(Error::BackupDamaged { .. })) {
        // A restore stops at the first corrupt part. The first error is the one to report.
        let mut signals = Signals::listen()?;
        tokio::select! {
            _ = archive.check_parts(&name) => {}
            () = signals.received() => {}
        }
    }
    let report = verified?;
    if has_snapshot? {
        write(b"Its snapshot in etcd's format matches its checksum\n")?;
    }
    Ok(report)
}

/// Pruning keeps the newest verified backup, so a success is recorded only if `is_snapshot_intact`.
async fn verify(context: &Context, subject: Subject, is_snapshot_intact: bool) -> Result<String, Error> {
    let Subject { archive, name, revision, time, mut faults, with_log, alone } = subject;
    let mut signals = Signals::listen()?;
    let scratch = Scratch::new(context.parsed.text(&SCRATCH_DIR))?;
    let (mut began, has_log) = (Instant::now(), with_log.is_some());
    let of_both = match with_log {
        Some(blocks) => restored(&name, blocks, &scratch, "whole").await?,
        None => None,
    };
    let mut corruption = None;
    if !has_log || of_both.is_some() {
        // This shows whether the backup or the log is the corrupt part.
        began = Instant::now();
        corruption = restored(&name, alone, &scratch, "alone").await?;
        faults.extend(of_both.filter(|_| corruption.is_none()));
    }
    let seconds = began.elapsed().as_secs_f64();
    let verification = Verification { time: Timestamp::now(), seconds, damage: corruption };
    let record = async {
        if is_snapshot_intact || verification.damage.is_some() {
            archive.note(&name, &verification).await
        } else {
            Ok(())
        }
    };
    // The destination may be unreachable by now, and signals do not terminate this process while they are caught.
    tokio::select! {
        noted = record => match noted {
            // Read-only credentials are enough to see the result.
            Err(error) if error.is_read_only() || error.is_full() => eprintln!("Cannot store the result, so `backup list` will not show it: {error}"),
            noted => noted?,
        },
        () = signals.received() => return Err(Error::Interrupted),
    }
    if let Some(corruption) = verification.damage {
        return Err(Error::BackupDamaged { name, damage: corruption });
    }
    let log = if has_log { " with the log after it" } else { "" };
    let verdict = if faults.is_empty() { "is good" } else { "alone is intact" };
    let text = format!(
        "{name} {verdict}: it was restored in {seconds:.1} s and has the hash of the cluster\nA restore{log} \
         goes up to revision {revision}, at {time:.0}\n"
    );
    write(text.as_bytes())?;
    if !faults.is_empty() {
        return Err(Error::LogDamaged { name, faults });
    }
    let object = Object::new().always("name", string(&name)).always("seconds", format!("{seconds:.3}"));
    Ok(object.always("revision", revision).always("time", string(&time.to_string())).finish())
}

/// Names the backup in an error about corrupt or missing parts.
fn corrupt(name: &str) -> impl Fn(Backup) -> Error {
    move |error| match error.is_corruption() {
        true => Error::BackupDamaged { name: name.to_owned(), damage: error.to_string() },
        false => error.into(),
    }
}

/// Restores a state into a directory with this name, and returns the corruption that it found.
///
/// # Errors
/// Corrupt or missing parts are errors too. They stay marked until they are written again.
async fn restored(name: &str, blocks: Blocks, scratch: &Scratch, directory: &str) -> Result<Option<String>, Error> {
    let mut data = OsString::from("--data-dir=");
    data.push(scratch.path(directory));
    let program = server(OsStr::new(STANDARD_INPUT), vec![data], name, true)?;
    let Fed { status, stderr_text, read, is_interrupted } = feed(program, blocks).await?;
    if is_interrupted {
        return Err(Error::Interrupted);
    }
    read.map_err(corrupt(name))?;
    match status.and_then(|status| status.code()) {
        Some(0) => Ok(None),
        Some(EXIT_CODE_CORRUPT) => Ok(Some(stderr_text)),
        Some(_) => Err(Error::NotVerified(stderr_text)),
        None => Err(status.map_or(Error::NotVerified(stderr_text), Error::ServerKilled)),
    }
}
