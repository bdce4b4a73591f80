//! Medians over the rounds, and Quorate's ratio to the other server, made within each round.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::cell::Cell;
use crate::measurement::Measurement;
use crate::server::Kind;
use crate::statistics::{Spread, float};

/// Both servers in one cell.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// The measured configuration.
    #[serde(flatten)]
    pub cell: Cell,
    /// The other server's results, then Quorate's.
    #[serde(flatten)]
    pub servers: BTreeMap<Kind, Figures>,
    /// Quorate's over the other's.
    pub ratio: Ratios,
    /// If it was measured, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub floor: Option<Share>,
}

/// Medians of one server's rounds; units as in [`Measurement`].
#[derive(Debug, Clone, Copy, Serialize)]
#[allow(missing_docs)]
pub struct Figures {
    pub operations_per_second: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub slowest_us: Option<f64>,
    pub user_us_per_operation: f64,
    pub system_us_per_operation: f64,
    pub written_bytes_per_operation: f64,
    pub peak_rss_bytes: f64,
    pub start_seconds: Option<f64>,
    pub disk_bytes: f64,
    pub refused: f64,
    pub job_seconds: Option<f64>,
}

/// Quorate's results divided by the other server's; `None` where the other's is zero.
#[derive(Debug, Clone, Copy, Serialize)]
#[allow(missing_docs)]
pub struct Ratios {
    pub operations_per_second: Option<Spread>,
    pub p50: Option<Spread>,
    pub p99: Option<Spread>,
    pub p999: Option<Spread>,
    pub slowest: Option<Spread>,
    /// User and system together.
    pub cpu_per_operation: Option<Spread>,
    pub written_bytes_per_operation: Option<Spread>,
    pub peak_rss: Option<Spread>,
    pub start: Option<Spread>,
    pub disk: Option<Spread>,
    pub job: Option<Spread>,
}

/// The baseline server in one cell.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Share {
    /// The median of its rounds.
    pub cpu_us_per_operation: f64,
    /// Its CPU over that of the other server.
    pub of_other: Option<Spread>,
    /// Its CPU over Quorate's.
    pub of_quorate: Option<Spread>,
}

impl Share {
    /// Computed from the rounds that all three servers ran; `None` if there is no such round.
    fn of(measurements: &[Measurement], cell: &Cell) -> Option<Self> {
        let with_floor = |[other, quorate]: [&Measurement; 2]| {
            let is_floor =
                |done: &&Measurement| (done.server, done.cell, done.round) == (Kind::Floor, *cell, quorate.round);
            Some([measurements.iter().find(is_floor)?, other, quorate].map(Measurement::cpu_us_per_operation))
        };
        let all: Vec<[f64; 3]> = rounds(measurements, cell).into_iter().filter_map(with_floor).collect();
        Some(Self {
            cpu_us_per_operation: Spread::of(all.iter().map(|[floor, ..]| *floor))?.median,
            of_other: Spread::of_ratios(all.iter().map(|[floor, other, _]| (*floor, *other))),
            of_quorate: Spread::of_ratios(all.iter().map(|[floor, _, quorate]| (*floor, *quorate))),
        })
    }
}

/// A row for each cell that was measured on both, in the order of the measurements.
pub fn summarize(measurements: &[Measurement]) -> Vec<Summary> {
    cells(measurements).into_iter().filter_map(|cell| row(cell, measurements)).collect()
}

/// Each cell once, in the order of the measurements.
pub fn cells(measurements: &[Measurement]) -> Vec<Cell> {
    let mut cells = Vec::new();
    for done in measurements {
        if !cells.contains(&done.cell) {
            cells.push(done.cell);
        }
    }
    cells
}

/// The measurements of the other server and Quorate, for each round that both ran.
pub fn rounds<'a>(measurements: &'a [Measurement], cell: &Cell) -> Vec<[&'a Measurement; 2]> {
    let of = |is_quorate: bool| {
        let belongs = move |done: &&Measurement| done.cell == *cell && (done.server == Kind::Quorate) == is_quorate;
        measurements.iter().filter(|done| done.server != Kind::Floor).filter(belongs)
    };
    let pair = |quorate: &'a Measurement| Some([of(false).find(|other| other.round == quorate.round)?, quorate]);
    of(true).filter_map(pair).collect()
}

fn row(cell: Cell, measurements: &[Measurement]) -> Option<Summary> {
    let rounds = rounds(measurements, &cell);
    let mut servers = BTreeMap::new();
    for side in 0..2 {
        let of: Vec<&Measurement> = rounds.iter().map(|round| round[side]).collect();
        servers.insert(of.first()?.server, figures(&of)?);
    }
    Some(Summary { cell, servers, ratio: ratios(&rounds), floor: Share::of(measurements, &cell) })
}

