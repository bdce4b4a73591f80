# The figures of the summary in docs/performance.md, and with `readme: true` those of the README. `make generate` reads each one from a table that
# quorate-bench has written: from a row of a scenario, or from a row and a column of a section's workloads.
- {name: "CPU under an API server with 5,000 nodes and 10,000 pods", unit: cores, readme: true,
   page: performance-kubernetes.md, row: store CPU}
- {name: Peak RSS under that API server, unit: MiB, readme: true,
   page: performance-kubernetes.md, row: store peak RSS}
- {name: "p50 of API writes with 5,000 nodes", unit: ms,
   page: performance-kubernetes.md, row: API write p50}
- {name: "p99 of API writes with 5,000 nodes", unit: ms, readme: true,
   page: performance-kubernetes.md, row: API write p99}
- {name: "CPU under the replayed traffic of 5,000 nodes and 100,000 pods", unit: cores, readme: true,
   page: performance-replay.md, row: store CPU}
- {name: Peak RSS in that replay, unit: MiB, readme: true,
   page: performance-replay.md, row: store peak RSS}
- {name: Disk writes in the Kubernetes replay, unit: MiB/s,
   page: performance-replay.md, row: store disk writes}
- {name: "Puts a second, 256 clients", readme: true,
   page: performance.md, section: Headline workloads, row: "put, 256 clients, 3 members", column: op/s}
- {name: "Linearizable reads a second, 256 clients",
   page: performance.md, section: Headline workloads, row: "get, 256 clients, 3 members", column: op/s}
- {name: "CPU per put, one client", unit: µs,
   page: performance.md, section: Headline workloads, row: "put, 1 client, 3 members", column: CPU µs/op (user + system)}
- {name: "Bytes written per put, one client, including WAL preallocation", unit: B,
   page: performance.md, section: Headline workloads, row: "put, 1 client, 3 members", column: written B/op}
- {name: "Disk space after 10 s of puts at each server's full speed", unit: MiB,
   page: performance.md, section: Headline workloads, row: "put, 256 clients, 3 members", column: disk MiB}
- {name: Peak RSS with 1 GB of data, unit: MiB,
   page: performance.md, section: Headline workloads, row: "put, 1000 a second, 3 members, 1 GB", column: peak RSS MiB}
- {name: Restart with 1 GB of data, unit: s, readme: true,
   page: performance.md, section: Headline workloads, row: "put, 1000 a second, 3 members, 1 GB", column: start s}
- {name: "p99 of puts during a defragmentation, one member", unit: ms, readme: true,
   page: performance.md, section: Headline workloads, row: "put, 1000 a second, 1 GB, during a defragmentation", column: p99 ms}
- {name: "Snapshot of 1 GB after random updates, one member", unit: s,
   page: performance.md, section: Headline workloads, row: "put, 1000 a second, 1 GB, during a snapshot after random updates", column: job s}
- {name: "Puts a second, one member and one client, data directory in memory",
   page: performance.md, section: Requests, row: "put, 1 client, in memory", column: op/s}
- {name: "p99 of puts while a watcher catches up, one member", unit: ms,
   page: performance.md, section: Writes during heavy work, row: "put, 1000 a second, 1 GB, during a watch catch-up", column: p99 ms}
- {name: "CPU per put during a history compaction, which Quorate finishes sooner, one member", unit: µs,
   page: performance.md, section: Writes during heavy work, row: "put, 1000 a second, 1 GB, during a compaction", column: CPU µs/op (user + system)}
- {name: "Follower catch-up under writes, 1 GB", unit: s,
   page: performance.md, section: Writes during heavy work, row: "put, 1000 a second, 3 members, 1 GB, during a follower catch-up", column: job s}
- {name: Bytes written per put during a follower catch-up, unit: B,
   page: performance.md, section: Writes during heavy work, row: "put, 1000 a second, 3 members, 1 GB, during a follower catch-up", column: written B/op}
- {name: "Peak RSS with 30 GB of data, one member", unit: MiB,
   page: performance.md, section: Large databases, row: "page, 1 client, 30 GB", column: peak RSS MiB}
- {name: "A page of a list with 30 GB of data, one member", unit: ms,
   page: performance.md, section: Large databases, row: "page, 1 client, 30 GB", column: p50 ms}
- {name: "Bytes written per put of 4 KiB into 10 GB, over 90 s, one member", unit: B,
   page: performance.md, section: Chosen workloads, row: "put, 256 clients, 10 GB", column: written B/op}
