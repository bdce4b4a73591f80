//! The steps of the capacity benchmark on one database.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;

use super::member::{Identity, Member, STEP_LIMIT, Setup};
use crate::cell::Cell;
use crate::error::{Error, Result};
use crate::grpc::{Channel, frame};
use crate::job::newest_revision;
use crate::machine::write_back;
use crate::results::Column;
use crate::soak::connection::{read, wrong};
use crate::soak::reading::Disk;
use crate::soak::row::milliseconds;
use crate::statistics::{float, mebibytes};
use crate::tool::Tool;
use crate::window::Ended;
use crate::workload::{ALL, PAGE_KEYS, Source, Workload};
use crate::{load_generator, process};

const CLIENTS: u16 = 256;
/// How long a member may continue its background work after the load.
const SETTLE_LIMIT: Duration = Duration::from_secs(1_800);
/// The interval between attempts of a membership change.
const RETRY: Duration = Duration::from_millis(200);

/// The programs that back up and restore a server.
pub(super) enum BackupTools {
    Quorate { quoratectl: PathBuf },
    Etcd { etcdctl: PathBuf, etcdutl: PathBuf },
}

impl BackupTools {
    /// The program and the first arguments of the backup into `dir`, and those of the restore from there.
    fn commands(&self, dir: &Path) -> [(&Path, [String; 3]); 2] {
        let words = |group: &str, action: &str, target: &str| [group, action, target].map(String::from);
        match self {
            Self::Quorate { quoratectl } => {
                let url = format!("file://{}", dir.display());
                ["create", "restore"].map(|action| (quoratectl.as_path(), words("backup", action, &url)))
            }
            Self::Etcd { etcdctl, etcdutl } => {
                let file = dir.join("snapshot.db").display().to_string();
                [(etcdctl, words("snapshot", "save", &file)), (etcdutl, words("snapshot", "restore", &file))]
            }
        }
    }
}

/// One run.
pub(super) struct Steps<'a> {
    pub setup: Setup<'a>,
    pub source: Source,
    /// The member that holds the data.
    pub member: Member,
    pub column: Column,
}

