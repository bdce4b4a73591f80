//! The default budget, from the memory of the machine and the limits of the process's cgroup.

use std::path::Path;

/// The default is this fraction of the memory that the process may use. The rest is for RocksDB and the page cache.
const DEFAULT_PART: usize = 4;
/// The default on the smallest machine.
pub(crate) const DEFAULT_BYTES_MIN: usize = 64 << 20;

/// The controller in `/proc/self/cgroup`, the mount point and the file of each limit, for cgroup v2 and v1.
const LIMITS: [(&str, &str, &str); 3] = [
    ("", "sys/fs/cgroup", "memory.max"),
    ("", "sys/fs/cgroup", "memory.high"),
    ("memory", "sys/fs/cgroup/memory", "memory.limit_in_bytes"),
];

/// A quarter of the machine's memory, or of the lowest limit of the process's cgroup and its ancestors.
pub fn default_part_bytes() -> usize {
    default_bytes(Path::new("/"))
}

fn default_bytes(root: &Path) -> usize {
    let read = |path: &Path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let (meminfo, cgroups) = (read(Path::new("proc/meminfo")), read(Path::new("proc/self/cgroup")));
    let installed = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<usize>().ok());
    let limits = LIMITS.into_iter().flat_map(|(controller, mount, file)| {
        let own = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
        });
        let files =
            Path::new(own.unwrap_or_default()).ancestors().map(move |cgroup| Path::new(mount).join(cgroup).join(file));
        files.filter_map(|file| read(&file).trim().parse::<usize>().ok())
    });
    let usable = limits.chain(installed.map(|kib| kib.saturating_mul(1024))).min().unwrap_or(0);
    (usable / DEFAULT_PART).max(DEFAULT_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_a_quarter_of_the_lowest_memory_limit() {
        let gib = 1usize << 30;
        for (files, expected) in [
            (vec![], DEFAULT_BYTES_MIN),
            (vec![("proc/meminfo", "MemFree: 1 kB\nMemTotal:        8388608 kB\n")], 2 * gib),
            (vec![("proc/meminfo", "MemTotal: 8388608 kB\n"), ("sys/fs/cgroup/memory.max", "max\n")], 2 * gib),
            (vec![("proc/meminfo", "MemTotal: 8388608 kB\n"), ("sys/fs/cgroup/memory.max", "4294967296\n")], gib),
            (vec![("sys/fs/cgroup/memory/memory.limit_in_bytes", "1000000\n")], DEFAULT_BYTES_MIN),
            (
                vec![
                    ("proc/self/cgroup", "0::/a/b\n"),
                    ("sys/fs/cgroup/a/b/memory.max", "max\n"),
                    ("sys/fs/cgroup/a/memory.max", "4294967296\n"),
                ],
                gib,
            ),
            (
                vec![
                    ("proc/self/cgroup", "0::/a\n"),
                    ("sys/fs/cgroup/a/memory.max", "8589934592\n"),
                    ("sys/fs/cgroup/a/memory.high", "4294967296\n"),
                ],
                gib,
            ),
            (
                vec![
                    ("proc/self/cgroup", "5:cpu:/b\n4:memory:/a\n"),
                    ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "4294967296\n"),
                ],
                gib,
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (path, text) in &files {
                let path = root.path().join(path);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            assert_eq!(default_bytes(root.path()), expected, "{files:?}");
        }
    }
}
