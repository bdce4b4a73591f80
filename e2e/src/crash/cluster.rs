//! One or three members on the loopback interface, each with its own disk, bootstrapped with static flags.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{CompactionRequest, HashKvRequest, RangeRequest};
use tonic::Response;
use tonic::transport::Channel;

use super::Error;
use super::checker::Holding;
use super::disk::Disk;
use super::member::{Address, Member, MemberFailure, Settings};
use super::namespace::Namespace;
use super::plan::{Fault, Plan};
use super::workspace::Workspace;

/// Maximum number of rows per response when the check reads all data.
const PAGE_ROWS: i64 = 2_000;

/// A running cluster. The members are dropped before their directory.
pub struct Cluster {
    pub members: Vec<Member>,
    _workspace: Workspace,
}

impl Cluster {
    /// Creates the disks and starts every member, without waiting until they serve.
    pub fn start(plan: &Plan) -> Result<Cluster, Error> {
        let workspace = Workspace::create()?;
        let addresses = (1..=plan.members)
            .map(|number| Address::take(format!("m{number}"), workspace.host()))
            .collect::<Result<Vec<_>, _>>()?;
        let initial: Vec<String> =
            addresses.iter().map(|address| format!("{}={}", address.name, address.peer_url)).collect();
        let settings = Settings {
            initial_cluster: initial.join(","),
            token: format!("crash-{:x}", plan.seed),
            fsync: plan.fsync,
            election: plan.election,
        };
        let namespace = match plan.fault {
            Fault::Kill => None,
            Fault::PowerCut | Fault::ReadOnly => Some(Arc::new(Namespace::create()?)),
        };
        let mut members = Vec::new();
        for address in addresses {
            let path = workspace.path().join(&address.name);
            let log = workspace.path().join(format!("{}.log", address.name));
            let disk = match &namespace {
                None => Disk::dir(path)?,
                Some(namespace) => Disk::ext4(path, Arc::clone(namespace))?,
            };
            members.push(Member::new(address, disk, settings.clone(), log));
        }
        for member in &mut members {
            member.start()?;
        }
        Ok(Cluster { members, _workspace: workspace })
    }

    pub fn clients(&self) -> Vec<KvClient<Channel>> {
        self.members.iter().map(Member::kv).collect()
    }

    /// Waits until every member serves linearizable reads.
    pub async fn ready(&mut self) -> Result<(), MemberFailure> {
        for member in &mut self.members {
            member.ready().await?;
        }
        Ok(())
    }

    /// Compacts half of the history, so that members crash while they delete old revisions.
    pub async fn compact(&self) -> Result<(), Error> {
        let member = &self.members[0];
        let newest = member.range(RangeRequest { key: "ready".into(), ..Default::default() }).await?;
        let revision = newest.header.unwrap_or_default().revision / 2;
        let compact = async || {
            match member.kv().compact(CompactionRequest { revision, physical: false }).await {
                // In a new cluster, half of the history may have been compacted already, or an attempt without a
                // response has done it.
                Err(status) if status.message().contains("has been compacted") => Ok(Response::new(())),
                other => other.map(|_| Response::new(())),
            }
        };
        member.call("compact", compact).await
    }

    /// The data of every member at the same revision, which is the newest that any of them knows.
    pub async fn holdings(&self) -> Result<(i64, Vec<Holding>), Error> {
        let mut revision = 0;
        for member in &self.members {
            let response = member.range(RangeRequest { key: "ready".into(), ..Default::default() }).await?;
            revision = revision.max(response.header.unwrap_or_default().revision);
        }
        let mut holdings = Vec::new();
        for member in &self.members {
            holdings.push(holding(member, revision).await?);
        }
        Ok((revision, holdings))
    }
}

async fn holding(member: &Member, revision: i64) -> Result<Holding, Error> {
    let mut rows = BTreeMap::new();
    let mut from = Bytes::from_static(b"\0");
    loop {
        // The read is linearizable, so the member has applied everything that was acknowledged, and knows its revision.
        let request = RangeRequest {
            key: from.clone(),
            range_end: "\0".into(),
            limit: PAGE_ROWS,
            revision,
            ..Default::default()
        };
        let page = member.range(request).await?;
        if let Some(last) = page.kvs.last() {
            from = [&last.key[..], b"\0"].concat().into();
        }
        rows.extend(page.kvs.into_iter().map(|row| (row.key, (row.value, row.mod_revision))));
        if !page.more {
            break;
        }
    }
    let hash = member.call("HashKV", async || member.maintenance().hash_kv(HashKvRequest { revision }).await).await?;
    Ok(Holding { member: member.name().to_owned(), rows, hash: (hash.hash, hash.compact_revision) })
}
