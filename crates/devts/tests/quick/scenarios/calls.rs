//! Tests sends, requests and events under load: bursts, late responses, and stalled receivers.

use super::*;

/// Events must be decoded correctly whether their bytes trickle in over a slow link or thousands of frames
/// arrive at once.
#[test]
fn events_arrive_regardless_of_stream_segmentation() {
    scenario(3, "2m").check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("500ms", |s| s.emit_many(ALL, 1, 100));
        s.every("500ms", |s| s.all_send());
        s.play("at 5s slow n1 from n2,n3 latency 40ms jitter 40ms rate 8000").await;
        s.at("20s").await.emit_many([1], 2000, 0);
        s.at("21s").await.emit_many([2], 2000, 0);
        s.play("at 1m mend n1 from n2,n3").await;
        s.at("1m1s").await.emit_many(ALL, 5000, 0);
    });
}

/// A response that arrives after its deadline is discarded, and is not mistaken for the response to a later
/// request.
#[test]
fn a_late_reply_is_not_matched_to_a_later_request() {
    scenario(2, "2m").allow([Timeout]).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("250ms", |s| s.ask(1, 2, "200ms"));
        s.every("250ms", |s| s.send(2, 1));
        s.play("at 10s slow n1 from n2 latency 300ms").await;
        s.at("11s").await.got(1, Timeout, 2);
        s.play("at 1m mend n1 from n2").await;
        s.at("1m1s").await.never(ALL, Timeout, ALL);
    });
}

/// A stalled node accepts 256 of 10 000 requests, and the rest fail immediately with `Busy`. Once it
/// recovers, it serves the caller again.
#[test]
fn excess_requests_to_a_stalled_node_fail_with_busy() {
    scenario(3, "1m").allow([Busy, Timeout]).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("200ms", |s| s.ask(1, 3, "2s"));
        s.at("5s").await.stall(2, "15s").await;
        s.at("6s").await;
        (0..10_000).for_each(|_| s.ask(1, 2, "5s"));
        s.at("7s").await.got(1, Busy, 2);
        s.at("12s").await.got(1, Timeout, 2);
        s.at("20s").await.never(ALL, Busy, ALL);
        s.never(ALL, Timeout, ALL);
        s.at("21s").await;
        (0..200).for_each(|_| s.ask(1, 2, "5s"));
    });
}

/// A node stops reading while its peers emit more than their event histories can hold. It gets a gap, and
/// does not delay any other node.
#[test]
#[ignore = "slow"]
fn a_stalled_reader_gets_a_gap_and_delays_no_other_node() {
    let small = |config: &mut Config, _: &mut Settings| {
        (config.engine.history, config.engine.receive_window) = (1 << 20, 128 << 10);
    };
    scenario(4, "1m50s").with(small).allow([Gap]).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.never(1..=3, Gap, ALL);
        s.every("10ms", |s| s.emit_many([1], 1, 1024));
        s.every("100ms", |s| s.emit([2]));
        s.every("500ms", |s| s.ask(2, 3, "2s"));
        s.at("20s").await.stall(4, "1m").await;
        s.at("1m40s").await.got(4, Gap, 1);
        s.quiet().await;
        assert!(s.log.with(|log| log.slowest_answer) <= time("100ms"));
    });
}

/// A backlog of 64 MiB of events takes nine minutes at 1 Mbit/s. Heartbeats and requests must not queue
/// behind it.
#[test]
#[ignore = "slow"]
fn requests_overtake_an_event_backlog_on_a_slow_link() {
    scenario(3, "10m30s").seeds(2).with(|config, _| config.engine.history = 96 << 20).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("1s", |s| s.ask(1, 2, "10s"));
        s.every("1s", |s| s.ask(2, 1, "10s"));
        s.play("at 5s slow n1 from n2 latency 5ms rate 125000").await;
        s.at("10s").await.emit_many([1], 1024, 64 << 10);
        s.quiet().await;
        assert!(s.log.with(|log| log.slowest_answer) <= time("500ms"));
    });
}
