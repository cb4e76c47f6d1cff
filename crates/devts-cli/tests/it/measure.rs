//! Tests for `devts top` and `devts bench`.

use crate::cluster::{Member, json, text};
use devts::Event;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("tick")]
struct Tick;

#[test]
fn top_shows_the_rates_of_all_members() {
    let first = Member::start(1, None);
    let second = Member::start(2, Some(&first));
    first.wait_for(2);
    let emitter = second.node.clone();
    second.spawn(async move {
        while emitter.emit(Tick).await.is_ok() {
            emitter.sleep(Duration::from_millis(1)).await;
        }
    });
    let rows = json(&["top", &first.port(), "--count", "1"]);
    let rate = |row: usize, name: &str| rows[row][name].as_f64().unwrap();
    assert_eq!((&rows[0]["node"], &rows[1]["kind"]), (&"0000000000000001".into(), &"quiet".into()));
    assert!(rate(1, "emitted_per_second") > 0.0 && rate(0, "received_per_second") > 0.0, "{rows}");
    assert_eq!(rate(0, "emitted_per_second"), 0.0);
    let table = text(&["top", &second.port(), "--count", "2"]);
    assert_eq!(table.lines().filter(|line| line.starts_with("n1 ")).count(), 2, "{table}");
}

#[test]
fn bench_measures_each_member() {
    let first = Member::start(1, None);
    let _second = Member::start(2, Some(&first));
    first.wait_for(2);
    let measured = json(&["bench", &first.port(), "--seconds", "0.1"]);
    assert_eq!(measured.as_array().unwrap().len(), 2);
    for one in measured.as_array().unwrap() {
        assert!(one["round_trips"].as_u64().unwrap() > 0 && one["bytes_per_second"].as_f64().unwrap() > 0.0);
    }
    assert!(
        text(&["bench", &first.port(), "n2", "--seconds", "0.1"]).lines().nth(1).unwrap().starts_with("n2 ")
    );
}
