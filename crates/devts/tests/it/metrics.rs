//! Tests the metrics that simulated nodes publish, including across a restart within one process, and checks
//! the manual's list of metrics.

use crate::common::{ArcRuntime, Ledger, Note, ledger};
use devts::errors::JoinError;
use devts::sim::{Fault, MachineId, SimCluster};
use devts::{NodeId, Process};
use devts_fixtures::with_world;
use devts_sim::World;
use futures_util::future::{join_all, join3};
use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit, with_local_recorder,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longer than the interval at which nodes publish their metrics.
const PUBLISHED: Duration = Duration::from_secs(7);

/// A recorder that stores all metrics published on this thread.
#[derive(Default)]
struct Published {
    texts: Mutex<BTreeMap<String, String>>,
    values: Mutex<BTreeMap<String, Arc<AtomicU64>>>,
}

impl Published {
    fn describe(&self, name: &KeyName, text: &SharedString) {
        self.texts.lock().unwrap().insert(name.as_str().into(), text.to_string());
    }

    fn cell(&self, key: &Key) -> Arc<AtomicU64> {
        assert!(key.labels().any(|label| label.key() == "kind"), "{key} has no `kind` label");
        let labels = key.labels().filter(|label| label.key() != "kind");
        let labels = labels.map(|label| format!(" {}", label.value()));
        let series = labels.fold(key.name().to_owned(), |all, label| all + &label);
        self.values.lock().unwrap().entry(series).or_default().clone()
    }

    fn counter(&self, name: &str, node: u64) -> u64 {
        self.bits(&format!("{name} {node:016x}"))
    }

    fn gauge(&self, name: &str, node: u64) -> f64 {
        f64::from_bits(self.counter(name, node))
    }

    fn bits(&self, series: &str) -> u64 {
        let values = self.values.lock().unwrap();
        values.get(series).unwrap_or_else(|| panic!("{series} is not in {:?}", values.keys())).load(Relaxed)
    }
}

impl Recorder for Published {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, text: SharedString) {
        self.describe(&name, &text);
    }
    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, text: SharedString) {
        self.describe(&name, &text);
    }
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.cell(key))
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.cell(key))
    }
    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Runs a test on a simulated machine with a thread-local recorder, and returns the recorder.
fn recorded(test: impl AsyncFnOnce(ArcRuntime, &Published)) -> Published {
    let published = Published::default();
    let world = World::new(1);
    let runtime: ArcRuntime = Arc::new(world.machine("n1"));
    with_local_recorder(&published, || world.block_on(test(runtime, &published))).unwrap();
    published
}

#[test]
fn metrics_are_per_node_and_continue_after_a_restart() {
    recorded(async |runtime, published| {
        let id = |id| NodeId::new(id).unwrap();
        let first = ledger(&runtime, ()).node_id(id(1)).await.unwrap();
        let second = ledger(&runtime, first.address()).node_id(id(2)).must_join().await.unwrap();
        for number in 0..3 {
            second.emit(Note(number)).await.unwrap();
        }
        let guest = ledger(&runtime, first.address()).guest().await.unwrap();
        runtime.sleep(PUBLISHED).await;
        assert_eq!(first.view().len(), 3);
        let emitted = |node| published.counter("devts_events_emitted_total", node);
        let delivered = |node| published.counter("devts_events_delivered_total", node);
        let members = |node| published.gauge("devts_members", node);
        assert_eq!([emitted(1), emitted(2), delivered(1), delivered(2)], [0, 3, 3, 0]);
        assert_eq!([members(1), members(2)], [2.0, 2.0]);
        let held = |name| f64::from_bits(published.bits(&format!("{name} {:016x} connections", 1)));
        assert_eq!(held("devts_queue_items"), 2.0);
        guest.stop().await.unwrap();

        // A node publishes its counters one last time when it stops.
        second.emit(Note(3)).await.unwrap();
        second.stop().await.unwrap();
        assert_eq!((emitted(2), members(2)), (4, 0.0));

        let second = ledger(&runtime, first.address()).node_id(id(2)).must_join().await.unwrap();
        second.emit(Note(4)).await.unwrap();
        runtime.sleep(PUBLISHED).await;
        assert_eq!((emitted(2), delivered(1), members(2)), (5, 5, 2.0));
        second.stop().await.unwrap();
        first.stop().await.unwrap();
        assert_eq!((emitted(2), delivered(1), members(1)), (5, 5, 0.0));
    });
}

