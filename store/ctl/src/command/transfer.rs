//! `export` and `import`. Quorate only, but they also work with etcd.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::history::undo::{DRY_RUN, Extent, YES, confirm, list};
use super::{Context, write};
use crate::Error;
use crate::flags::{Flag, Kind, flag};
use crate::history::show;
use crate::history::undo::{Summary, from_file};
use crate::transfer::document::Syntax;
use crate::transfer::{self, Entries, Format, tree};

pub(crate) const DETAILS: &str = "\
An export has the keys with a prefix at one revision, named relative to that prefix, without their leases. It is a JSON
or YAML object, or a directory with one file for each key. The path - is standard input or output.

import prints its plan and asks for confirmation. It skips a key that changes after the plan, and then exits with 1.";

const FORMAT: Flag =
    flag("format", Kind::Text(""), "json, yaml or dir (default by the path's extension or final slash, or else json)");
const PRUNE: Flag = flag("prune", Kind::Bool(false), "delete the keys with the prefix that the input lacks");
const FORCE: Flag = flag("force", Kind::Bool(false), "replace an existing file; a directory must be empty");
const CONSISTENCY: Flag =
    flag("consistency", Kind::Text("l"), "linearizable (l), or serializable (s), which needs no quorum");
pub(crate) const EXPORT: &[Flag] = &[FORMAT, FORCE, CONSISTENCY];
pub(crate) const IMPORT: &[Flag] = &[FORMAT, PRUNE, DRY_RUN, YES];

const STANDARD_STREAM: &str = "-";

fn format(context: &Context, path: &Path) -> Result<Format, Error> {
    let format = if context.parsed.given(&FORMAT) {
        Format::parse(context.parsed.text(&FORMAT))?
    } else if path.is_dir() || path.as_os_str().as_bytes().ends_with(b"/") {
        Format::Tree
    } else {
        Format::parse(&path.extension().unwrap_or_default().to_string_lossy()).unwrap_or(Format::Document(Syntax::Json))
    };
    if format == Format::Tree && path == STANDARD_STREAM {
        Err(Error::Arguments("--format=dir needs the path of a directory"))
    } else {
        Ok(format)
    }
}

pub(super) async fn export(context: &Context) -> Result<(), Error> {
    let (prefix, path) = match context.args() {
        [prefix] => (prefix, Path::new(STANDARD_STREAM)),
        [prefix, path] => (prefix, Path::new(OsStr::from_bytes(path))),
        _ => {
            return Err(Error::Arguments("pass a prefix, and optionally a new file or directory; '' selects all keys"));
        }
    };
    let format = format(context, path)?;
    let serializable = super::get::serializable(context.parsed.text(&CONSISTENCY))?;
    let export = transfer::read(&context.failover(), prefix, serializable, usize::MAX).await?;
    match format {
        Format::Document(syntax) if path == STANDARD_STREAM => write(syntax.render(&export.entries).as_bytes())?,
        _ => save(
            path,
            format,
            &export.entries,
            context.parsed.bool(&FORCE) && format != Format::Tree && path.is_file(),
        )?,
    }
    eprintln!("Exported {} at revision {}", show::keys(export.entries.len()), export.revision);
    if export.leased > 0 {
        eprintln!(
            "Warning: the leases of {} are not exported, so an imported copy never expires",
            show::keys(export.leased)
        );
    }
    Ok(())
}

/// The path appears only when the export is complete, and only its owner may read it.
fn save(path: &Path, format: Format, entries: &Entries, replaces: bool) -> Result<(), transfer::Error> {
    let (parent, failed) = (path.parent().unwrap_or(Path::new("")), transfer::Error::at(path));
    let is_empty_directory =
        format == Format::Tree && std::fs::read_dir(path).is_ok_and(|mut names| names.next().is_none());
    if path.symlink_metadata().is_ok() && !is_empty_directory && !replaces {
        return Err(transfer::Error::Exists(path.to_owned()));
    }
    let Format::Document(syntax) = format else {
        let staged = tempfile::Builder::new()
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir_in(parent)
            .map_err(&failed)?;
        tree::write(staged.path(), entries)?;
        return std::fs::rename(staged.path(), path).map_err(failed);
    };
    let mut file = tempfile::NamedTempFile::new_in(parent).map_err(&failed)?;
    file.write_all(syntax.render(entries).as_bytes()).and_then(|()| file.as_file().sync_all()).map_err(&failed)?;
    let persisted = if replaces { file.persist(path) } else { file.persist_noclobber(path) };
    persisted.map(drop).map_err(|error| failed(error.error))
}

fn load(context: &Context, path: &Path) -> Result<Entries, Error> {
    Ok(match format(context, path)? {
        Format::Tree => tree::read(path, |hidden| {
            eprintln!("Warning: {} is ignored, because its name starts with a dot", hidden.display())
        })?,
        Format::Document(syntax) if path == STANDARD_STREAM => {
            if ![YES, DRY_RUN].iter().any(|flag| context.parsed.bool(flag)) {
                return Err(Error::Arguments("standard input cannot also confirm the plan: pass --yes or --dry-run"));
            }
            let mut input = Vec::new();
            std::io::stdin().read_to_end(&mut input)?;
            syntax
                .parse(&input)
                .inspect_err(|_| eprintln!("Standard input is read as JSON, unless you pass --format=yaml"))?
        }
        Format::Document(syntax) => syntax.parse(&std::fs::read(path).map_err(transfer::Error::at(path))?)?,
    })
}

pub(super) async fn import(context: &Context) -> Result<(), Error> {
    let [prefix, path] = context.args() else { return Err(Error::Arguments("pass a prefix, and a file or directory")) };
    let (is_json, is_dry, cluster) =
        (super::history::is_json(context)?, context.parsed.bool(&DRY_RUN), context.failover());
    let entries = load(context, Path::new(OsStr::from_bytes(path)))?;
    let mut plan = from_file::plan(&cluster, prefix, entries, context.parsed.bool(&PRUNE)).await?;
    write(list(&plan, plan.steps.iter(), is_json, Extent::of(is_dry)).as_bytes())?;
    let Summary { create, update, delete, skip } = plan.summary();
    eprintln!("Plan: create {create}, update {update}, delete {delete}, skip {skip}");
    if is_dry {
        return Ok(());
    }
    if plan.summary().writes() > 0 {
        confirm(context, &plan)?;
        let (start, mut done) = (plan.start_revision(&cluster).await?, 0);
        eprintln!("The import starts after revision {start}. If it is interrupted, run it again");
        let applied = plan.apply(&cluster, 0, |count| done = count).await;
        write(list(&plan, plan.steps.iter().filter(|step| step.skip.is_some()), is_json, Extent::All).as_bytes())?;
        eprintln!("Changed {}", show::keys(done));
        applied?;
    }
    match plan.summary().skip {
        0 => Ok(()),
        skipped => Err(transfer::Error::Skipped(show::keys(skipped)).into()),
    }
}
