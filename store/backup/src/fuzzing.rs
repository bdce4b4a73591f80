//! The fuzz target for the objects in a destination and their names.

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::ChangeBatch;
use quorate_api::admin::change::Kind;

use crate::changes::segment::{Builder, Content, SegmentName};
use crate::changes::timeline::Head;
use crate::restore_plan::RevisionRange;
use crate::seal::Seal;
use crate::{Manifest, log, state};

/// Parses the input as a name, as a sealed object, and as the content of each kind of object.
///
/// # Panics
/// A parser breaks an invariant.
pub fn object(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = (
        Manifest::read_name(&text),
        RevisionRange::parse(&text),
        SegmentName::parse_path(&text).map(|name| name.last.time()),
    );
    let _ = (Seal(None).open("path", data), state::rows("id", data.to_vec()), log::read(data.to_vec()));
    let _ = serde_json::from_slice::<Head>(data).map(|head| head.tip.time());
    if let Ok(manifest) = serde_json::from_slice::<Manifest>(data) {
        let _ = (manifest.name(), manifest.bytes(), state::begin(&manifest));
    }
    // Reading a segment and writing one accept the same changes.
    let Ok(ChangeBatch { after: Some(after), changes }) = ChangeBatch::decode(data) else { return };
    let mut builder = Builder::new(after, false);
    let is_valid = changes.iter().all(|change| builder.push(change).is_ok())
        && changes.last().is_some_and(|change| matches!(change.kind, Some(Kind::Commit(_))));
    if let Some(segment) = builder.finish() {
        assert_eq!(Content::decode(&segment.name, Bytes::copy_from_slice(data)).is_some(), is_valid);
    }
}
