//! The CPU of the floor beside that of both servers, round by round, and the table that shows it.

use serde::Serialize;

use crate::cell::Cell;
use crate::measurement::Measurement;
use crate::page::ratio;
use crate::server::Kind;
use crate::statistics::Spread;
use crate::summary::{Figures, Summary, rounds};
use crate::table::Table;

/// The floor in one cell.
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
    /// Of the rounds that all three have; none if there is no such round.
    pub fn of(measurements: &[Measurement], cell: &Cell) -> Option<Self> {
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

/// A line for each row that has a floor; none if no row has.
pub fn table(summary: &[Summary]) -> Option<Table> {
    let other = summary.first()?.servers.keys().next()?.name();
    let line = |row: &Summary| {
        let floor = row.floor?;
        let cpu = |of: &Figures| of.user_us_per_operation + of.system_us_per_operation;
        let each = row.servers.values().map(cpu).chain([floor.cpu_us_per_operation]).map(|us| format!("{us:.1}"));
        let ratios = [row.ratio.cpu_per_operation, floor.of_other, floor.of_quorate].map(ratio);
        Some([row.cell.name()].into_iter().chain(each).chain(ratios).collect())
    };
    let heading = format!(
        "CPU for an operation|{other} µs|quorate µs|floor µs|quorate / {other}|floor / {other}|floor / quorate"
    );
    let rows: Vec<Vec<String>> = summary.iter().filter_map(line).collect();
    (!rows.is_empty()).then(|| Table { heading: heading.split('|').map(String::from).collect(), rows })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::summarize;
    use crate::summary::tests::{measured, three_rounds};

    #[test]
    fn the_floor_is_compared_with_both_servers_and_taken_for_neither() {
        assert!(table(&summarize(&three_rounds())).is_none());
        let floor = |round, system_us_per_operation| Measurement {
            system_us_per_operation,
            ..measured(Kind::Floor, round, 1.0)
        };
        let measurements = [vec![floor(1, 0.0), floor(3, 6.0)], three_rounds()].concat();
        let line = table(&summarize(&measurements)).unwrap().rows.concat().join("|");
        assert_eq!(line, "put, 1 client|40.0|20.0|13.0|0.50×|0.33× (0.25–0.40)|0.65× (0.50–0.80)");
    }
}
