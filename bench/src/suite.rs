//! The rows of each suite, and the order in which they are measured.

use clap::ValueEnum;

use crate::cell::{Cell, GIGABYTE, Load};
use crate::floor;
use crate::job::Job;
use crate::workload::Workload;

/// Keys of lists, pages and counts.
const MANY_KEYS: u64 = 1_000_000;
/// Their values: about a small object of Kubernetes.
const OBJECT_BYTES: u16 = 1024;
/// Puts per second, far below the maximum: typical of a large Kubernetes cluster, and sustainable during a background
/// job.
const CALM_RATE: u32 = 1000;
/// The number of members needed to measure a returning follower.
const MEMBERS_OF_RETURN: u16 = 3;

/// The heading of results whose workloads were chosen by hand. On a page they replace those of no suite.
pub const CHOSEN: &str = "Chosen workloads";

/// A named set of measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// Puts and gets with 1 and 256 clients on one member, six rounds of 3 s: under ten minutes
    Quick,
    /// Every workload, on one member and some on three and five, with TLS, in memory and at fixed rates, with the
    /// baseline server, five rounds of 10 s: three hours
    Full,
    /// The latency of puts while lists, snapshots and other heavy work run, five rounds of at least 10 s: over an hour
    Contention,
    /// Databases of 2, 10 and 30 GB, five rounds of 10 s: an hour, and 56 GB of free space
    Large,
    /// The main rows of the README and the summary, mostly on three members, five rounds of 10 s: half an hour
    Headline,
}

impl Suite {
    /// The heading of its results.
    pub fn title(self) -> &'static str {
        match self {
            Self::Quick | Self::Full => "Requests",
            Self::Contention => "Writes during heavy work",
            Self::Large => "Large databases",
            Self::Headline => "Headline workloads",
        }
    }

    /// The number of rounds, and the seconds of each measurement.
    pub fn length(self) -> (u16, u64) {
        match self {
            Self::Quick => (6, 3),
            Self::Full | Self::Contention | Self::Large | Self::Headline => (5, 10),
        }
    }

    /// The groups that the suite measures.
    pub fn groups(self) -> Vec<Group> {
        let (of, many) = (Group::of, Some(vec![256]));
        let calm_puts = Group {
            loads: vec![Load::Rate(CALM_RATE)],
            keys: vec![MANY_KEYS],
            rest: Cell { value_bytes: OBJECT_BYTES, ..Cell::default() },
            ..of(&[Workload::Put])
        };
        match self {
            Self::Quick => vec![of(&[Workload::Put, Workload::Get, Workload::GetSerializable])],
            Self::Full => vec![
                of(&[
                    Workload::Put,
                    Workload::TxnPut,
                    Workload::Get,
                    Workload::GetSerializable,
                    Workload::KeepAlive,
                    Workload::KeepAliveMany,
                    Workload::Churn,
                    Workload::ListDeleted,
                    Workload::Watch,
                    Workload::WatchOneStream,
                    Workload::Expiry,
                ]),
                Group { clients: Some(vec![1000]), ..of(&[Workload::Put]) },
                Group { clients: many.clone(), ..of(&[Workload::GetBesideLists]) },
                Group {
                    clients: Some(vec![10_000]),
                    rest: Cell { connections: 10_000, ..Cell::default() },
                    ..of(&[Workload::Put])
                },
                Group {
                    loads: vec![Load::Part(50), Load::Part(70), Load::Part(90)],
                    ..of(&[Workload::Put, Workload::Get])
                },
                Group { members: vec![3], ..of(&[Workload::Put, Workload::Get]) },
                Group { loads: vec![Load::Rate(CALM_RATE)], members: vec![3], ..of(&[Workload::Put]) },
                Group {
                    clients: many.clone(),
                    members: vec![3],
                    ..of(&[Workload::TxnPut, Workload::GetSerializable, Workload::KeepAlive])
                },
                Group { clients: many.clone(), members: vec![5], ..of(&[Workload::Put, Workload::Get]) },
                Group {
                    clients: many,
                    rest: Cell { tls: true, ..Cell::default() },
                    ..of(&[Workload::Put, Workload::Get])
                },
                Group { rest: Cell { in_memory: true, ..Cell::default() }, ..of(&[Workload::Put]) },
                Group {
                    keys: vec![MANY_KEYS],
                    rest: Cell { value_bytes: OBJECT_BYTES, ..Cell::default() },
                    ..of(&[Workload::List, Workload::Page, Workload::PagePinned, Workload::Count, Workload::KeysOnly])
                },
            ],
            Self::Contention => {
                let alone = vec![
                    Job::Nothing,
                    Job::List,
                    Job::Snapshot,
                    Job::ContinuousBackup,
                    Job::Defragmentation,
                    Job::LateWatcher,
                    Job::Compaction,
                ];
                vec![
                    Group { besides: alone, ..calm_puts.clone() },
                    Group { besides: vec![Job::Nothing, Job::Return], members: vec![MEMBERS_OF_RETURN], ..calm_puts },
                ]
            }
            Self::Large => {
                let rest = Cell { value_bytes: 4096, ..Cell::default() };
                let keys = [2, 10, 30].map(|gigabytes| keys_of(gigabytes, rest.value_bytes)).to_vec();
                let workloads = [Workload::Get, Workload::Put, Workload::Page, Workload::Count];
                vec![Group { clients: many, keys, rest, ..of(&workloads) }]
            }
            Self::Headline => vec![
                Group { members: vec![3], ..of(&[Workload::Put]) },
                Group { clients: many, members: vec![3], ..of(&[Workload::Get]) },
                Group { members: vec![3], ..calm_puts.clone() },
                Group { besides: vec![Job::Defragmentation, Job::ScatteredSnapshot], ..calm_puts },
            ],
        }
    }
}

