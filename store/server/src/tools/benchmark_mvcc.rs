//! The measuring half of `quoratectl benchmark mvcc put`: applies puts to a scratch database, without Raft, the WAL or a network.

use std::io::Write;
use std::time::Instant;

use bytes::Bytes;
use clap::Args;
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::{Limits, Machine};
use quorate_core::command::{BatchBuilder, Command, CommandId, Request};

use super::{Error, Output};
use crate::storage::rocksdb::{Backend, Options};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    total: u64,
    key_size: usize,
    value_size: usize,
    /// The puts of each transaction; 0 for plain puts.
    txn_ops: usize,
}

fn request(arguments: &Arguments) -> Request {
    let random = |count: usize| std::iter::repeat_with(rand::random::<u8>).take(count).collect::<Bytes>();
    let put = || pb::PutRequest {
        key: random(arguments.key_size),
        value: random(arguments.value_size),
        ..Default::default()
    };
    if arguments.txn_ops == 0 {
        return Request::Put(put());
    }
    let operation = || pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put())) };
    let success = std::iter::repeat_with(operation).take(arguments.txn_ops).collect();
    Request::Txn(pb::TxnRequest { success, ..Default::default() })
}

/// Prints the nanoseconds of each request, one on a line.
pub(super) fn run(arguments: &Arguments, output: &mut Output) -> Result<(), Error> {
    // As in etcd's tool, the working directory selects the disk.
    let dir = tempfile::Builder::new().prefix("mvcc-bench").tempdir_in(".").map_err(Error::Scratch)?;
    let database = Backend::open(dir.path(), Options::of_this_machine())?;
    let mut machine = Machine::open(&database.live())?;
    for index in 1..=arguments.total {
        let id = CommandId { counter: index, ..Default::default() };
        let mut entry = BatchBuilder::with_capacity(0);
        entry.push(&Command::anonymous(id, request(arguments)));
        let entry = entry.finish();
        let (started, view) = (Instant::now(), database.live());
        let mut turn = machine.turn(&view, Limits::default());
        turn.entry(index, 1, entry)?;
        let applied = turn.finish();
        database.write(&applied.batch)?;
        let elapsed = started.elapsed();
        applied.outcomes.into_iter().try_for_each(|outcome| outcome.result.map(drop))?;
        writeln!(output.out, "{}", elapsed.as_nanos())?;
    }
    Ok(())
}
