//! The life of a very large database of Pod objects on one member: load, restart, requests, lists, compaction,
//! replacement of the member, backup and restore.

mod cgroup;
mod member;
mod steps;

use std::path::Path;

use crate::arguments::Capacity;
use crate::cell::GIGABYTE;
use crate::comparison::Comparison;
use crate::error::{Error, Result};
use crate::machine::free_bytes;
use crate::objects::stored_pod;
use crate::results::{Column, Results};
use crate::scratch_dir::ScratchDir;
use crate::server::{Kind, cached_tool, client_beside};
use crate::soak::cluster::QUOTA_BYTES;
use crate::workload::Source;
use member::{Identity, Member, Setup};
use steps::{BackupTools, Steps};

/// The number of different Pods. Together they are larger than any compressor's window.
const PODS: usize = 4_096;
/// Disk space for the WAL, and for the puts of the measurement.
const SPARE_BYTES: u64 = 3 * GIGABYTE;
const SEED: u64 = 1;

/// Runs the scenario for each size on Quorate and then on etcd, and writes what the arguments ask for.
///
/// # Errors
/// The disk is too small, a step fails, or a copy of the data differs from the original.
pub async fn run(arguments: &Capacity) -> Result<()> {
    arguments.output.check()?;
    let (kinds, command) = ([Kind::Quorate, Kind::Etcd], arguments.command());
    let client = client_beside(&Kind::Quorate.program(arguments.servers.quorate.as_ref())?)?;
    let etcd_tool = |name| cached_tool(name, "run `make setup`");
    let tools = [
        BackupTools::Quorate { quoratectl: client },
        BackupTools::Etcd { etcdctl: etcd_tool("etcdctl")?, etcdutl: etcd_tool("etcdutl")? },
    ];
    let Comparison { programs, data, machine, versions } = Comparison::prepare(&arguments.servers, kinds, &command)?;
    let sizes = [&arguments.gigabytes, &arguments.etcd_gigabytes];
    for (kind, sizes) in kinds.into_iter().zip(sizes) {
        check_space(&data.0, sizes.iter().map(|size| needed_bytes(kind, size * GIGABYTE)).max().unwrap_or(0))?;
    }
    let mut source = Source::new(SEED);
    let pods: Vec<Vec<u8>> = (0..PODS).map(|_| stored_pod(&mut source)).collect();
    let mut results = Results { machine, versions, command, columns: Vec::new() };
    for (side, kind) in kinds.into_iter().enumerate() {
        for gigabytes in sizes[side] {
            let (dir, bytes) = (ScratchDir::new(data.0.join(kind.name()))?, gigabytes * GIGABYTE);
            // etcd needs memory for every key, and for its whole file to be fast.
            let memory_bytes = Some(arguments.memory_mib << 20).filter(|bytes| *bytes > 0 && kind == Kind::Quorate);
            let quota_bytes = QUOTA_BYTES.max(4 * bytes);
            let setup = Setup { kind, program: &programs[side], dir: &dir.0, quota_bytes, memory_bytes };
            let steps = Steps {
                member: Member::start(&setup, Identity::new("first")?, None)?,
                setup,
                source: source.clone().of_values(&pods, bytes),
                column: Column::new(format!("{}, {gigabytes} GB", kind.name())),
            };
            results.columns.push(steps.run(arguments.seconds, &tools[side]).await?);
            arguments.output.write_figures(&results)?;
        }
    }
    results.publish(&arguments.output, "Very large databases", &method(arguments, pods[0].len()))
}

/// The disk space for two copies of the data. Quorate compresses them, and etcd only partly fills its pages.
fn needed_bytes(kind: Kind, bytes: u64) -> u64 {
    SPARE_BYTES + 2 * if kind == Kind::Etcd { bytes * 3 / 2 } else { bytes / 4 }
}

fn check_space(dir: &Path, needed: u64) -> Result<()> {
    let free = free_bytes(dir)?;
    if free < needed { Err(Error::NoRoom { path: dir.into(), free, needed }) } else { Ok(()) }
}

fn method(&Capacity { memory_mib, seconds, .. }: &Capacity, pod_bytes: usize) -> String {
    let limit = match memory_mib {
        0 => "Neither server has a memory limit.".to_owned(),
        _ => format!(
            "Each Quorate process runs in a cgroup with {memory_mib} MiB, which includes its page cache. etcd has no memory limit."
        ),
    };
    format!(
        "\
The values are running Pods as JSON, of {pod_bytes} bytes each. Their identifiers, digests and checksums are random.
{limit}

1. One member is loaded in key order, in transactions of 128 puts. It is restarted when its background work has finished.
2. 256 clients get random keys for {seconds} s, and then put random keys for {seconds} s.
3. One client lists all keys at one revision, in pages of 500. Each page also counts the remaining keys.
4. The history of the puts is compacted (`physical`).
5. A learner is added and promoted, and the first member is removed.
6. A backup is written to the same disk, with `quoratectl backup create` or `etcdctl snapshot save`. The member's data is deleted, and restored from the backup.

The new member and the restored member must have the same `HashKV` as the first. The time of a restore includes the member's start.
"
    )
}