#[test]
fn restart_of_a_process_creates_no_new_series() {
    let nodes_after_three_starts = |has_data: bool| {
        let published = recorded(async |runtime, _| {
            for _ in 0..3 {
                let process = Process::new(());
                let first = process.join(Ledger::default()).runtime(runtime.clone());
                if has_data { first.data("first") } else { first }.await.unwrap();
                process.join(Ledger::default()).await.unwrap();
                process.join(Ledger::default()).await.unwrap();
                process.join(Ledger::default()).node_id(NodeId::new(7).unwrap()).await.unwrap();
                process.stop().await.unwrap();
            }
        });
        let series = published.values.into_inner().unwrap().into_keys();
        let nodes = series.filter_map(|series| Some(series.strip_prefix("devts_ready ")?.to_owned()));
        nodes.collect::<BTreeSet<String>>()
    };
    let fixed = "0000000000000007";
    assert_eq!(Vec::from_iter(nodes_after_three_starts(false)), [fixed, "ledger", "ledger-2", "ledger-3"]);
    let nodes = nodes_after_three_starts(true);
    let first = nodes.iter().find(|node| node.len() == fixed.len() && *node != fixed).unwrap();
    assert_eq!(
        nodes,
        [fixed.into(), first.clone(), format!("{first}/ledger"), format!("{first}/ledger-2")].into()
    );
}

#[test]
fn health_gauge_tells_behind_from_failed_even_if_health_is_only_reported() {
    for is_enforced in [true, false] {
        recorded(async |runtime, published| {
            let peer = ledger(&runtime, ()).node_id(NodeId::new(1).unwrap()).await.unwrap();
            let hung = ledger(&runtime, peer.address()).node_id(NodeId::new(2).unwrap());
            let hung = hung.enforce_health(is_enforced).must_join().await.unwrap();
            let hang = runtime.sleep(Duration::from_secs(100));
            let turn = hung.call(move |_, _| Box::pin(hang));
            let waiting = async {
                runtime.sleep(Duration::from_secs(1)).await;
                join_all((0..32).map(|_| hung.with(|_, _| ()))).await
            };
            let watch = async {
                for (seconds, expected) in [(7, 0.0), (23, 2.0), (60, 3.0), (40, 0.0)] {
                    runtime.sleep(Duration::from_secs(seconds)).await;
                    assert_eq!([1, 2].map(|node| published.gauge("devts_health", node)), [0.0, expected]);
                }
            };
            join3(turn, waiting, watch).await.0.unwrap();
        });
    }
}

#[test]
fn health_gauge_counts_a_full_disk_as_behind() {
    let published = Published::default();
    let world = World::new(1);
    let hosts = ["n1", "n2"].map(|name| world.machine(name));
    let scenario = async {
        let mut nodes = Vec::new();
        for (id, host) in (1..).zip(&hosts) {
            let runtime: ArcRuntime = Arc::new(host.clone());
            let node = ledger(&runtime, "n1:4000").bind(4000).data("ledger");
            nodes.push(node.node_id(NodeId::new(id).unwrap()).await.unwrap());
        }
        hosts[1].disk().set_full(true);
        while !nodes[1].is_disk_full() {
            _ = nodes[1].emit(Note(0)).await;
        }
        world.sleep(PUBLISHED).await;
        assert_eq!([1, 2].map(|node| published.gauge("devts_health", node)), [0.0, 2.0]);
    };
    with_local_recorder(&published, || world.block_on(scenario)).unwrap();
}

#[test]
fn custom_gauges_are_published() {
    let published = recorded(async |runtime, published| {
        let node = ledger(&runtime, ()).node_id(NodeId::new(1).unwrap()).await.unwrap();
        for open in [5, 3] {
            node.set_gauge("orders_open", "orders without a payment", open);
            runtime.sleep(PUBLISHED).await;
            assert_eq!(published.gauge("orders_open", 1), open as f64);
        }
        assert_eq!(node.stats_of(node.id()).await.unwrap().gauges["orders_open"], 3);
        node.stop().await.unwrap();
        assert_eq!(published.gauge("orders_open", 1), 0.0);
    });
    assert_eq!(published.texts.lock().unwrap()["orders_open"], "orders without a payment");
}

#[test]
fn custom_counters_are_published_and_continue_after_a_restart() {
    let published = recorded(async |runtime, published| {
        for total in [5, 10] {
            let node = ledger(&runtime, ()).node_id(NodeId::new(1).unwrap()).await.unwrap();
            node.increment_counter("orders_total", "orders placed", 2);
            runtime.sleep(PUBLISHED).await;
            node.increment_counter("orders_total", "orders placed", 3);
            let stats = node.stats_of(node.id()).await.unwrap();
            assert_eq!(stats.custom_counters["orders_total"], 5);
            assert!(stats.text.contains(" 5  orders placed"), "{}", stats.text);
            node.stop().await.unwrap();
            assert_eq!(published.counter("orders_total", 1), total);
        }
    });
    assert_eq!(published.texts.lock().unwrap()["orders_total"], "orders placed");
}

