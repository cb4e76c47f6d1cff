//! Evaluates the alerts from the manual with Prometheus: none may fire for a healthy cluster,
//! and each fault must trigger at least one. Skipped if `promtool` is not installed.

use crate::partition::skipped;
use devts_harness::{Directory, run};
use serde_json::{Value, json};
use std::process::Command;

const PAGES: [&str; 2] =
    [include_str!("../../../../../docs/monitoring.md"), include_str!("../../../../../docs/operating.md")];

/// Extracts the alert expressions from the pages. As they instruct, a bare counter name is expanded to
/// the expression for its increase.
pub(crate) fn alerts() -> Vec<String> {
    let page = PAGES.map(|page| page.split_once("\n## Alerts\n").unwrap().1).concat();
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
    ("devts_events_unread", "0x80"),
    ("devts_members_excluded", "0x80"),
    ("devts_members_relayed", "0x80"),
    ("devts_member_confirms_late", "0x80"),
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
    ("devts_store_states_differ", "0x80"),
    ("devts_store_comparison_overdue", "0x80"),
    ("devts_store_state_unstorable", "0x80"),
    ("devts_store_leases", "2x80"),
    ("devts_store_commit_seconds_bucket{le=\"0.25\"}", "0+100x80"),
    ("devts_store_commit_seconds_bucket{le=\"1\"}", "0+100x80"),
    ("devts_store_commit_seconds_bucket{le=\"+Inf\"}", "0+100x80"),
    ("devts_store_fsync_seconds_bucket{le=\"0.064\"}", "0+100x80"),
    ("devts_store_fsync_seconds_bucket{le=\"1\"}", "0+100x80"),
    ("devts_store_fsync_seconds_bucket{le=\"+Inf\"}", "0+100x80"),
    ("devts_store_apply_seconds_bucket{le=\"0.25\"}", "0+100x80"),
    ("devts_store_apply_seconds_bucket{le=\"4\"}", "0+100x80"),
    ("devts_store_apply_seconds_bucket{le=\"+Inf\"}", "0+100x80"),
    ("devts_disk_machine_lag_seconds", "1x80"),
    ("devts_disk_machine_throttled_total", "7x80"),
    ("devts_disk_machine_transfer_bytes", "0x80"),
    ("devts_store_voters", "3x80"),
    ("devts_bound_used_percent{kind=\"kv\",bound=\"members\"}", "1x80"),
    ("devts_bound_used_percent{kind=\"hub\",bound=\"hub.entries\"}", "79x80"),
    // A busy queue in which some attempts fail, also as reported by a node that restarts.
    ("devts_job_queue_completed{queue=\"mail\"}", "500+100x80"),
    ("devts_job_queue_failures{queue=\"mail\"}", "20+3x80"),
    ("devts_job_queue_completed{queue=\"mail\",node=\"restarted\"}", "500+100x38 0x3 4800+100x37"),
    ("devts_job_queue_failures{queue=\"mail\",node=\"restarted\"}", "20+3x38 0x3 149+3x37"),
    // An idle queue with earlier failures.
    ("devts_job_queue_completed{queue=\"idle\"}", "9x80"),
    ("devts_job_queue_failures{queue=\"idle\"}", "4x80"),
    ("devts_job_queue_completed{queue=\"idle\",node=\"restarted\"}", "9x38 0x3 9x37"),
    ("devts_job_queue_failures{queue=\"idle\",node=\"restarted\"}", "4x38 0x3 4x37"),
    // A job that has succeeded in its fourth attempt, and one that has just failed once.
    ("devts_job_queue_completed{queue=\"invoices\"}", "5x30 6x49"),
    ("devts_job_queue_failures{queue=\"invoices\"}", "0x29 3x25 4x24"),
    ("devts_job_queue_dead{queue=\"mail\"}", "0x80"),
    ("devts_job_queue_dead_removed{queue=\"mail\"}", "7x80"),
    ("devts_job_queue_age_seconds{queue=\"mail\"}", "2x80"),
    ("devts_job_queue_running_age_seconds{queue=\"mail\"}", "30x80"),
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
    let output = run(Command::new("promtool").args(["test", "rules"]).arg(&file));
    let output = output.map_err(|error| error.to_string())?;
    let report = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let fires = |alert: &&String| report.contains(&format!("expr: {alert:?}"));
    let firing: Vec<String> = alerts.iter().filter(fires).cloned().collect();
    assert_eq!(output.status.success(), firing.is_empty(), "{report}");
    Ok(firing)
}

