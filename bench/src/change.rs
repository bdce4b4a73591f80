//! The effect of a change to Quorate: how far each metric moved, and whether noise explains that.
//!
//! Either both builds ran in the same rounds (`run --against`), or each ran against etcd (`compare`). In the second
//! case the change of the ratio to etcd counts, because the machine may have been faster or slower in one of the runs.

use crate::arguments::Compare;
use crate::cell::Cell;
use crate::error::{Error, Result};
use crate::measurement::Measurement;
use crate::report::Report;
use crate::server::Kind;
use crate::statistics::{Spread, interval};
use crate::summary::{cells, rounds};
use crate::table::{Table, aligned};

/// A metric that can improve or regress.
struct Figure {
    name: &'static str,
    of: fn(&Measurement) -> f64,
    more_is_better: bool,
}

/// The steadiest first.
static FIGURES: [Figure; 5] = [
    Figure { name: "CPU/op", of: Measurement::cpu_us_per_operation, more_is_better: false },
    Figure { name: "op/s", of: |done| done.operations_per_second, more_is_better: true },
    Figure { name: "p50", of: |done| done.p50_us, more_is_better: false },
    Figure { name: "p99", of: |done| done.p99_us, more_is_better: false },
    Figure { name: "written B/op", of: |done| done.written_bytes_per_operation, more_is_better: false },
];

/// Quorate's metric divided by the other server's, for each round.
fn ratios(measurements: &[Measurement], cell: &Cell, figure: &Figure) -> Vec<f64> {
    let ratio = |[other, quorate]: &[&Measurement; 2]| (figure.of)(quorate) / (figure.of)(other);
    rounds(measurements, cell).iter().map(ratio).collect()
}

/// Compares Quorate with the other build that ran in the same rounds.
pub fn within(measurements: &[Measurement]) -> Table {
    table(&cells(measurements), |cell, figure| ratios(measurements, cell, figure))
}

/// Compares the ratios of two runs.
fn between(before: &[Measurement], after: &[Measurement]) -> Table {
    let known = cells(before);
    let both: Vec<Cell> = cells(after).into_iter().filter(|cell| known.contains(cell)).collect();
    table(&both, |cell, figure| {
        let (before, after) = (ratios(before, cell, figure), ratios(after, cell, figure));
        before.iter().zip(&after).map(|(before, after)| after / before).collect()
    })
}

fn table(cells: &[Cell], changes: impl Fn(&Cell, &Figure) -> Vec<f64>) -> Table {
    let heading = ["workload", "metric", "change", "95 % CI", "verdict"];
    let mut rows = Vec::new();
    for cell in cells {
        for figure in &FIGURES {
            // A metric that is zero, such as bytes written by reads, has no ratio.
            let known: Vec<f64> = changes(cell, figure).into_iter().filter(|change| change.is_finite()).collect();
            let Some(Spread { median, .. }) = Spread::of(known.iter().copied()) else { continue };
            let surely = interval(&known);
            let between =
                surely.map_or_else(|| "-".into(), |(low, high)| format!("{} … {}", percent(low), percent(high)));
            let verdict = verdict(surely, figure.more_is_better).into();
            rows.push(vec![cell.name(), figure.name.into(), percent(median), between, verdict]);
        }
    }
    Table { heading: heading.map(String::from).to_vec(), rows }
}

/// Formats a ratio as a percentage.
fn percent(ratio: f64) -> String {
    format!("{:+.1} %", (ratio - 1.0) * 100.0)
}

fn verdict(surely: Option<(f64, f64)>, more_is_better: bool) -> &'static str {
    let is_more = match surely {
        None => return "unknown: fewer than 6 rounds",
        Some((low, _)) if low > 1.0 => true,
        Some((_, high)) if high < 1.0 => false,
        Some(_) => return "not clear",
    };
    if is_more == more_is_better { "better" } else { "worse" }
}

/// Prints what changed between two files of results.
pub fn compare(Compare { before, after }: &Compare) -> Result<()> {
    let (before, after) = (Report::read(before)?, Report::read(after)?);
    for report in [&before, &after] {
        if report.measurements.iter().any(|done| done.server == Kind::Baseline) {
            let text = "a file of `run --against` compares two builds by itself; two files must both have etcd in them";
            return Err(Error::Options(text.into()));
        }
    }
    let table = between(&before.measurements, &after.measurements);
    if table.rows.is_empty() {
        return Err(Error::Options("the two files have no row in common".into()));
    }
    println!("{}", aligned(&table));
    println!("\nQuorate's ratio to etcd in the second file over that in the first.");
    for (name, report) in [("first", &before), ("second", &after)] {
        println!("{name}: {}, {}, {}", report.machine.date, report.versions.join(" and "), report.machine.processor);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::tests::measured;

    fn run(other: Kind, factors: [f64; 6]) -> Vec<Measurement> {
        let both = |(round, factor): (u16, f64)| {
            [measured(other, round, 100.0), measured(Kind::Quorate, round, 100.0 * factor)]
        };
        (1..).zip(factors).flat_map(both).collect()
    }

    fn throughput(table: &Table) -> &[String] {
        &table.rows.iter().find(|row| row[1] == "op/s").unwrap()[2..]
    }

    #[test]
    fn a_small_change_is_seen_if_all_rounds_agree() {
        let steady = within(&run(Kind::Baseline, [1.02, 1.04, 1.03, 1.05, 1.03, 1.03]));
        assert_eq!(throughput(&steady), ["+3.0 %", "+2.0 % … +5.0 %", "better"]);
        let noisy = within(&run(Kind::Baseline, [1.02, 1.04, 0.93, 1.15, 1.03, 1.03]));
        assert_eq!(throughput(&noisy), ["+3.0 %", "-7.0 % … +15.0 %", "not clear"]);
    }

    #[test]
    fn two_runs_are_compared_by_their_ratios_to_etcd() {
        let (before, after) = (run(Kind::Etcd, [2.0; 6]), run(Kind::Etcd, [1.0; 6]));
        assert_eq!(throughput(&between(&before, &after)), ["-50.0 %", "-50.0 % … -50.0 %", "worse"]);
        assert_eq!(throughput(&between(&before, &before))[2], "not clear");
    }

    #[test]
    fn whether_more_is_better_depends_on_the_metric() {
        assert_eq!([true, false].map(|more| verdict(Some((1.1, 1.2)), more)), ["better", "worse"]);
        assert_eq!([true, false].map(|more| verdict(Some((0.8, 0.9)), more)), ["worse", "better"]);
        assert_eq!(verdict(Some((0.9, 1.1)), true), "not clear");
        assert!(verdict(None, true).starts_with("unknown"));
    }

    #[test]
    fn a_value_that_is_zero_on_both_sides_has_no_row() {
        let table = within(&run(Kind::Baseline, [1.0; 6]));
        assert!(table.rows.iter().all(|row| row[1] != "written B/op"), "{table:?}");
    }
}