#[test]
fn replayed_events_do_not_increment_custom_counters() {
    #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
    #[event("shop.order")]
    struct Order;

    struct Shop(u64);

    #[devts::node("shop")]
    impl devts::Node for Shop {
        #[on]
        fn order(&mut self, _: Order, cx: &mut devts::Context<Self>) {
            self.0 += 1;
            cx.increment_counter("orders_total", "orders placed", 1);
        }
        #[snapshot]
        fn snapshot(&self) -> u64 {
            self.0
        }
        #[restore]
        fn restore(&mut self, orders: u64) {
            self.0 = orders;
        }
    }

    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |place| devts::join(place.seeds(), Shop(0)).data("shop"));
        for orders in [1, 2] {
            cluster.form(PUBLISHED).await.unwrap();
            let node = cluster.node(0).unwrap();
            node.emit(Order).include_self().await.unwrap();
            world.sleep(Duration::from_millis(100)).await;
            assert_eq!(node.with(|shop, _| shop.0).await.unwrap(), orders);
            assert_eq!(node.stats().await.unwrap().custom_counters[0].value, 1);
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
            world.sleep(Duration::from_millis(100)).await;
            cluster.start(0).unwrap();
        }
    });
}

#[test]
fn labeled_gauge_zeroes_missing_series_and_omits_those_past_its_limit() {
    let published = recorded(async |runtime, published| {
        let node = ledger(&runtime, ()).node_id(NodeId::new(1).unwrap()).await.unwrap();
        let stock = |product| f64::from_bits(published.bits(&format!("stock {:016x} {product}", 1)));
        node.set_labeled_gauge("stock", "items", "product", [("rice", 5), ("tea", 3)]);
        runtime.sleep(PUBLISHED).await;
        assert_eq!([stock("rice"), stock("tea")], [5.0, 3.0]);

        let products: Vec<String> = (0..300).map(|number| number.to_string()).collect();
        let series = products.iter().map(|product| (product.as_str(), 1)).chain([("tea", 4)]);
        node.set_labeled_gauge("stock", "items", "product", series);
        runtime.sleep(PUBLISHED).await;
        assert_eq!([stock("rice"), stock("tea"), stock("0")], [0.0, 4.0, 1.0]);
        assert_eq!(node.stats().await.unwrap().labeled_gauges[0].omitted, 300 + 2 - 256);
        node.stop().await.unwrap();
        assert_eq!(stock("tea"), 0.0);
    });
    assert_eq!(published.values.lock().unwrap().keys().filter(|key| key.starts_with("stock ")).count(), 256);
    assert_eq!(published.texts.lock().unwrap()["stock"], "items");
}

#[test]
fn a_failed_join_publishes_no_metrics() {
    let published = recorded(async |runtime, _| {
        let joined = ledger(&runtime, 2233).must_join().await;
        assert!(matches!(joined, Err(JoinError::NobodyAnswered { .. })));
    });
    let values = published.values.into_inner().unwrap();
    assert!(values.is_empty(), "{:?}", values.keys());
}

#[test]
fn the_manual_lists_exactly_the_published_metrics() {
    let published = recorded(async |runtime, _| ledger(&runtime, ()).await.unwrap().stop().await.unwrap());
    let texts = published.texts.into_inner().unwrap();
    let page = include_str!("../../../../docs/reference/metrics.md");
    let listed: Vec<&str> = page.lines().filter(|line| line.starts_with("| `devts_")).collect();
    // These metrics are published, and checked, in other crates.
    let theirs = ["kv_", "store_", "hub_", "sessions", "stream", "disk_machine_"]
        .map(|part| format!("| `devts_{part}"));
    let is_ours = |line: &&str| !theirs.iter().any(|prefix| line.starts_with(prefix));
    let listed: Vec<&str> = listed.into_iter().filter(is_ours).collect();
    for (name, text) in &texts {
        let row = format!("| `{name}` | {text} |");
        assert!(listed.contains(&row.as_str()), "docs/reference/metrics.md is missing this row:\n{row}");
    }
    let always = listed.iter().filter(|line| !line.contains("It appears with the first one"));
    assert_eq!(always.count(), texts.len(), "docs/reference/metrics.md lists metrics that are not published");
    let monitoring = include_str!("../../../../docs/monitoring.md");
    let (_, alerts) = monitoring.split_once("\n## Alerts\n").unwrap();
    let named = alerts.split('`').filter(|text| text.starts_with("devts_"));
    let names: Vec<&str> = named.map(|text| text.split(['{', ' ']).next().unwrap()).collect();
    assert!(names.len() > 5, "the alerts name metrics");
    let is_listed = |name: &str| page.contains(&format!("\n| `{name}` |"));
    names.iter().for_each(|name| assert!(is_listed(name), "docs/monitoring.md names {name}"));
}
