//! Copies the outbox of the house to the streams of its rooms, on one instance at a time.

use crate::house::{Announcement, Command, House};
use devts::Result;
use devts_nodes::store::StoreHandle;
use devts_nodes::streams::Streams;
use std::time::Duration;

/// For how long the updates pause when the relay's instance crashes.
const LEASE_DURATION: Duration = Duration::from_secs(3);
const BATCH: usize = 100;

pub(crate) fn stream_of(room: &str) -> String {
    format!("room/{room}")
}

pub(crate) fn start(house: &StoreHandle<House>, streams: &Streams) {
    let (store, streams) = (house.clone(), streams.clone());
    // After an error, the lease starts the work again.
    house.lease("relay").duration(LEASE_DURATION).spawn(async move |_lease| relay(&store, &streams).await);
}

async fn relay(house: &StoreHandle<House>, streams: &Streams) -> Result {
    let mut oldest = house.observe(|house| house.outbox.front().map(|announcement| announcement.id)).await?;
    while oldest.next().await.is_some() {
        let batch: Vec<Announcement> =
            house.read_local(|house| house.outbox.iter().take(BATCH).cloned().collect()).await?;
        // After a crash, the next relay repeats a part of the batch. The keys make that harmless.
        for Announcement { id, room, update } in &batch {
            streams.append_once(stream_of(room), id.to_string(), update.clone()).await?;
        }
        if let Some(last) = batch.last() {
            _ = house.apply(Command::Announced { id: last.id }).await?; // never refused
        }
    }
    Ok(())
}