#[test]
#[ignore = "needs promtool"]
fn each_fault_has_an_alert_and_a_healthy_cluster_has_none() {
    let alerts = alerts();
    assert!(alerts.len() >= 24, "{alerts:?}");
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
        ("a member delays all logins", "devts_member_confirms_late", "0x40 1x40"),
        ("a member is slow", "devts_queue_fill_ratio", "0.1x40 0.9x40"),
        ("a member is excluded", "devts_members_excluded", "0x40 1x40"),
        ("a member is relayed", "devts_members_relayed", "0x40 1x40"),
        ("descriptors run out", "devts_queue_items", "2x40 1000x40"),
        ("events are dropped", "devts_events_evicted_total", "7x50 8x40"),
        ("a node returns without some events", "devts_events_missed_total", "_x50 8x40"),
        ("a replica is incomplete", "devts_events_unread", "_x40 3x40"),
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
        ("replicas differ", "devts_store_states_differ", "0x40 1x40"),
        ("replicas cannot be compared", "devts_store_comparison_overdue", "0x40 1x40"),
        ("a state cannot be stored", "devts_store_state_unstorable", "0x40 1x40"),
        ("all nodes of the store are down", "devts_store_*", "1x40 stale"),
        ("commits are slow", "devts_store_commit_seconds_bucket{le=\"0*", "0+50x80"),
        ("a disk is slow", "devts_store_fsync_seconds_bucket{le=\"0*", "0+50x80"),
        ("commands are slow", "devts_store_apply_seconds_bucket{le=\"0*", "0+50x80"),
        ("a disk machine is behind", "devts_disk_machine_lag_seconds", "0x40 5x40"),
        ("a follower pauses its replication", "devts_disk_machine_throttled_total", "7x50 8x40"),
        ("a transfer stands still", "devts_disk_machine_transfer_bytes", "0x10 4000x70"),
        ("a job runs nowhere", "devts_store_leases", "2x40 1x40"),
        ("a bound fills up", "devts_bound_used_percent{kind=\"hub*", "79x40 80x40"),
        (
            "every attempt in a busy queue fails",
            "devts_job_queue_completed{queue=\"mail*",
            "0+100x38 3800x41",
        ),
        // The retries of one job, whose delay doubles from 1 s.
        (
            "a quiet queue has failed for 2 min",
            "devts_job_queue_failures{queue=\"idle\"}",
            "4x52 8 9 10x1 11x9",
        ),
        (
            "a quiet queue has failed for 15 min",
            "devts_job_queue_failures{queue=\"idle\"}",
            "4 9 10x2 11x3 12x7 13x17 14x45",
        ),
        ("the first job of a queue fails", "devts_job_queue_failures{queue=\"idle*", "_x55 4 5 6x1 7x9"),
        ("a job becomes a dead letter", "devts_job_queue_dead", "0x40 1x40"),
        ("a dead letter is removed", "devts_job_queue_dead_removed", "7x50 8x40"),
        ("no worker takes the jobs", "devts_job_queue_age_seconds", "0x30 15+15x49"),
        ("a job hangs", "devts_job_queue_running_age_seconds", "0x10 15+15x69"),
    ] {
        let firing = firing(&alerts, &[(series, values)]).unwrap();
        assert!(!firing.is_empty(), "{what}");
        silent.retain(|alert| !firing.contains(alert));
    }
    assert_eq!(silent, [""; 0], "these alerts never fire");
}