impl Steps<'_> {
    /// Runs all steps. Gets and puts are measured for `seconds` each.
    pub async fn run(mut self, seconds: u64, tools: &BackupTools) -> Result<Column> {
        self.load().await?;
        self.requests(Workload::Get, seconds, ["gets", "get p99", "CPU per get"]).await?;
        self.requests(Workload::Put, seconds, ["puts", "put p99", "CPU per put"]).await?;
        self.list().await?;
        self.compact().await?;
        let hash = self.member.hash().await?;
        self.column.add("peak RSS since the restart", "MiB", mebibytes(self.member.usage()?.peak_rss_bytes));
        self.replace().await?;
        same("the new member", self.member.hash().await?, hash)?;
        self.back_up_and_restore(tools, hash).await
    }

    fn took(&mut self, step: &'static str, began: Instant) {
        self.column.add(step, "s", began.elapsed().as_secs_f64());
    }

    async fn load(&mut self) -> Result<()> {
        self.member.server.wait_until_serving().await?;
        let began = Instant::now();
        load_generator::prepare(self.member.server.endpoint(), &self.source).await?;
        self.took("load", began);
        process::until_quiet(&[self.member.server.pid()], SETTLE_LIMIT).await?;
        let usage = self.member.usage()?;
        self.column.add("load, CPU", "s", float(usage.cpu_us()) / 1e6);
        self.column.add("load, disk writes", "MiB", mebibytes(usage.written_bytes));
        self.column.add("load, peak RSS", "MiB", mebibytes(usage.peak_rss_bytes));
        self.column.add("database on disk", "MiB", mebibytes(Disk::of(&self.member.server.data()).rest));
        self.member.server.end().await?;
        write_back(self.setup.dir)?;
        let began = Instant::now();
        self.member.start_again(&self.setup).await?;
        self.took("restart", began);
        process::until_quiet(&[self.member.server.pid()], SETTLE_LIMIT).await
    }

    async fn requests(&mut self, workload: Workload, seconds: u64, [rate, p99, cpu]: [&'static str; 3]) -> Result<()> {
        let cell = Cell { workload, clients: CLIENTS, ..Cell::default() };
        let end = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(Ended::default())
        };
        let window = load_generator::drive(&self.member.alone(), (&cell, None), &self.source, end).await?;
        let (operations, (before, after)) = (float(window.latencies.len()), window.server);
        self.column.add(rate, "per s", operations / window.length.as_secs_f64());
        self.column.add(p99, "ms", milliseconds(window.latencies.value_at_quantile(0.99)));
        self.column.add(cpu, "µs", float(after.cpu_us() - before.cpu_us()) / operations);
        Ok(())
    }

    /// Lists all keys in pages, as an API server does.
    async fn list(&mut self) -> Result<()> {
        let mut channel = Channel::open(self.member.server.endpoint()).await?;
        let (method, revision) = (channel.method(Workload::Page.path()), newest_revision(&mut channel).await?);
        let (key, range_end, limit) = (ALL.0.into(), ALL.1.into(), PAGE_KEYS.cast_signed());
        let mut request = pb::RangeRequest { key, range_end, limit, revision, ..Default::default() };
        let (began, mut left) = (Instant::now(), self.source.keys());
        while left > 0 {
            let page: pb::RangeResponse = read(channel.call(&method, frame(&request)).await?)?;
            let last = page.kvs.last().filter(|_| page.count.cast_unsigned() == left);
            let last = last.ok_or_else(|| wrong("a page", format!("a count of {} instead of {left}", page.count)))?;
            if left == self.source.keys() {
                self.column.add("first page of a list", "ms", began.elapsed().as_secs_f64() * 1e3);
            }
            request.key = [&last.key[..], &[0]].concat().into();
            left = left.saturating_sub(page.kvs.len() as u64);
        }
        self.took("list of all keys", began);
        Ok(())
    }

    async fn compact(&mut self) -> Result<()> {
        let revision = newest_revision(&mut Channel::open(self.member.server.endpoint()).await?).await?;
        // etcd does not hash a revision that is compacted.
        let (request, began) = (pb::CompactionRequest { revision: revision - 1, physical: true }, Instant::now());
        self.member.call::<pb::CompactionResponse>("/etcdserverpb.KV/Compact", &request).await?;
        self.took("compaction", began);
        Ok(())
    }

    /// Replaces the member with a new one, which starts as a learner.
    async fn replace(&mut self) -> Result<()> {
        let (identity, began) = (Identity::new("second")?, Instant::now());
        let add = pb::MemberAddRequest { peer_ur_ls: vec![identity.peer_url.clone()], is_learner: true };
        let added: pb::MemberAddResponse = self.member.call("/etcdserverpb.Cluster/MemberAdd", &add).await?;
        let (old, new) = (added.header.unwrap_or_default().member_id, added.member.unwrap_or_default().id);
        let mut second = Member::start(&self.setup, identity, Some(&self.member.identity))?;
        let (promote, remove) = (pb::MemberPromoteRequest { id: new }, pb::MemberRemoveRequest { id: old });
        while let Err(error) =
            self.member.call::<pb::MemberPromoteResponse>("/etcdserverpb.Cluster/MemberPromote", &promote).await
        {
            second.server.check()?;
            retry(error, began).await?;
        }
        second.server.wait_for(STEP_LIMIT).await?;
        self.took("new member until it serves as a voter", began);
        // Both servers reject this until the members have been connected for some seconds.
        while let Err(error) =
            second.call::<pb::MemberRemoveResponse>("/etcdserverpb.Cluster/MemberRemove", &remove).await
        {
            // An attempt whose response was lost has removed the member.
            if error.to_string().contains("member not found") {
                break;
            }
            retry(error, began).await?;
        }
        second.server.wait_until_serving().await?;
        self.member = second;
        Ok(())
    }

    async fn back_up_and_restore(self, tools: &BackupTools, hash: u32) -> Result<Column> {
        let Self { setup, member, mut column, .. } = self;
        let dir = setup.dir.canonicalize().map_err(Error::file(setup.dir))?.join("backup");
        std::fs::create_dir(&dir).map_err(Error::file(&dir))?;
        let [backup, restore] = tools.commands(&dir);
        let began = Instant::now();
        run_tool(&setup, "backup", backup, &[format!("--endpoints={}", member.server.endpoint().url())]).await?;
        column.add("backup", "s", began.elapsed().as_secs_f64());
        column.add("backup on disk", "MiB", mebibytes(Disk::of(&dir).rest));
        drop(member);

        let (identity, began) = (Identity::new("restored")?, Instant::now());
        let flags = [
            format!("--data-dir={}", identity.data_dir(&setup)),
            format!("--name={}", identity.name),
            format!("--initial-cluster={}", identity.in_cluster()),
            format!("--initial-advertise-peer-urls={}", identity.peer_url),
        ];
        run_tool(&setup, "restore", restore, &flags).await?;
        let mut restored = Member::start(&setup, identity, None)?;
        restored.server.wait_for(STEP_LIMIT).await?;
        column.add("restore", "s", began.elapsed().as_secs_f64());
        same("the restored member", restored.hash().await?, hash)?;
        Ok(column)
    }
}

/// Waits before the next attempt, or returns the error if the step has taken too long.
async fn retry(error: Error, began: Instant) -> Result<()> {
    if began.elapsed() > STEP_LIMIT || !matches!(error, Error::Refused { .. }) {
        return Err(error);
    }
    tokio::time::sleep(RETRY).await;
    Ok(())
}

async fn run_tool(
    setup: &Setup<'_>,
    name: &'static str,
    (program, words): (&Path, [String; 3]),
    flags: &[String],
) -> Result<()> {
    let tool = Tool::spawn(name, program, &[&words[..], flags].concat(), setup.dir)?;
    let _cgroup = setup.confine(tool.pid())?;
    tool.succeeds(STEP_LIMIT).await
}

fn same(copy: &str, found: u32, expected: u32) -> Result<()> {
    let differs = || wrong("HashKV", format!("{copy} has the hash {found} instead of {expected}"));
    if found == expected { Ok(()) } else { Err(differs()) }
}
