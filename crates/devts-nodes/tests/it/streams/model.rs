//! Runs all operations of streams at random, with restarts, and compares each result with a plain list.
//!
//! The operations run one at a time, so each has one correct result. `faults.rs` runs them concurrently.

use super::instances::{Instances, start};
use devts::Result;
use devts_fixtures::SECOND;
use devts_nodes::store::RemoteStore;
use devts_nodes::streams::{Cursor, Entry, RemoteStreams, Retention, StreamItem, Streams};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use std::ops::Range;
use std::time::Duration;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// About three messages per stream, and eight in total.
const RETENTION: Retention = Retention { age: Duration::from_secs(30), stream_bytes: 450, total_bytes: 1150 };
/// The time in which every instance learns of a command.
const DELIVERY: Duration = Duration::from_millis(200);
const STEPS: usize = 600;

/// A message, whose content is its position in the model, or else a clearing, which also takes space.
struct Record {
    stream: &'static str,
    key: Option<String>,
    /// `None` for a clearing.
    cursor: Option<Cursor>,
    size: u64,
    time: Duration,
    is_retained: bool,
}

/// Everything that was ever appended.
#[derive(Default)]
struct Model(Vec<Record>);

impl Model {
    fn retained(&self, stream: &str) -> impl Iterator<Item = &Record> {
        self.0
            .iter()
            .filter(move |record| record.stream == stream && record.is_retained && record.cursor.is_some())
    }

    /// Keeps the newest records of these streams that fit the limit.
    fn shrink(&mut self, streams: &[&str], limit: u64) {
        let mut size = 0;
        for record in
            self.0.iter_mut().rev().filter(|record| record.is_retained && streams.contains(&record.stream))
        {
            size += record.size;
            record.is_retained = size <= limit;
        }
    }

    /// Returns the messages of these streams after a cursor.
    fn after(&self, streams: &[&str], cursor: Cursor) -> Vec<usize> {
        let is_wanted = |record: &Record| match record.cursor {
            Some(_) if cursor == Cursor::OLDEST => record.is_retained,
            position => position.is_some_and(|position| cursor.precedes(position)),
        };
        (0..self.0.len())
            .filter(|at| streams.contains(&self.0[*at].stream) && is_wanted(&self.0[*at]))
            .collect()
    }

    /// Returns whether these streams have lost a message after `bound`.
    fn has_lost(&self, streams: &[&str], bound: Cursor) -> bool {
        let is_after = |cursor| bound == Cursor::OLDEST || bound.precedes(cursor);
        let mut removed = self.0.iter().filter(|record| !record.is_retained);
        removed.any(|record| streams.contains(&record.stream) && record.cursor.is_some_and(is_after))
    }

    /// Returns the next item for a reader that has yet to receive these messages.
    fn expected(&self, unread: &[usize]) -> StreamItem<usize> {
        if unread.iter().any(|at| !self.0[*at].is_retained) {
            return StreamItem::Lagged;
        }
        unread.first().map_or(StreamItem::Heartbeat, |at| StreamItem::Message(*at))
    }
}

struct Client {
    names: Vec<&'static str>,
    cursor: Cursor,
    unread: Vec<usize>,
    /// The instance, and the subscription on it.
    connection: Option<(usize, BoxStream<'static, Entry<usize>>)>,
}

struct Test<'a> {
    instances: &'a Instances,
    model: Model,
    clients: Vec<Client>,
    /// The number of reads that returned a message, `Lagged` and nothing.
    outcomes: [usize; 3],
}

