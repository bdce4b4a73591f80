//! `migrate`: etcdutl's command for a data directory of another version. Quorate does not need it: every later version
//! reads its data directories, and a downgrade is done on the running cluster.

use super::Context;
use crate::Error;
use crate::flags::{Flag, Kind, flag};

pub const FLAGS: &[Flag] = &[
    flag("data-dir", Kind::Text(""), "path to the data directory"),
    flag("target-version", Kind::Text(""), "version to migrate to, as \"X.Y\""),
    flag("force", Kind::Bool(false), "has no effect: nothing is migrated"),
];

const REFUSAL: &str = "Quorate's data directories are not migrated: a later version reads them as they are, and a downgrade is done on \
    the running cluster (quoratectl downgrade enable)";

pub fn run(_: &Context) -> Result<(), Error> {
    Err(Error::NotOffline(REFUSAL))
}