/// The number of keys whose values together have this size.
pub fn keys_of(gigabytes: u64, value_bytes: u16) -> u64 {
    (gigabytes * GIGABYTE).div_ceil(u64::from(value_bytes))
}

/// Everything that these lists combine to.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub struct Group {
    pub workloads: Vec<Workload>,
    /// If none are given, those of [`Workload::usual_clients`].
    pub clients: Option<Vec<u16>>,
    pub members: Vec<u16>,
    pub loads: Vec<Load>,
    pub besides: Vec<Job>,
    pub keys: Vec<u64>,
    /// The settings that all rows share.
    pub rest: Cell,
}

impl Group {
    /// These workloads, with everything else as usual.
    pub fn of(workloads: &[Workload]) -> Self {
        let rest = Cell::default();
        Self {
            workloads: workloads.to_vec(),
            clients: None,
            members: vec![rest.members],
            loads: vec![rest.load],
            besides: vec![rest.beside],
            keys: vec![rest.keys],
            rest,
        }
    }

    /// All combinations, in order.
    pub fn cells(&self) -> Vec<Cell> {
        let mut cells = vec![self.rest];
        cells = combined(&cells, &self.keys, |cell, keys| Cell { keys, ..cell });
        cells = combined(&cells, &self.members, |cell, members| Cell { members, ..cell });
        cells = combined(&cells, &self.workloads, |cell, workload| Cell { workload, ..cell });
        cells = combined(&cells, &self.loads, |cell, load| Cell { load, ..cell });
        cells = combined(&cells, &self.besides, |cell, beside| match beside {
            Job::Return => Cell { beside, members: cell.members.max(MEMBERS_OF_RETURN), ..cell },
            _ => Cell { beside, ..cell },
        });
        cells.into_iter().flat_map(|cell| self.with_clients(cell)).collect()
    }

    fn with_clients(&self, cell: Cell) -> Vec<Cell> {
        let clients = match &self.clients {
            Some(given) if !cell.workload.is_large() => given.as_slice(),
            _ => cell.workload.usual_clients(),
        };
        // At a fixed rate they only serve to find a server's maximum throughput.
        let needless = if cell.load == Load::Closed { 0 } else { clients.len().saturating_sub(1) };
        clients.iter().skip(needless).map(|clients| Cell { clients: *clients, ..cell }).collect()
    }
}

fn combined<T: Copy>(cells: &[Cell], values: &[T], with: impl Fn(Cell, T) -> Cell) -> Vec<Cell> {
    let with = &with;
    cells.iter().flat_map(|cell| values.iter().map(move |value| with(*cell, *value))).collect()
}

/// One measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// From 1.
    pub round: u16,
    /// The configuration to measure.
    pub cell: Cell,
    /// Which of the two servers, or [`FLOOR`].
    pub side: usize,
}

/// The side of the baseline server.
pub const FLOOR: usize = 2;

