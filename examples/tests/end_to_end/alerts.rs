//! Evaluates the alerts from the troubleshooting page with Prometheus: none may fire for a healthy cluster,
//! and each fault must trigger at least one. Skipped if `promtool` is not installed.

use crate::partition::skipped;
use crate::process::Directory;
use serde_json::{Value, json};
use std::process::Command;

const PAGE: &str = include_str!("../../../docs/troubleshooting.md");

/// Extracts the alert expressions from the page. As the page instructs, a bare counter name is expanded to
/// the expression for its increase.
fn alerts() -> Vec<String> {
    let (_, page) = PAGE.split_once("\n## Alerts\n").unwrap();
    let (_, rest) = page.split_once("```promql\n").unwrap();
    let increase = rest.split("\n```").next().unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split(" |").next());
    let alerts = rows.flat_map(|cell| cell.split('`').step_by(2));
    let whole = |alert: &str| match alert.ends_with("_total") {
        true => increase.replace("devts_events_missed_total", alert),
        false => alert.to_owned(),
    };
    alerts.filter(|alert| !alert.is_empty()).map(whole).collect()
}

/// The series that a healthy instance exports, in `promtool` notation, with one sample every 15 s.
const HEALTHY: &[(&str, &str)] = &[
    ("devts_instances{kind=\"chat\"}", "3x80"),
    ("devts_instances{kind=\"kv\"}", "3x80"),
    ("devts_ready{kind=\"chat\"}", "1x80"),
    ("devts_ready{kind=\"kv\"}", "1x80"),
    // A node that the program has stopped and replaced. Its gauges remain 0.
    ("devts_instances{kind=\"kv\",node=\"stopped\"}", "0x80"),
    ("devts_ready{kind=\"kv\",node=\"stopped\"}", "0x80"),
    ("devts_members", "9x80"),
    ("devts_members_suspected", "0x80"),
    ("devts_members_excluded", "0x80"),
    ("devts_members_relayed", "0x80"),
    ("devts_queue_fill_ratio{queue=\"unacknowledged\"}", "0.1x80"),
    ("devts_queue_items{queue=\"connections\"}", "2x80"),
    ("devts_events_evicted_total", "7x80"),
    ("devts_events_missed_total", "7x80"),
    ("devts_turns_slow_total", "7x80"),
    ("devts_links_untrusted_total", "7x80"),
    ("devts_store_leads{kind=\"raft-store/queues\"}", "1x80"),
    ("devts_store_leads{kind=\"raft-store/bank\"}", "1x80"),
    ("devts_store_leads{kind=\"raft-store/bank\",node=\"follower\"}", "0x80"),
    ("devts_store_failures_tolerated{kind=\"raft-store/queues\"}", "1x80"),
    ("devts_store_failures_tolerated{kind=\"raft-store/bank\"}", "1x80"),
    ("devts_store_failures_tolerated{kind=\"raft-store/bank\",node=\"stopped\"}", "0x80"),
    ("devts_store_degraded{kind=\"raft-store/queues\"}", "0x80"),
    ("devts_store_degraded{kind=\"raft-store/bank\"}", "0x80"),
    ("devts_store_leases", "2x80"),
    ("devts_store_voters", "3x80"),
];

/// Returns the alerts that fire after 15 minutes when `faults` replace the corresponding healthy series.
fn firing(alerts: &[String], faults: &[(&str, &str)]) -> Result<Vec<String>, String> {
    let is_of = |series: &str, name: &str| match series.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == series || name.split('{').next() == Some(series),
    };
    let values = |(name, healthy): (&str, &str)| {
        let fault = faults.iter().find(|(series, _)| is_of(series, name));
        json!({ "series": name, "values": fault.map_or(healthy, |(_, values)| values) })
    };
    let series: Vec<Value> = HEALTHY.iter().copied().map(values).collect();
    // Expect no samples from any alert, so that `promtool` reports each firing alert as a failed test.
    let silent = |alert: &String| json!({ "expr": alert, "eval_time": "15m", "exp_samples": [] });
    let tests: Vec<Value> = alerts.iter().map(silent).collect();
    let test = json!({ "interval": "15s", "input_series": series, "promql_expr_test": tests });
    let directory = Directory::new("alerts");
    let file = directory.path().join("test.yml");
    std::fs::write(&file, json!({ "evaluation_interval": "15s", "tests": [test] }).to_string()).unwrap();
    let output = Command::new("promtool").args(["test", "rules"]).arg(&file).output();
    let output = output.map_err(|error| format!("promtool: {error}"))?;
    let report = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let fires = |alert: &&String| report.contains(&format!("expr: {alert:?}"));
    let firing: Vec<String> = alerts.iter().filter(fires).cloned().collect();
    assert_eq!(output.status.success(), firing.is_empty(), "{report}");
    Ok(firing)
}

#[test]
fn each_fault_has_an_alert_and_a_healthy_cluster_has_none() {
    let alerts = alerts();
    assert!(alerts.len() >= 14, "{alerts:?}");
    let none: &[(&str, &str)] = &[];
    match firing(&alerts, none) {
        Err(error) => return skipped("the alerts", &error),
        Ok(firing) => assert_eq!(firing, [""; 0]),
    }
    let mut silent = alerts.clone();
    for (what, series, values) in [
        ("an instance is down", "devts_instances", "3x40 2x40"),
        ("one node of an instance is not ready", "devts_ready{kind=\"kv\"}", "1x40 0x40"),
        ("all instances are down", "devts_*", "3x40 stale"),
        ("a member is silent", "devts_members_suspected", "0x40 1x40"),
        ("a member is slow", "devts_queue_fill_ratio", "0.1x40 0.9x40"),
        ("a member is excluded", "devts_members_excluded", "0x40 1x40"),
        ("a member is relayed", "devts_members_relayed", "0x40 1x40"),
        ("descriptors run out", "devts_queue_items", "2x40 1000x40"),
        ("events are dropped", "devts_events_evicted_total", "7x50 8x40"),
        ("a node returns without some events", "devts_events_missed_total", "_x50 8x40"),
        ("a handler is slow", "devts_turns_slow_total", "7x50 8x40"),
        ("an untrusted peer connects", "devts_links_untrusted_total", "7x50 8x40"),
        ("the store has no leader", "devts_store_leads", "1x40 0x40"),
        ("one of two stores has no leader", "devts_store_leads{kind=\"raft-store/bank\"}", "1x40 0x40"),
        ("one of two stores is down", "devts_store_leads{kind=\"raft-store/bank*", "1x40 stale"),
        (
            "a store has no voter to spare",
            "devts_store_failures_tolerated{kind=\"raft-store/bank\"}",
            "1x40 0x40",
        ),
        ("a store is degraded", "devts_store_degraded{kind=\"raft-store/bank\"}", "0x40 1x40"),
        ("all nodes of the store are down", "devts_store_*", "1x40 stale"),
        ("a job runs nowhere", "devts_store_leases", "2x40 1x40"),
    ] {
        let firing = firing(&alerts, &[(series, values)]).unwrap();
        assert!(!firing.is_empty(), "{what}");
        silent.retain(|alert| !firing.contains(alert));
    }
    assert_eq!(silent, [""; 0], "these alerts never fire");
}
