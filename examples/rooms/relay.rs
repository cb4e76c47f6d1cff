//! Copies the outbox of the house to the streams of its rooms, on one instance at a time.

use crate::house::{Announcement, Command, House};
use devts::Result;
use devts_nodes::store::StoreHandle;
use devts_nodes::streams::Streams;
use futures_util::future::try_join_all;
use std::collections::BTreeSet;
use std::time::Duration;

/// For how long the updates pause when the relay's instance crashes.
const LEASE_DURATION: Duration = Duration::from_secs(3);
const BATCH: usize = 500;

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
        let rooms: BTreeSet<&str> = batch.iter().map(|announcement| announcement.room.as_str()).collect();
        try_join_all(rooms.into_iter().map(|room| announce(streams, room, &batch))).await?;
        if let Some(last) = batch.last() {
            _ = house.apply(Command::Announced { id: last.id }).await?; // never refused
        }
    }
    Ok(())
}

/// Appends the updates of one room one at a time, which keeps their order.
async fn announce(streams: &Streams, room: &str, batch: &[Announcement]) -> Result {
    // After a crash, the next relay repeats a part of the batch. The keys make that harmless.
    for Announcement { id, update, .. } in batch.iter().filter(|announcement| announcement.room == room) {
        streams.append_once(stream_of(room), id.to_string(), update.clone()).await?;
    }
    Ok(())
}
