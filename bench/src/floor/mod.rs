//! The baseline server ("floor"): it does only what any store built from Quorate's components must do. It speaks HTTP/2
//! with the same library, syncs each batch of writes on a majority, and writes the three rows of a change to RocksDB.
//! Its cost relative to etcd is a lower bound that no tuning of Quorate can beat.
//!
//! It is not a real store. It has one thread, which also waits for the disk. Its first member always leads. It
//! validates no request, keeps no metrics and no leases, never reads its log, and responds to a read of any key with
//! the last written value.
//!
//! [`calls`] accepts the requests, [`member`] orders them over its [`link`]s and writes them to its [`log`], and
//! [`rows`] applies them for their [`response`].

pub mod calls;
pub mod command;
pub mod link;
pub mod log;
pub mod member;
pub mod response;
pub mod rows;

pub use crate::compat::in_floor::*;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;

use tokio::net::TcpListener;

use crate::cell::Cell;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::workload::Workload;

/// Arguments of `floor`.
#[derive(Debug, clap::Args)]
pub struct Floor {
    /// Where it writes
    #[arg(long, value_name = "FOLDER")]
    pub data: PathBuf,
    /// Where it listens for clients
    #[arg(long, value_name = "ADDRESS")]
    pub client: SocketAddr,
    /// Where the first member listens for the others
    #[arg(long, value_name = "ADDRESS")]
    pub leader: SocketAddr,
    /// How many there are
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    pub members: u8,
    /// Which one this is, from 0
    #[arg(long, value_name = "N")]
    pub number: u8,
}

/// Whether it can be measured in this row.
pub fn serves(cell: &Cell) -> bool {
    let is_served = match cell.workload {
        Workload::Put | Workload::TxnPut | Workload::Churn | Workload::Watch => true,
        Workload::Get | Workload::GetSerializable | Workload::KeysOnly => true,
        // Others would have to ask the leader.
        Workload::KeepAlive => cell.members == 1,
        _ => false,
    };
    is_served && !cell.tls && cell.beside == Job::Nothing && !cell.is_alone()
}

/// Serves until something fails. Must be called within a `LocalSet`.
pub async fn run(Floor { data, client, leader, members, number }: &Floor) -> Result<()> {
    if number >= members {
        return Err(Error::Options(format!("of {members} members none has --number {number}: they count from 0")));
    }
    std::fs::create_dir_all(data).map_err(Error::file(data))?;
    let (log, rows) = (log::Log::create(&data.join("log"))?, rows::Rows::open(&data.join("rows"))?);
    let links = link::connect(*leader, *number, *members).await?;
    let member = Rc::new(member::Member::new(*number, links.is_empty(), rows));
    let clients = TcpListener::bind(client).await?;
    tokio::select! {
        failed = calls::accept(clients, member.clone()) => failed,
        failed = member.run(log, links) => failed,
    }
}