fn figures(rounds: &[&Measurement]) -> Option<Figures> {
    let median =
        |figure: fn(&Measurement) -> f64| Spread::of(rounds.iter().map(|done| figure(done))).map(|of| of.median);
    Some(Figures {
        operations_per_second: median(|done| done.operations_per_second)?,
        p50_us: median(|done| done.p50_us)?,
        p99_us: median(|done| done.p99_us)?,
        p999_us: median(|done| done.p999_us)?,
        slowest_us: median(|done| done.slowest_us.unwrap_or(f64::NAN)),
        user_us_per_operation: median(|done| done.user_us_per_operation)?,
        system_us_per_operation: median(|done| done.system_us_per_operation)?,
        written_bytes_per_operation: median(|done| done.written_bytes_per_operation)?,
        peak_rss_bytes: median(|done| float(done.peak_rss_bytes))?,
        start_seconds: median(|done| done.start_seconds.unwrap_or(f64::NAN)),
        disk_bytes: median(|done| float(done.disk_bytes))?,
        refused: median(|done| float(done.refused))?,
        job_seconds: median(|done| done.job_seconds.unwrap_or(f64::NAN)),
    })
}

fn ratios(rounds: &[[&Measurement; 2]]) -> Ratios {
    let of = |figure: fn(&Measurement) -> f64| {
        Spread::of_ratios(rounds.iter().map(|[other, quorate]| (figure(quorate), figure(other))))
    };
    Ratios {
        operations_per_second: of(|done| done.operations_per_second),
        p50: of(|done| done.p50_us),
        p99: of(|done| done.p99_us),
        p999: of(|done| done.p999_us),
        slowest: of(|done| done.slowest_us.unwrap_or(f64::NAN)),
        cpu_per_operation: of(Measurement::cpu_us_per_operation),
        written_bytes_per_operation: of(|done| done.written_bytes_per_operation),
        peak_rss: of(|done| float(done.peak_rss_bytes)),
        start: of(|done| done.start_seconds.unwrap_or(f64::NAN)),
        disk: of(|done| float(done.disk_bytes)),
        job: of(|done| done.job_seconds.unwrap_or(f64::NAN)),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn measured(server: Kind, round: u16, operations_per_second: f64) -> Measurement {
        Measurement {
            server,
            cell: Cell::default(),
            round,
            seconds: 1.0,
            operations: 1,
            operations_per_second,
            p50_us: 100.0,
            p99_us: 200.0,
            p999_us: 300.0,
            slowest_us: Some(400.0),
            user_us_per_operation: 10.0,
            system_us_per_operation: if server == Kind::Etcd { 30.0 } else { 10.0 },
            written_bytes_per_operation: 0.0,
            peak_rss_bytes: 1 << 20,
            start_seconds: Some(0.5),
            disk_bytes: 1 << 20,
            refused: 0,
            job_seconds: None,
            counts: None,
            loader_cores: 0.5,
            other_cores: f64::from(round),
            load_average: 3.0,
        }
    }

    pub(crate) fn three_rounds() -> Vec<Measurement> {
        let rounds = [(1, 100.0, 300.0), (2, 50.0, 100.0), (3, 200.0, 200.0)];
        let both =
            |(round, etcd, quorate)| [measured(Kind::Etcd, round, etcd), measured(Kind::Quorate, round, quorate)];
        rounds.into_iter().flat_map(both).collect()
    }

    #[test]
    fn results_are_medians_and_ratios_are_computed_round_by_round() {
        let mut measurements = three_rounds();
        // The order of the servers changes from round to round.
        measurements.swap(2, 3);
        let rows = summarize(&measurements);
        assert_eq!(rows.len(), 1);
        let row = &rows[0];
        assert_eq!(row.servers[&Kind::Etcd].operations_per_second.to_string(), "100");
        assert_eq!(row.servers[&Kind::Quorate].operations_per_second.to_string(), "200");
        assert_eq!(row.ratio.operations_per_second, Some(Spread { median: 2.0, min: 1.0, max: 3.0 }));
        assert_eq!(row.ratio.cpu_per_operation, Some(Spread { median: 0.5, min: 0.5, max: 0.5 }));
        assert_eq!(row.ratio.written_bytes_per_operation, None, "nothing was written");
        assert!(row.ratio.job.is_none() && row.servers[&Kind::Etcd].job_seconds.is_none(), "nothing ran beside");
    }

    #[test]
    fn a_round_that_only_one_server_has_is_left_out() {
        let mut measurements = three_rounds();
        measurements.remove(0);
        let rounds = rounds(&measurements, &Cell::default());
        assert_eq!(
            rounds.iter().map(|[other, quorate]| (other.round, quorate.round)).collect::<Vec<_>>(),
            [(2, 2), (3, 3)]
        );
        assert!(summarize(&measurements[..1]).is_empty());
    }

    #[test]
    fn each_server_has_its_name_in_the_file() -> crate::Result<()> {
        let rows = serde_json::to_value(summarize(&three_rounds()))?;
        assert_eq!(rows[0]["workload"], "put");
        assert_eq!(rows[0]["etcd"]["operations_per_second"], 100.0);
        assert_eq!(rows[0]["quorate"]["operations_per_second"], 200.0);
        Ok(())
    }
}
