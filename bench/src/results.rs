//! The results of a scenario that runs once on each server: named metrics, shown with one column for each run.

use serde::Serialize;

use crate::arguments::Output;
use crate::error::Result;
use crate::machine::Machine;
use crate::statistics::Spread;
use crate::table::{Table, aligned, markdown, ratio_text};

/// The metrics of one run.
#[derive(Debug, Serialize)]
pub(crate) struct Column {
    title: String,
    /// Name, unit and value, in the order in which they were measured.
    metrics: Vec<(&'static str, &'static str, f64)>,
    /// The number of runs whose medians these are.
    runs: usize,
}

impl Column {
    pub fn new(title: impl Into<String>) -> Self {
        Self { title: title.into(), metrics: Vec::new(), runs: 1 }
    }

    /// The median of each metric of the first run. `None` without runs.
    pub fn median(runs: Vec<Column>) -> Option<Self> {
        let first = runs.first()?;
        let median = |name: &str| Some(Spread::of(runs.iter().filter_map(|run| run.get(name)))?.median);
        let metrics = first.metrics.iter().filter_map(|(name, unit, _)| Some((*name, *unit, median(name)?))).collect();
        Some(Self { title: first.title.clone(), metrics, runs: runs.len() })
    }

    /// Adds a metric, and prints it, because a run takes long.
    pub fn add(&mut self, name: &'static str, unit: &'static str, value: f64) {
        eprintln!("{}: {name}: {} {unit}", self.title, rounded(value));
        self.metrics.push((name, unit, value));
    }

    fn get(&self, name: &str) -> Option<f64> {
        self.metrics.iter().find(|(other, ..)| *other == name).map(|(.., value)| *value)
    }
}

/// At least three significant digits, and at most three decimals.
fn rounded(value: f64) -> String {
    let decimals =
        if value.fract() == 0.0 { 0 } else { [100.0, 10.0, 1.0].iter().filter(|limit| value < **limit).count() };
    format!("{value:.decimals$}")
}

/// All runs of a scenario.
#[derive(Debug, Serialize)]
pub(crate) struct Results {
    pub machine: Machine,
    pub versions: Vec<String>,
    pub command: String,
    pub columns: Vec<Column>,
}

impl Results {
    /// A row for each metric of the first column. Exactly two columns also get their ratio.
    fn table(&self) -> Table {
        let pair = <&[Column; 2]>::try_from(&self.columns[..]).ok();
        let mut heading = vec!["metric".to_owned(), "unit".to_owned()];
        heading.extend(self.columns.iter().map(|column| column.title.clone()));
        heading.extend(pair.map(|_| "ratio".to_owned()));
        let row = |(name, unit, _): &(&str, &str, f64)| {
            let mut cells = vec![(*name).to_owned(), (*unit).to_owned()];
            cells.extend(self.columns.iter().map(|column| column.get(name).map_or_else(|| "-".to_owned(), rounded)));
            cells.extend(pair.map(|[first, second]| match (first.get(name), second.get(name)) {
                (Some(first), Some(second)) if second > 0.0 => format!("{}×", ratio_text(first / second)),
                _ => "-".to_owned(),
            }));
            cells
        };
        Table { heading, rows: self.columns.iter().take(1).flat_map(|first| &first.metrics).map(row).collect() }
    }

    /// Prints the table, and writes the requested files. `method` is the page's last section.
    pub fn publish(&self, output: &Output, title: &str, method: &str) -> Result<()> {
        println!("{}", aligned(&self.table()));
        let Machine { date, processor, cores, file_system, .. } = &self.machine;
        let runs = match self.columns.first().map(|column| column.runs) {
            Some(runs @ 2..) => format!("the median of {runs} runs"),
            _ => "one run".to_owned(),
        };
        output.write(self, || {
            format!(
                "# {title}\n\n`{command}` generates this page.\n\n{table}\n\n{versions}, {date}, on {processor} with {cores} cores, {file_system}. \
                 Each column is {runs}. All processes share the cores.\n\n## Method\n\n{method}",
                command = self.command,
                table = markdown(&self.table()),
                versions = self.versions.join(" and "),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::tests::machine;

    fn rows(columns: &[&[(&'static str, f64)]]) -> Vec<String> {
        let column = |metrics: &&[(&'static str, f64)]| {
            let mut column = Column::new("server");
            metrics.iter().for_each(|(name, value)| column.add(name, "s", *value));
            column
        };
        let columns = columns.iter().map(column).collect();
        let results = Results { machine: machine(), versions: Vec::new(), command: String::new(), columns };
        results.table().rows.iter().map(|row| row.join(" ")).collect()
    }

    #[test]
    fn two_runs_are_compared_wherever_both_have_the_metric() {
        let rows = rows(&[&[("load", 1.2345), ("errors", 0.0), ("only", 123.4)], &[("errors", 0.0), ("load", 12.345)]]);
        assert_eq!(rows, ["load s 1.23 12.3 0.10×", "errors s 0 0 -", "only s 123 - -"]);
    }

    #[test]
    fn several_runs_are_reduced_to_their_median() {
        let run = |value| Column { metrics: vec![("load", "s", value)], ..Column::new("server") };
        let median = Column::median([9.0, 1.0, 2.0].map(run).into()).unwrap();
        assert_eq!((median.get("load"), median.runs), (Some(2.0), 3));
    }

    #[test]
    fn a_small_ratio_is_not_rounded_to_zero() {
        assert_eq!(rows(&[&[("load", 1.0)], &[("load", 1_000.0)]]), ["load s 1 1000 <0.01×"]);
    }

    #[test]
    fn more_than_two_runs_have_no_ratio() {
        assert_eq!(rows(&[&[("load", 0.5)], &[("load", 2.0)], &[("load", 3.0)]]), ["load s 0.500 2 3"]);
    }
}
