//! Tests the dashboard's at-a-glance numbers: promtool simulates the series, and the queries are those of the panels.

use std::fs;
use std::process::Command;

use quorate_e2e::kubernetes::{Tools, run};
use quorate_fixtures::prometheus::files;
use serde_json::{Value, json};

/// A panel by its number in the dashboard, the series with their values as promtool writes them, one a minute, and what the panel shows after
/// eight hours: labels and a number each.
type Case = (u64, &'static [(&'static str, &'static str)], &'static [(&'static str, i32)]);

const CASES: [Case; 6] = [
    // "Alarms": every member reports every alarm.
    (
        4,
        &[
            (r#"etcd_debugging_server_alarms{instance="a", server_id="1", alarm_type="NOSPACE"}"#, "1x480"),
            (r#"etcd_debugging_server_alarms{instance="b", server_id="1", alarm_type="NOSPACE"}"#, "1x480"),
            (r#"etcd_debugging_server_alarms{instance="b", server_id="2", alarm_type="NOSPACE"}"#, "0x480"),
        ],
        &[("{}", 1)],
    ),
    // "Failure tolerance": a learner is none of them, whether it has a leader or not.
    (
        3,
        &[
            (r#"quorate_server_voters{cluster="main", instance="a"}"#, "3x480"),
            (r#"etcd_server_has_leader{cluster="main", instance="a"}"#, "1x480"),
            (r#"etcd_server_has_leader{cluster="main", instance="b"}"#, "1x480"),
            (r#"etcd_server_has_leader{cluster="main", instance="c"}"#, "1x480"),
            (r#"etcd_server_has_leader{cluster="main", instance="new"}"#, "0x480"),
            (r#"etcd_server_is_learner{cluster="main", instance="a"}"#, "0x480"),
            (r#"etcd_server_is_learner{cluster="main", instance="b"}"#, "0x480"),
            (r#"etcd_server_is_learner{cluster="main", instance="c"}"#, "0x480"),
            (r#"etcd_server_is_learner{cluster="main", instance="new"}"#, "1x480"),
        ],
        &[(r#"{cluster="main"}"#, 1)],
    ),
    (
        3,
        &[
            (r#"quorate_server_voters{cluster="main", instance="a"}"#, "3x480"),
            (r#"etcd_server_has_leader{cluster="main", instance="a"}"#, "0x480"),
            (r#"etcd_server_is_learner{cluster="main", instance="a"}"#, "0x480"),
        ],
        &[(r#"{cluster="main"}"#, -2)],
    ),
    // "Actions": the first action of a kind starts its series. Actions from before the operator was first scraped are
    // not shown as current.
    (
        34,
        &[
            (r#"quorate_operator_leader{instance="acts"}"#, "1x480"),
            (r#"quorate_operator_actions_total{instance="acts", action="Found", result="done"}"#, "_x480 1"),
            (r#"quorate_operator_actions_total{instance="acts", action="Apply", result="done"}"#, "7x480"),
            (r#"quorate_operator_leader{instance="appears"}"#, "_x480 1"),
            (r#"quorate_operator_actions_total{instance="appears", action="Drain", result="done"}"#, "_x480 9"),
        ],
        &[(r#"{action="Found", result="done"}"#, 1)],
    ),
    // "Days until disk full": a replacement member's disk receives all data in one burst, which is not a growth rate.
    (
        22,
        &[
            (r#"quorate_disk_available_bytes{instance="fills"}"#, "49000000000x479 48000000000"),
            (
                r#"quorate_disk_available_bytes{instance="replaced"}"#,
                "45000000000x149 100000000000-1800000000x29 45000000000x300",
            ),
        ],
        &[(r#"{instance="fills"}"#, 13), (r#"{instance="replaced"}"#, 365)],
    ),
    // "Days until quota": the same for the data.
    (
        23,
        &[
            (r#"etcd_server_quota_backend_bytes{instance="grows"}"#, "96000000000x480"),
            (r#"etcd_mvcc_db_total_size_in_use_in_bytes{instance="grows"}"#, "47000000000x479 48000000000"),
            (r#"etcd_server_quota_backend_bytes{instance="replaced"}"#, "96000000000x480"),
            (r#"etcd_mvcc_db_total_size_in_use_in_bytes{instance="replaced"}"#, "45000000000x149 0x29 45000000000x300"),
        ],
        &[(r#"{instance="grows"}"#, 13), (r#"{instance="replaced"}"#, 365)],
    ),
];

#[test]
fn numbers_are_those_that_people_need() {
    let tests: Vec<Value> = CASES.iter().map(as_test).collect();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("panels.yaml");
    // Whatever is JSON is YAML, too.
    fs::write(&file, json!({"evaluation_interval": "1m", "tests": tests}).to_string()).unwrap();
    let promtool = Tools::find().unwrap().program("promtool").unwrap();
    run(Command::new(promtool).args(["test", "rules"]).arg(&file)).unwrap();
}

/// One case, as promtool takes it.
fn as_test((number, series, shown): &Case) -> Value {
    let queries = files::queries_of(|panel| panel["id"] == *number);
    assert_eq!(queries.len(), 1, "panel {number}: {queries:?}");
    let series = series.iter().map(|(series, values)| json!({"series": series, "values": values}));
    let shown = shown.iter().map(|(labels, value)| json!({"labels": labels, "value": value}));
    let expected = json!({"expr": queries[0], "eval_time": "8h", "exp_samples": shown.collect::<Vec<_>>()});
    json!({"interval": "1m", "input_series": series.collect::<Vec<_>>(), "promql_expr_test": [expected]})
}
