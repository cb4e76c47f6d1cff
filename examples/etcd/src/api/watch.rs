//! The service `Watch`. Each watch reads the history until it has caught up, and then follows the events of
//! the store. After `Lagged` it returns to the history, so a slow client misses nothing.

use super::{Answer, Etcd, Result, Stream, failed, refused};
use crate::model::{Changed, Rows, covers, read::Read};
use devts::{Feed, FeedItem, toolkit::unblock_disk};
use devts_store::{Announced, StoreError};
use etcd_client::proto::{PbWatchRequestUnion as Union, *};
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval_at};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Streaming};

/// A watch with `progress_notify` reports its revision at this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

type Out = mpsc::Sender<Result<PbWatchResponse>>;

#[tonic::async_trait]
impl PbWatchService for Etcd {
    type WatchStream = Stream<PbWatchResponse>;

    async fn watch(&self, request: Request<Streaming<PbWatchRequest>>) -> Answer<Self::WatchStream> {
        let needs_leader = request.metadata().contains_key("hasleader");
        self.stream(|etcd, out| async move {
            tokio::select! {
                outcome = serve(&etcd, request.into_inner(), out) => outcome,
                () = leader_is_lost(&etcd), if needs_leader => Err(refused(StoreError::NoMajority)),
            }
        })
    }
}

/// Events are silent on an instance that is cut off. The wait outlasts an ordinary election.
async fn leader_is_lost(etcd: &Etcd) {
    let mut seconds_without_leader = 0;
    while seconds_without_leader < 4 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        seconds_without_leader = if etcd.store.leader().is_some() { 0 } else { seconds_without_leader + 1 };
    }
}

async fn serve(etcd: &Etcd, mut requests: Streaming<PbWatchRequest>, out: Out) -> Result {
    let mut watches = BTreeMap::new();
    let mut free_ids = 0..;
    let progress_requests = watch::Sender::new(());
    while let Some(request) = requests.message().await? {
        let revision = etcd.revision()?;
        let response = PbWatchResponse { header: etcd.header(revision), ..Default::default() };
        match request.request_union {
            Some(Union::CreateRequest(create))
                if create.watch_id != 0 && watches.contains_key(&create.watch_id) =>
            {
                let cancel_reason = "mvcc: duplicate watch ID provided on the WatchStream".into();
                let refusal = PbWatchResponse { watch_id: -1, canceled: true, cancel_reason, ..response };
                _ = out.send(Ok(PbWatchResponse { created: true, ..refusal })).await;
            }
            Some(Union::CreateRequest(create)) => {
                let requested = Some(create.watch_id).filter(|id| *id != 0);
                let watch_id =
                    requested.or_else(|| free_ids.find(|id| !watches.contains_key(id))).unwrap_or(0);
                _ = out.send(Ok(PbWatchResponse { watch_id, created: true, ..response })).await;
                let watch = Watch {
                    etcd: etcd.clone(),
                    out: out.clone(),
                    id: watch_id,
                    range: (create.key, create.range_end),
                    filters: create.filters,
                    sends_previous: create.prev_kv,
                    notifies_progress: create.progress_notify,
                    progress_requests: progress_requests.subscribe(),
                    next: if create.start_revision > 0 { create.start_revision } else { revision + 1 },
                };
                watches.insert(watch_id, AbortOnDropHandle::new(tokio::spawn(watch.run())));
            }
            Some(Union::CancelRequest(cancel)) => {
                let Some(task) = watches.remove(&cancel.watch_id) else { continue };
                task.abort();
                _ = task.await; // so that no event follows the response
                _ = out
                    .send(Ok(PbWatchResponse { watch_id: cancel.watch_id, canceled: true, ..response }))
                    .await;
            }
            Some(Union::ProgressRequest(_)) => progress_requests.send_replace(()),
            None => {}
        }
    }
    std::future::pending().await // the watches outlast the client's last request
}

struct Watch {
    etcd: Etcd,
    out: Out,
    id: i64,
    range: (Vec<u8>, Vec<u8>),
    /// The types of events to leave out.
    filters: Vec<i32>,
    sends_previous: bool,
    notifies_progress: bool,
    progress_requests: watch::Receiver<()>,
    /// The client has all events before this revision.
    next: i64,
}

impl Watch {
    /// An error of the store becomes `Unavailable`, on which a client reconnects and resumes its watches.
    async fn run(mut self) {
        if let Err(error) = self.deliver().await {
            _ = self.out.send(Err(failed(error))).await;
        }
    }