/// The same steps, plus one for the baseline server after both servers wherever it can be measured.
pub fn with_floor(steps: &[Step]) -> Vec<Step> {
    let floor = |last: &Step| floor::serves(&last.cell).then_some(Step { side: FLOOR, ..*last });
    let rounds = steps.chunk_by(|one, next| (one.round, one.cell) == (next.round, next.cell));
    rounds.flat_map(|round| round.iter().copied().chain(round.last().and_then(floor))).collect()
}

/// All measurements in order. The servers alternate, and swap order every other round, so that drift over time and
/// leftovers from the previous measurement affect both equally. Cells that use the same data are adjacent. With the
/// largest data, one server runs all its rounds before the other starts.
pub fn steps(cells: &[Cell], rounds: u16) -> Vec<Step> {
    let mut groups: Vec<Vec<Cell>> = Vec::new();
    for cell in cells {
        match groups.iter_mut().find(|group| group[0].kept() == cell.kept()) {
            Some(group) => group.push(*cell),
            None => groups.push(vec![*cell]),
        }
    }
    let mut steps = Vec::new();
    for group in groups {
        let turns: &[&[usize]] = if group[0].is_alone() { &[&[0], &[1]] } else { &[&[0, 1]] };
        for sides in turns {
            for round in 1..=rounds {
                for cell in &group {
                    let step = |side: &usize| Step { round, cell: *cell, side: *side };
                    if round % 2 == 1 {
                        steps.extend(sides.iter().map(step));
                    } else {
                        steps.extend(sides.iter().rev().map(step));
                    }
                }
            }
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_of_a_suite_has_a_unique_name() {
        for suite in Suite::value_variants() {
            let mut names: Vec<String> = suite.groups().iter().flat_map(Group::cells).map(|cell| cell.name()).collect();
            let count = names.len();
            names.sort();
            names.dedup();
            assert_eq!(names.len(), count, "{suite:?}: {names:#?}");
        }
    }

    #[test]
    fn the_full_suite_has_every_workload() {
        let cells: Vec<Cell> = Suite::Full.groups().iter().flat_map(Group::cells).collect();
        for workload in Workload::value_variants() {
            assert!(cells.iter().any(|cell| cell.workload == *workload), "{workload:?}");
        }
    }

    #[test]
    fn one_row_is_enough_for_a_fixed_rate_and_for_large_reads() {
        let group = Group {
            clients: Some(vec![1, 16]),
            loads: vec![Load::Closed, Load::Part(70)],
            ..Group::of(&[Workload::Put, Workload::List])
        };
        let names: Vec<String> = group.cells().iter().map(Cell::name).collect();
        let expected = ["put, 1 client", "put, 16 clients", "put, 70 % load", "list, 1 client", "list, 70 % load"];
        assert_eq!(names, expected);
    }

    #[test]
    fn servers_take_turns_and_each_is_first_in_half_of_the_rounds() {
        let cells = Group::of(&[Workload::Get]).cells();
        let order: Vec<(u16, u16, usize)> =
            steps(&cells, 2).iter().map(|step| (step.round, step.cell.clients, step.side)).collect();
        let expected = [(1, 1, 0), (1, 1, 1), (1, 256, 0), (1, 256, 1), (2, 1, 1), (2, 1, 0), (2, 256, 1), (2, 256, 0)];
        assert_eq!(order, expected);
    }

    #[test]
    fn the_baseline_server_follows_both_servers_in_the_rows_that_it_serves() {
        let cells = Group::of(&[Workload::Count, Workload::Churn]).cells();
        let sides: Vec<usize> = with_floor(&steps(&cells, 2)).iter().map(|step| step.side).collect();
        assert_eq!(sides, [0, 1, 0, 1, FLOOR, 1, 0, 1, 0, FLOOR]);
    }

    #[test]
    fn the_largest_data_set_of_one_server_is_deleted_before_the_other_starts() {
        let rest = Cell { value_bytes: 4096, ..Cell::default() };
        let keys = vec![keys_of(2, 4096), keys_of(10, 4096)];
        let cells = Group { keys, rest, ..Group::of(&[Workload::Count]) }.cells();
        let order: Vec<(u64, usize)> =
            steps(&cells, 2).iter().map(|step| (step.cell.payload() / GIGABYTE, step.side)).collect();
        assert_eq!(order, [(2, 0), (2, 1), (2, 1), (2, 0), (10, 0), (10, 0), (10, 1), (10, 1)]);
    }
}
