//! Subscribes to the events of a node, and checks that they follow its state without a silent repeat or
//! gap.

use super::machine::{Checked, Produced, Run, Testbed};
use super::report::Rule;
use crate::api::handle::StoreHandle;
use crate::machine::events::Announced;
use crate::support::attempt::first;
use devts::{Feed, FeedItem, Result};
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Duration;

/// A subscriber is replaced after this time, so that many of them start beside commands and faults.
const LIFETIME: Duration = Duration::from_secs(30);

/// Follows one node until the future is dropped.
pub(super) async fn keep_subscribed(run: &Run, testbed: &Arc<Testbed>, node: usize) -> Result {
    loop {
        run.sleep(Duration::from_secs(1)).await;
        let Some(store) = run.node(node).map(StoreHandle::from) else { continue };
        let machine = Checked::new(testbed, node);
        let start = move |_: &_| machine.with("in a read", |replica, reference| replica.read(reference));
        let follow = async {
            let Ok((Ok(version), feed)) = store.subscribe("", start).await else { return Ok(()) };
            check_feed(version, feed, testbed).await
        };
        if let Err(error) = first(follow, run.sleep(LIFETIME).map(Ok)).await {
            testbed.fail(node, "for a subscriber", &error);
        }
    }
}

async fn check_feed(mut version: usize, mut feed: Feed<Announced<Produced>>, testbed: &Testbed) -> Result {
    let mut has_lagged = false;
    while let Some(item) = feed.next().await {
        let FeedItem::Item(Announced { events, .. }) = item else {
            testbed.coverage.count("`Lagged`");
            has_lagged = true;
            continue;
        };
        for &Produced(next) in &*events {
            if next != version + 1 && !has_lagged {
                let found = format!("the event of command number {next} follows command number {version}");
                return Err(Rule::ANNOUNCED.broken(found));
            }
            testbed.coverage.count("event");
            version = next;
            has_lagged = false;
        }
    }
    Ok(())
}
