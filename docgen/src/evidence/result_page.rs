//! Reads one result from a page that `quorate-bench` has written.

use crate::error::Problem;

/// A result of both servers in the same run.
#[derive(Debug, PartialEq)]
pub(super) struct Measured {
    pub etcd: f64,
    pub quorate: f64,
    /// Quorate's result divided by etcd's. With several rounds it is the median of their ratios.
    pub ratio: f64,
    /// The measured commit of Quorate, or its version if the page names no commit.
    pub build: String,
}

/// The text of a section of the second level, without its heading.
pub(super) fn section<'a>(page: &'a str, title: &str) -> Result<&'a str, Problem> {
    let body = |section: &'a str| section.strip_prefix(title)?.strip_prefix('\n');
    page.split("\n## ").find_map(body).ok_or_else(|| Problem::Section(title.to_owned()))
}

/// Reads a table of `quorate-bench run`, in which a workload has three rows: etcd, Quorate and their ratio.
pub(super) fn workload(text: &str, row: &str, column: &str) -> Result<Measured, Problem> {
    measured(text, [0, 1, 2].map(|below| number(text, row, below, column)))
}

/// Reads the table of a scenario, which has a row for each metric.
pub(super) fn metric(text: &str, row: &str) -> Result<Measured, Problem> {
    measured(text, ["etcd", "quorate", "ratio"].map(|column| number(text, row, 0, column)))
}

fn measured(text: &str, [etcd, quorate, ratio]: [Result<f64, Problem>; 3]) -> Result<Measured, Problem> {
    Ok(Measured { etcd: etcd?, quorate: quorate?, ratio: ratio?, build: build(text)? })
}

/// The number at the start of a cell of the first table, `below` lines under the named row.
fn number(text: &str, row: &str, below: usize, column: &str) -> Result<f64, Problem> {
    let find = || {
        let table = text.lines().skip_while(|line| !line.starts_with('|')).map_while(|line| line.strip_prefix('|'));
        let mut rows = table.map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
        let index = rows.next()?.iter().position(|heading| *heading == column)?;
        let cells = rows.skip_while(|cells| cells.first() != Some(&row)).nth(below)?;
        // A ratio below the resolution is printed as "<0.01×".
        let cell = cells.get(index)?;
        if cell.starts_with('<') { Some(0.0) } else { cell.split([' ', '×']).next()?.parse().ok() }
    };
    find().ok_or_else(|| Problem::Cell { row: row.to_owned(), column: column.to_owned() })
}

/// The line of each run has its time, and `quorate VERSION` or `quorate VERSION (COMMIT)`.
fn build(text: &str) -> Result<String, Problem> {
    let of_run = |line: &str| {
        let mut words = line.split_once("quorate ")?.1.split([' ', ',']);
        let version = words.next()?;
        Some(words.next().and_then(|word| word.strip_prefix('(')?.strip_suffix(')')).unwrap_or(version).to_owned())
    };
    let mut builds: Vec<String> = text.lines().filter(|line| line.contains(" UTC")).filter_map(of_run).collect();
    builds.dedup();
    match <[String; 1]>::try_from(builds) {
        Ok([build]) if build.contains('+') => Err(Problem::Uncommitted(build)),
        Ok([build]) => Ok(build),
        Err(builds) => Err(Problem::Builds(builds)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "\
# Performance

## Requests of old

## Requests

| workload | server | op/s | CPU µs/op (user + system) |
| --- | --- | ---: | ---: |
| put, 1 client | etcd | 1 | 2.0 (1.0 + 1.0) |
|  | quorate | 3 | 4.0 (2.0 + 2.0) |
|  | ratio | 3.00× | - |
| put | etcd | 100 | 900.5 (800.0 + 100.5) |
|  | quorate | 250 | 0.5 (0.2 + 0.3) |
|  | ratio | 2.40× (2.00–3.00) | <0.01× (<0.01–0.01) |

etcd 3.7.4 and quorate 0.2.0 (0123abcd), 2027-01-02 03:04 UTC: `quorate-bench run`

## Scenario

| metric | unit | quorate | etcd | ratio |
| --- | --- | ---: | ---: | ---: |
| store CPU | cores | 0.5 | 2 | 0.25× |

quorate 0.1.0 and etcd 3.7.4, 2027-01-02 03:04 UTC
";

    fn put(page: &str, column: &str) -> Result<Measured, Problem> {
        workload(section(page, "Requests")?, "put", column)
    }

    #[test]
    fn a_workload_is_read_from_its_three_rows_with_the_commit_of_its_section() {
        let result = |etcd, quorate, ratio| Ok(Measured { etcd, quorate, ratio, build: "0123abcd".into() });
        assert_eq!(put(PAGE, "op/s"), result(100.0, 250.0, 2.4));
        assert_eq!(put(PAGE, "CPU µs/op (user + system)"), result(900.5, 0.5, 0.0));
    }

    #[test]
    fn a_run_without_a_commit_is_named_by_its_version() {
        let found = metric(section(PAGE, "Scenario").unwrap(), "store CPU");
        assert_eq!(found, Ok(Measured { etcd: 2.0, quorate: 0.5, ratio: 0.25, build: "0.1.0".into() }));
    }

    #[test]
    fn a_missing_result_is_an_error() {
        assert_eq!(section(PAGE, "Request"), Err(Problem::Section("Request".into())));
        assert!(matches!(put(PAGE, "p99 ms"), Err(Problem::Cell { .. })));
        assert!(matches!(workload(PAGE, "get", "op/s"), Err(Problem::Cell { .. })));
        assert!(matches!(workload(PAGE, "put, 1 client", "CPU µs/op (user + system)"), Err(Problem::Cell { .. })));
    }

    #[test]
    fn a_result_that_no_single_commit_accounts_for_is_rejected() {
        assert_eq!(put(&PAGE.replace("abcd", "abcd+ef"), "op/s"), Err(Problem::Uncommitted("0123abcd+ef".into())));
        assert_eq!(workload(PAGE, "put", "op/s"), Err(Problem::Builds(vec!["0123abcd".into(), "0.1.0".into()])));
    }
}
