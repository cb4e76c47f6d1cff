//! Checks the text that the Prometheus exporter renders for an instance with `Services` and streams.

use crate::alerts::alerts;
use crate::partition::skipped;
use devts::sim::{SimCluster, World};
use devts_harness::run_with;
use devts_nodes::Services;
use devts_nodes::streams::Streams;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

struct Web;

#[devts::node("web")]
impl devts::Node for Web {}

/// Runs an instance in virtual time, which repeats exactly, and returns its metrics.
fn scrape(exporter: PrometheusBuilder) -> String {
    let recorder = exporter.build_recorder();
    let world = World::new(1);
    let cluster = SimCluster::of_processes(&world, 1, async |process, _| {
        let services = Services::start(&process).await?;
        services.queue::<u64>("mail").push(1).await?;
        Streams::start(&process).await?.append("room", 1_u64).await?;
        Ok(process.join(Web))
    });
    let run = async {
        cluster.start(0).unwrap();
        cluster.machine(0).unwrap().disk().set_speed(Some(1_000_000));
        world.sleep(Duration::from_secs(60)).await;
        recorder.handle().render()
    };
    metrics::with_local_recorder(&recorder, || world.block_on(run)).unwrap()
}

fn buckets(text: &str) -> BTreeSet<&str> {
    text.lines().filter(|line| line.contains("_seconds_bucket{")).collect()
}

/// Between two bounds, Prometheus interpolates, so an alert would also fire for faster samples.
fn assert_thresholds_are_bounds(text: &str) {
    let alerts = alerts();
    let quantiles = Vec::from_iter(alerts.iter().filter(|alert| alert.starts_with("histogram_quantile")));
    assert_eq!(quantiles.len(), 3);
    for alert in quantiles {
        let bound = format!("le=\"{}\"", alert.rsplit_once("> ").unwrap().1);
        assert!(buckets(text).iter().any(|line| line.contains(&bound)), "no bucket has the bound of {alert}");
    }
}

/// This is one test, because `enable_histograms` affects the whole process.
#[test]
#[ignore = "needs promtool"]
fn histograms_pass_promtool_keep_their_series_and_fit_the_alerts() {
    let gauges = scrape(PrometheusBuilder::new());
    let bounds = devts::stats::enable_histograms();
    let exporter = PrometheusBuilder::new().set_buckets_for_metric(Matcher::Prefix("devts_".into()), &bounds);
    let histograms = scrape(exporter.unwrap());
    assert_eq!(buckets(&histograms), buckets(&gauges));
    assert!(buckets(&gauges).iter().any(|line| !line.ends_with(" 0")), "{gauges}");
    assert_thresholds_are_bounds(&histograms);

    let timeout = Duration::from_secs(60);
    match run_with(Command::new("promtool").args(["check", "metrics"]), histograms.as_bytes(), timeout) {
        Ok(output) => assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => skipped("the check of the metrics", &error.to_string()),
    }
}