    async fn deliver(&mut self) -> devts::Result {
        let store = self.etcd.store.clone();
        let store_id = store.id().await?;
        loop {
            let engine = self.etcd.engine.clone();
            let (rows, feed) = match store.subscribe(self.prefix(), move |_| engine.read()).await {
                Err(StoreError::NoMajority | StoreError::Busy) => {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
                subscribed => subscribed?,
            };
            let rows = rows?;
            let revision = rows.revision()?;
            let compact_revision = rows.number("compacted")?.max(1);
            // After a restore, the revisions that the client knows mean nothing, so it must list again too.
            if self.next < compact_revision || store.id().await? != store_id {
                let response = PbWatchResponse { canceled: true, compact_revision, ..Default::default() };
                self.send(revision, response).await;
                return Ok(());
            }
            let from = self.next;
            self.send_events(unblock_disk(store.node(), move || page(&rows, from)).await?).await;
            if self.next > revision || self.next == from {
                self.follow(feed).await?;
            }
        }
    }

    /// Returns what all keys of the range start with.
    fn prefix(&self) -> &[u8] {
        let (start, end) = &self.range;
        let common = start.iter().zip(end).take_while(|(left, right)| left == right).count();
        // Clients select a prefix by incrementing its last byte.
        let successor = start.get(common).and_then(|byte| byte.checked_add(1));
        let is_prefix_range = successor.is_some_and(|byte| end[common..] == [byte]);
        match end[..] {
            [] => start,
            [0] => &[],
            _ if is_prefix_range => &start[..=common],
            _ => &start[..common],
        }
    }

    /// Returns when the feed has lagged.
    async fn follow(&mut self, mut feed: Feed<Announced<Changed>>) -> devts::Result {
        // A revision whose events are all in the feed, or have been sent. It may be reported as progress only
        // once the feed is empty, which the order of the branches ensures.
        let mut queued: Option<i64> = None;
        let mut notifications = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
        loop {
            tokio::select! {
                biased;
                item = feed.next() => {
                    let FeedItem::Item(announced) = item.ok_or(StoreError::Stopped)? else { return Ok(()) };
                    let events = announced.events.iter().map(|Changed(event)| PbEvent::decode(&event[..]));
                    self.send_events(events.collect::<std::result::Result<_, _>>()?).await;
                    continue;
                }
                Some(revision) = async { queued.take() } => {
                    self.next = self.next.max(revision + 1);
                    // A watch can start at a future revision. A client resumes after the last reported
                    // revision, so an earlier one would give it events that precede its start.
                    if self.next - 1 <= self.etcd.revision()? {
                        self.send(self.next - 1, PbWatchResponse::default()).await;
                    }
                    continue;
                }
                Ok(()) = self.progress_requests.changed() => {}
                _ = notifications.tick(), if self.notifies_progress => notifications.reset(),
            }
            let revision = self.etcd.revision()?;
            queued = self.etcd.store.barrier().await.ok().map(|()| revision);
        }
    }

    /// Sends those of the events of whole revisions that the client has asked for.
    async fn send_events(&mut self, mut events: Vec<PbEvent>) {
        let last = events.last().map_or(0, revision_of);
        events.retain(|event| {
            let is_in_range =
                event.kv.as_ref().is_some_and(|kv| covers(&self.range.0, &self.range.1, &kv.key));
            is_in_range && revision_of(event) >= self.next && !self.filters.contains(&event.r#type)
        });
        if !self.sends_previous {
            events.iter_mut().for_each(|event| event.prev_kv = None);
        }
        self.next = self.next.max(last + 1);
        if !events.is_empty() {
            self.send(last, PbWatchResponse { events, ..Default::default() }).await;
        }
    }

    async fn send(&self, revision: i64, response: PbWatchResponse) {
        let response = PbWatchResponse { header: self.etcd.header(revision), watch_id: self.id, ..response };
        _ = self.out.send(Ok(response)).await;
    }
}

fn revision_of(event: &PbEvent) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Returns about 1 MiB of the history, in whole revisions.
fn page(rows: &Rows, from: i64) -> devts::Result<Vec<PbEvent>> {
    let mut events = Vec::new();
    let mut bytes = 0;
    for event in rows.history(from)? {
        let event = event?;
        if bytes > 1 << 20 && events.last().map(revision_of) != Some(revision_of(&event)) {
            break;
        }
        bytes += event.encoded_len();
        events.push(event);
    }
    Ok(events)
}
