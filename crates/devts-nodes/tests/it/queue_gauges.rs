//! Tests of the gauges that have a series for each job queue.

use crate::queues::{node, queues, scenario};
use std::time::Duration;

#[test]
fn each_queue_has_its_own_series_beside_the_totals() {
    scenario(5, async |run| {
        for name in ["images", "mail", "mail"] {
            queues(&run, 0).queue(name).push(0).await?;
        }
        run.sleep(Duration::from_secs(3)).await;
        let mut stats = node(&run, 1).stats().await?;
        stats.labeled_gauges.retain(|gauge| gauge.label == "queue");
        let total = stats.gauges.iter().find(|gauge| gauge.name == "devts_jobs_ready").unwrap();
        assert_eq!(total.value, 3);
        let ready = stats.labeled_gauges.iter().find(|gauge| gauge.name == "devts_job_queue_ready").unwrap();
        assert_eq!(ready.label, "queue");
        assert_eq!(ready.series, [("images".into(), 1), ("mail".into(), 2)].into());

        let page = include_str!("../../../../docs/reference/metrics.md");
        let of_queues = || stats.labeled_gauges.iter().filter(|gauge| gauge.label == "queue");
        for gauge in of_queues() {
            let total = gauge.name.replace("job_queue", "jobs");
            let row = format!("| `{total}` | {} | `{}` |", gauge.text, gauge.name);
            assert!(page.contains(&row), "docs/reference/metrics.md is missing this row:\n{row}");
        }
        assert_eq!(page.matches("| `devts_job_queue_").count(), of_queues().count());
        Ok(())
    });
}
