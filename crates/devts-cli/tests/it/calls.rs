//! Tests for `devts watch`, `devts emit` and `devts request`.

use crate::cluster::{Member, Running, command, devts, failure, json, text};
use devts::codecs::Codec;
use devts::membership::GUEST;
use devts::stats::PeerStats;
use devts::{Bytes, Event, Node};
use devts_harness::Child;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::time::Duration;

#[derive(Serialize, Deserialize)]
struct Order {
    what: String,
    #[serde(default)]
    many: u32,
}

impl Event for Order {
    const NAME: &'static str = "order.placed";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Placed;
}

#[derive(Serialize, Deserialize)]
struct Placed {
    number: usize,
}

#[derive(Serialize, Deserialize, Event)]
#[event("tick")]
struct Tick(u8);

/// An event whose fields have no direct JSON representation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Receipt {
    id: Bytes,
    sums: BTreeMap<(u8, u8), f64>,
    total: u128,
}

impl Event for Receipt {
    const NAME: &'static str = "receipt";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Receipt;
}

fn receipt() -> Receipt {
    Receipt { id: vec![0, 0xab].into(), sums: [((1, 2), f64::INFINITY)].into(), total: u128::MAX }
}

#[derive(Default)]
struct Shop(Vec<String>);

#[devts::node("shop")]
impl Node for Shop {
    #[on]
    fn order(&mut self, order: Order) -> Placed {
        self.0.push(format!("{} {}", order.many, order.what));
        Placed { number: self.0.len() }
    }

    #[on]
    fn tick(&mut self, _: Tick) {}

    #[on]
    fn receipt(&mut self, receipt: Receipt) -> Receipt {
        receipt
    }
}

