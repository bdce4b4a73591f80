//! `hashkv`: prints the hash of a saved snapshot, as `endpoint hashkv` does for a member.

use super::{Context, text};
use crate::Error;
use crate::flags::{Flag, Kind, flag};
use crate::settings::LOCK_TIMEOUT;
use crate::snapshot::{self, HashKv};

const REVISION: Flag = flag("rev", Kind::Int(0), "maximum revision to hash (default: latest revision)");

pub const FLAGS: &[Flag] = &[REVISION];

pub fn run(context: &Context) -> Result<(), Error> {
    let [file] = context.args() else { return Err(Error::Arguments("hashkv requires exactly one argument")) };
    let file = snapshot::open(text(file), context.parsed.duration(&LOCK_TIMEOUT))?;
    context.print(&HashKv::read(file, context.parsed.int(&REVISION))?)
}
