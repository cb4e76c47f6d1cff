//! Checks that programs which use old public names still compile.

use devts_nodes::{CausalContext, Fed, FeedItem, KvMap, Saw};
use std::time::Duration;

/// These names must not cause a deprecation warning.
#[test]
fn renamed_types_keep_their_old_names() {
    let _: FeedItem<u8> = Fed::Lagged(1);
    let _: CausalContext = Saw::default();
}

#[test]
#[expect(deprecated, reason = "the deprecated items are what is tested")]
fn deprecated_items_keep_their_paths() {
    let _: KvMap = devts_nodes::Store::default();
    let _ = <devts_nodes::store::LeaseBuilder>::term;
    let mut clock = devts_nodes::Clock::new(Duration::ZERO);
    let stamp = clock.tick(Duration::from_secs(1));
    let error: devts_nodes::ClockTooFarAhead = clock.observe(stamp, Duration::ZERO).unwrap_err();
    assert_eq!(error.ahead, Duration::from_secs(1));
}
