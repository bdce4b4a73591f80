//! Hashes that identify a version of the spec in annotations.

use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// A short hash for annotations.
pub(crate) fn hash(document: &Value) -> String {
    hex::encode(&Sha256::digest(document.to_string())[..8])
}
