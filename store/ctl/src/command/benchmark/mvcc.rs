//! The benchmark of the storage engine. The server binary measures it, because only that binary has the engine.

use std::process::{Command, Stdio};
use std::time::Duration;

use super::load::{KEY_SIZE, TOTAL, VAL_SIZE, count, print};
use super::report::Report;
use crate::Error;
use crate::command::Context;
use crate::command::snapshot::{SERVER, server_program};
use crate::flags::{Flag, Kind, flag};

const FEW: Flag = Flag { kind: Kind::Int(100), ..TOTAL };
const LONG_KEY_SIZE: Flag = Flag { kind: Kind::Int(64), ..KEY_SIZE };
const VALUE_SIZE: Flag = Flag { name: "value-size", kind: Kind::Int(64), ..VAL_SIZE };
const TXN: Flag = flag("txn", Kind::Bool(false), "put the keys in transactions");

pub(super) const PUT: &[Flag] = &[FEW, LONG_KEY_SIZE, VALUE_SIZE, TXN, super::kv::TXN_OPS];

pub(super) fn put(context: &Context) -> Result<(), Error> {
    let operations = if context.parsed.bool(&TXN) { count(context, &super::kv::TXN_OPS, 1)? } else { 0 };
    let sizes =
        [count(context, &FEW, 1)?, count(context, &LONG_KEY_SIZE, 1)?, count(context, &VALUE_SIZE, 0)?, operations];
    let program = server_program().ok_or(Error::NoServer(SERVER))?;
    let mut server = Command::new(&program);
    server.arg("benchmark-mvcc").args(sizes.map(|size| size.to_string())).stderr(Stdio::inherit());
    let output = server.output().map_err(|source| Error::Server { program: program.display().to_string(), source })?;
    if !output.status.success() {
        return Err(Error::Reported);
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let latencies = text.lines().filter_map(|line| line.parse().ok()).map(Duration::from_nanos);
    print(context, "", &Report::of_sequence(latencies, operations.max(1)))
}