impl Test<'_> {
    fn below(&self, bound: usize) -> usize {
        (self.instances.0.world().random() % bound as u64) as usize
    }

    fn now(&self) -> Duration {
        self.instances.0.world().now()
    }

    /// The first streams are busy, and the last ones quiet.
    fn any_name(&self) -> &'static str {
        NAMES[self.below(NAMES.len()).min(self.below(NAMES.len()))]
    }

    fn recent_cursor(&self) -> Option<Cursor> {
        self.model.0.iter().rev().filter_map(|record| record.cursor).nth(self.below(20))
    }

    async fn step(&mut self) -> Result {
        self.expire().await;
        let instance = self.below(3);
        let client = self.below(self.clients.len());
        let streams = self.instances.streams(instance).await;
        match self.below(100) {
            0..25 => self.append(&streams).await?,
            25..29 => self.clear(&streams).await?,
            29..70 => self.read(client, instance).await,
            70..80 => self.clients[client].connection = None,
            80..87 => self.start_elsewhere(client, instance).await,
            87..97 => self.inspect(instance).await?,
            97 => self.instances.sleep(self.below(40) as u32 * SECOND).await,
            _ => self.restart(instance).await?,
        }
        Ok(())
    }

    /// Applies the age limit. The store takes a moment for that, so this waits until no expiry is near.
    async fn expire(&mut self) {
        for at in 0..self.model.0.len() {
            let expiry = self.model.0[at].time + RETENTION.age;
            if self.model.0[at].is_retained && expiry < self.now() + SECOND {
                self.instances.sleep((expiry + 3 * SECOND).saturating_sub(self.now())).await;
                self.model.0[at].is_retained = false;
            }
        }
    }

    async fn append(&mut self, streams: &Streams) -> Result {
        let stream = self.any_name();
        let number = self.model.0.len();
        let key = (self.below(3) == 0).then(|| self.below(2).to_string());
        let cursor = Some(match &key {
            Some(key) => streams.append_once(stream, key, number).await?,
            None => streams.append(stream, number).await?,
        });
        if let Some(first) = self.model.retained(stream).find(|record| key.is_some() && record.key == key) {
            assert_eq!(cursor, first.cursor);
            return Ok(());
        }
        let size = 129 + u64::from(key.is_some()) + devts::toolkit::to_cbor(&number)?.len() as u64;
        self.model.0.push(Record { stream, key, cursor, size, time: self.now(), is_retained: true });
        self.model.shrink(&[stream], RETENTION.stream_bytes);
        self.model.shrink(&NAMES, RETENTION.total_bytes);
        for client in self.clients.iter_mut().filter(|client| client.names.contains(&stream)) {
            client.unread.push(number);
        }
        self.instances.sleep(DELIVERY).await;
        Ok(())
    }

    async fn clear(&mut self, streams: &Streams) -> Result {
        let stream = self.any_name();
        streams.clear(stream).await?;
        if self.model.retained(stream).count() > 0 {
            self.model.shrink(&[stream], 0);
            self.model.0.push(Record {
                stream,
                key: None,
                cursor: None,
                size: 129,
                time: self.now(),
                is_retained: true,
            });
        }
        self.instances.sleep(DELIVERY).await;
        Ok(())
    }

    /// Reads one item, after reconnecting if necessary.
    async fn read(&mut self, client: usize, instance: usize) {
        let streams = self.instances.streams(instance).await;
        let Client { names, cursor, unread, connection } = &mut self.clients[client];
        let (_, entries) = connection.get_or_insert_with(|| {
            // A replay from the oldest messages skips earlier removals, but its cursor does not record that.
            let removed = self.model.after(names, *cursor).into_iter();
            unread.extend(removed.filter(|at| !self.model.0[*at].is_retained));
            (instance, subscribe(&streams, names, Some(*cursor), *cursor))
        });
        let mut entries = entries.take_until(self.instances.0.world().sleep(DELIVERY / 10));
        let mut item = StreamItem::Heartbeat;
        while item == StreamItem::Heartbeat
            && let Some(entry) = entries.next().await
        {
            *cursor = entry.cursor;
            item = entry.item;
        }
        assert_eq!(item, self.model.expected(unread), "{names:?} at {cursor}, unread: {unread:?}");
        let (outcome, passed) = match item {
            StreamItem::Message(_) => (0, 1),
            StreamItem::Lagged => (1, unread.len()),
            StreamItem::Heartbeat => (2, 0),
        };
        self.outcomes[outcome] += 1;
        unread.drain(..passed);
    }

    /// Moves a client to the present, to the oldest message or to an earlier cursor, possibly with a bound.
    async fn start_elsewhere(&mut self, client: usize, instance: usize) {
        let streams = self.instances.streams(instance).await;
        let after = [None, Some(Cursor::OLDEST), self.recent_cursor()][self.below(3)];
        let bound = self.recent_cursor().filter(|_| self.below(2) == 0).unwrap_or(Cursor::OLDEST);
        let Client { names, cursor, unread, connection } = &mut self.clients[client];
        let mut entries = subscribe(&streams, names, after, bound);
        if after == Some(Cursor::OLDEST) && self.model.has_lost(names, bound) {
            entries.next().await;
            let lagged = entries.next().await.unwrap();
            assert_eq!(lagged.item, StreamItem::Lagged, "{names:?} after {bound}");
            *cursor = lagged.cursor;
        }
        *connection = Some((instance, entries));
        *unread = after.map_or(Vec::new(), |cursor| self.model.after(names, cursor));
        unread.retain(|at| bound == Cursor::OLDEST || bound.precedes(self.model.0[*at].cursor.unwrap()));
        self.read(client, instance).await;
        // The client reconnects without the bound.
        let cursor = &mut self.clients[client].cursor;
        if cursor.precedes(bound) {
            *cursor = bound;
        }
    }

    /// Checks `list`, `cursor` and a remote read.
    async fn inspect(&self, instance: usize) -> Result {
        let web = self.instances.web(instance).await;
        let list = web.streams.list(None).await?;
        let listed = |name| list.iter().find(|stats| stats.name == name).map_or(0, |stats| stats.messages);
        assert_eq!(NAMES.map(listed), NAMES.map(|name| self.model.retained(name).count() as u64));
        assert!(self.model.after(&NAMES, web.streams.cursor().await?).is_empty());

        let store = RemoteStore::new(web.services.kv().node(), web.streams.store().node().id());
        let name = NAMES[self.below(NAMES.len())];
        let cursor = self.recent_cursor().unwrap_or(Cursor::OLDEST);
        let entries = RemoteStreams::from(store).read::<usize>(name, Some(cursor)).await?;
        let expected = match cursor == Cursor::OLDEST && self.model.has_lost(&[name], cursor) {
            true => StreamItem::Lagged,
            false => self.model.expected(&self.model.after(&[name], cursor)),
        };
        assert_eq!(entries[0].item, expected, "{name} at {cursor}");
        Ok(())
    }

    async fn restart(&mut self, instance: usize) -> Result {
        for client in &mut self.clients {
            client.connection.take_if(|(connected, _)| *connected == instance);
        }
        if self.below(3) == 0 {
            self.instances.replace(instance).await?;
        } else {
            self.instances.kill(instance)?;
            self.instances.start(instance..=instance).await?;
        }
        self.instances.sleep(5 * SECOND).await;
        Ok(())
    }
}

