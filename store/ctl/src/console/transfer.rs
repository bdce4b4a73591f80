//! The console's API for exporting, importing and deleting a prefix. The last two are plans, which are previewed and applied like an undo.

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::Deserialize;

use super::undo::keep_plan;
use super::{Failure, Reply, State};
use crate::Error;
use crate::history::undo::from_file;
use crate::transfer::{self, Entries, Format, tree};
use crate::value::{Document, unescape};

/// The browser holds a whole export or import in memory.
pub(super) const BYTES_MAX: usize = 64 << 20;

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct ExportQuery {
    key: String,
    format: String,
    reveal: bool,
    serializable: bool,
}

pub(super) async fn export(console: State, Query(query): Query<ExportQuery>) -> Result<Vec<u8>, Failure> {
    let (prefix, format) = (unescape(&query.key), Format::parse(&query.format)?);
    let entries = transfer::read(&console.cluster, &prefix, query.serializable, BYTES_MAX).await?.entries;
    if !query.reveal
        && entries.iter().any(|(name, value)| Document::new(&[&prefix[..], name].concat(), value, false).is_masked())
    {
        let message = "This prefix has Kubernetes Secrets, which an export does not mask. Include them, or choose a longer prefix.";
        return Err(Failure(StatusCode::BAD_REQUEST, message.to_owned()));
    }
    Ok(match format {
        Format::Document(syntax) => syntax.render(&entries).into_bytes(),
        Format::Tree => tree::archive(&entries)?,
    })
}

#[derive(Deserialize)]
pub(super) struct ImportRequest {
    key: String,
    format: String,
    /// Relative paths, and contents in base64.
    files: Vec<(String, String)>,
    prune: bool,
}

pub(super) async fn plan_import(console: State, Json(request): Json<ImportRequest>) -> Reply {
    let decode = |(path, content): (String, String)| {
        Some((path.into_bytes(), Bytes::from(BASE64_STANDARD.decode(content).ok()?)))
    };
    let files: Vec<_> = request
        .files
        .into_iter()
        .map(decode)
        .collect::<Option<_>>()
        .ok_or(Error::Arguments("a file is not in base64"))?;
    let entries = match (Format::parse(&request.format)?, &files[..]) {
        (Format::Tree, _) => tree::parse(files)?,
        (Format::Document(syntax), [(_, content)]) => syntax.parse(content)?,
        _ => return Err(Error::Arguments("choose one file").into()),
    };
    let plan = from_file::plan(&console.cluster, &unescape(&request.key), entries, request.prune).await?;
    Ok(Json(keep_plan(&console, plan, None)))
}

#[derive(Deserialize)]
pub(super) struct DeletionRequest {
    key: String,
}

pub(super) async fn plan_deletion(console: State, Json(request): Json<DeletionRequest>) -> Reply {
    let plan = from_file::plan(&console.cluster, &unescape(&request.key), Entries::new(), true).await?;
    Ok(Json(keep_plan(&console, plan, None)))
}