#[test]
fn request_and_emit_accept_json() {
    let shop = Member::run(1, None, Shop::default());
    let other = Member::run(2, Some(shop.address()), Shop::default());
    shop.wait_for(2);
    let port = &shop.port();
    assert_eq!(json(&["request", port, "order.placed", r#"{"what":"tea"}"#])["number"], 1);
    assert_eq!(json(&["request", port, "order.placed", r#"{"what":"rice"}"#, "--to", "n2"])["number"], 1);
    text(&["emit", port, "order.placed", r#"{"what":"cups","many":3}"#]);
    for (member, first) in [(&shop, "0 tea"), (&other, "0 rice")] {
        let orders = member.block_on(member.node.with(|shop, _| shop.0.clone())).unwrap();
        assert_eq!(orders, [first, "3 cups"], "`emit` must not exit before its event is delivered");
    }
}

/// Failing to print a reply would make a successful request look as if it had failed.
#[test]
fn values_without_json_equivalent_are_printed_as_strings() {
    let shop = Member::run(1, None, Shop::default());
    let port = &shop.port();
    let shown = r#"{"id":"00ab","sums":{"[1,2]":"inf"},"total":"340282366920938463463374607431768211455"}"#;
    let sent = r#"{"id":[0,171],"sums":{},"total":7}"#;
    assert_eq!(
        text(&["request", port, "receipt", sent, "--json"]),
        "{\"id\":\"00ab\",\"sums\":{},\"total\":7}\n"
    );
    let mut watch = Running::watch(&["watch", port, "--events", "receipt"]);
    shop.wait_for(2);
    shop.block_on(shop.emit(receipt())).unwrap();
    assert_eq!(watch.wait_for("event receipt"), format!("event receipt from n1: {shown}"));
}

#[test]
fn failed_emit_and_request_report_the_cause() {
    let shop = Member::run(1, None, Shop::default());
    let (code, error) = failure(&["request", &shop.port(), "order.lost", "1"]);
    assert_eq!((code, error.contains("`order.lost`") && error.contains("codec")), (1, true), "{error}");
    let (code, error) = failure(&["request", &shop.port(), "order.placed", "{}"]);
    assert_eq!((code, error.contains("missing field `what`")), (1, true), "{error}");
    assert_eq!(failure(&["emit", &shop.port(), "order.placed", "{"]).0, 2);
    let (code, error) = failure(&["emit", &shop.port(), "order.lost", "1"]);
    assert_eq!((code, error.contains("no node handles event `order.lost` version 1")), (1, true), "{error}");
    let (code, error) = failure(&["emit", &shop.port(), "tick", "7"]);
    assert_eq!((code, error.contains("version 1 in postcard")), (1, true), "{error}");
    let (code, error) = failure(&["emit", &shop.port(), "order.placed", "{}", "--event-version", "2"]);
    assert_eq!((code, error.contains("version 1 in CBOR")), (1, true), "{error}");
    assert_eq!(
        failure(&["request", &shop.port(), "order.placed", "-5"]).0,
        1,
        "`-5` must be parsed as JSON, not as an option"
    );
    assert!(failure(&["emit", &shop.port(), "devts.why", "{}"]).1.contains("cannot be an event name"));
}

/// The frozen member may have left the view by then, so the command either warns or fails.
#[test]
#[ignore = "slow"]
fn emit_without_a_known_handler_is_not_silent_beside_a_frozen_member() {
    let shop = Member::run(1, None, Shop::default());
    let frozen = Member::run(2, Some(shop.address()), Shop::default());
    shop.wait_for(2);
    let _guard = frozen.freeze();
    let output = devts(&["emit", &shop.port(), "order.lost", "1"]);
    let error = String::from_utf8(output.stderr).unwrap();
    let expected =
        if output.status.success() { "because n2 did not respond" } else { "no node handles event" };
    assert!(error.contains(expected), "{error}");
}

/// Stdout and stderr share one pipe, so the test can check where each note appears among the lines.
#[test]
fn watch_reports_lines_dropped_for_slow_reader() {
    const ALL: u32 = 20_000;
    let shop = Member::run(1, None, Shop::default());
    let (reader, writer) = std::io::pipe().unwrap();
    let mut command = command(&["watch", &shop.port(), "--events", "order.placed"]);
    let watch = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
    let _watch = Child::adopt("devts watch", watch);
    drop(command); // closes this process's copies of the pipe's write end
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "devts: watching");
    shop.wait_for(2);
    shop.block_on(async {
        for many in 0..ALL {
            shop.emit(Order { what: "tea".into(), many }).await.unwrap();
        }
        let guest = shop.view().iter().find(|member| member.kind == GUEST).unwrap().id;
        let is_behind = |peer: &PeerStats| peer.node == guest && peer.lag.is_some_and(|lag| lag.events > 0);
        while shop.stats().await.unwrap().peers.iter().any(is_behind) {
            shop.sleep(Duration::from_millis(10)).await;
        }
    });
    let mut next = 0;
    let mut notes = 0;
    for line in lines {
        if let Some((missing, _)) = line.strip_prefix("devts: ").and_then(|note| note.split_once(" lines")) {
            next += missing.parse::<u32>().unwrap();
            notes += 1;
        } else {
            assert!(line.contains(&format!("\"many\":{next},")), "{next} is missing: {line}");
            next += 1;
        }
        if notes == 0 {
            // The guest has received all events, but on a busy machine it may not have handled them.
            std::thread::sleep(Duration::from_millis(1));
        }
        if next == ALL {
            break;
        }
    }
    assert!(notes > 0, "expected some lines to be dropped");
}

#[test]
fn watch_shows_members_and_events_until_ctrl_c() {
    let shop = Member::run(1, None, Shop::default());
    let mut watch = Running::watch(&["watch", &shop.port(), "--events", "order.placed", "tick"]);
    shop.wait_for(2);
    let other = Member::run(2, Some(shop.address()), Shop::default());
    assert!(watch.wait_for("joined").contains("n2 shop 127.0.0.1:"));
    other.wait_for(3);
    other.block_on(async {
        other.emit(Order { what: "tea".into(), many: 2 }).await.unwrap();
        other.emit(Tick(7)).await.unwrap();
    });
    let line = watch.wait_for("event order.placed");
    assert!(line.contains("from n2") && line.contains(r#""what":"tea""#), "{line}");
    assert_eq!(watch.wait_for("event tick"), "event tick from n2: bytes 07");
    other.kill();
    let line = watch.wait_for("failed");
    assert!(line.contains("n2") && line.contains("lost by n1"), "{line}");
    watch.stop();
    shop.wait_for(1);
}

/// Covers pipelines such as `devts members ADDR --watch | grep -m1 n1`.
#[test]
fn commands_exit_when_stdout_is_closed() {
    let member = Member::start(1, None);
    let port = &member.port();
    for command in [&["members", port, "--watch"][..], &["top", port]] {
        let mut running = Running::start_and_read_until(command, "n1 ");
        running.wait_for("n1 ");
        assert_eq!(running.wait(), 0, "{command:?}");
    }
    member.wait_for(1);
}

#[test]
fn watch_exits_when_all_members_are_gone() {
    let member = Member::start(1, None);
    let mut watch = Running::start(&["members", &member.port(), "--watch"]);
    watch.wait_for("n1 ");
    member.kill();
    assert_eq!(watch.wait(), 5);
}

/// Starts several streaming commands against a single member, takes that member down with `end`, and asserts
/// that all commands exit with code 5. The commands are guests and remain connected to each other.
fn watch_until<T>(end: impl FnOnce(Member) -> T) {
    let member = Member::start(1, None);
    let port = &member.port();
    let mut watch = Running::watch(&["watch", port]);
    member.wait_for(2);
    let mut members = Running::start(&["members", port, "--watch"]);
    members.wait_for("n1 ");
    let mut top = Running::start(&["top", port]);
    top.wait_for("n1 ");
    watch.wait_for("joined");
    let _ended = end(member);
    assert_eq!([watch, members, top].map(Running::wait), [5; 3]);
}

#[test]
fn several_commands_notice_that_the_last_member_was_killed() {
    watch_until(Member::kill);
}

#[test]
fn several_commands_notice_that_the_last_member_has_stopped() {
    watch_until(|member| member.block_on(member.node.stop()).unwrap());
}

#[test]
fn several_commands_notice_that_the_last_member_is_frozen() {
    watch_until(|member| (member.freeze(), member));
}