fn subscribe(
    streams: &Streams,
    names: &[&str],
    after: Option<Cursor>,
    bound: Cursor,
) -> BoxStream<'static, Entry<usize>> {
    if let [name] = names {
        return streams.subscribe(name, after).not_before(bound).boxed();
    }
    let without_name = |Entry { cursor, item }| {
        let item = match item {
            StreamItem::Message((_, number)) => StreamItem::Message(number),
            StreamItem::Lagged => StreamItem::Lagged,
            StreamItem::Heartbeat => StreamItem::Heartbeat,
        };
        Entry { cursor, item }
    };
    streams.subscribe_all::<usize>(names, after).not_before(bound).map(without_name).boxed()
}

#[expect(clippy::disallowed_methods, reason = "the variables configure a test, not a node")]
fn seeds() -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    number("DEVTS_SEED").map_or(0..number("DEVTS_SIM_RUNS").unwrap_or(1), |seed| seed..seed + 1)
}

async fn compare_with_model(instances: &Instances) -> Result {
    let cursor = instances.streams(0).await.cursor().await?;
    let client = |names: Range<usize>| Client {
        names: NAMES[names].to_vec(),
        cursor,
        unread: Vec::new(),
        connection: None,
    };
    let clients = [0..1, 2..3, 4..5, 1..3, 3..5, 0..5].map(client).into();
    let mut test = Test { instances, model: Model::default(), clients, outcomes: [0; 3] };
    for step in 0..STEPS {
        if step == STEPS / 2 {
            instances.force_snapshot().await?;
            for instance in 0..3 {
                test.restart(instance).await?;
            }
        }
        test.step().await?;
    }
    assert!(test.outcomes.iter().all(|count| *count > 10), "too little coverage: {:?}", test.outcomes);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn readers_lag_exactly_when_they_have_lost_a_message() {
    for seed in seeds() {
        eprintln!(
            "replay: DEVTS_SEED={seed} cargo test -p devts-nodes --test it streams::model -- --ignored"
        );
        Instances::run_seeded(seed, 3, |process| start(process, RETENTION), compare_with_model);
    }
}
