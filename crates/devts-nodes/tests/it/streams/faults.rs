//! Clients append and resume on random instances, under the simulator's random faults.

use super::instances::{Web, start};
use devts::sim::{Run, Shared, Sim, seeds};
use devts_fixtures::SECOND;
use devts_fixtures::store::recovery::must_recover_beside;
use devts_nodes::streams::{Cursor, Entry, Retention, StreamItem, Streams};
use futures_util::future::{Either, select};
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

const CLIENTS: usize = 3;

/// What the writers were told, and what each client has received.
#[derive(Clone, Default)]
struct Record {
    /// By the text of the cursor, which sorts in the order of the log.
    acknowledged: BTreeMap<String, u64>,
    received: [Vec<Entry<u64>>; CLIENTS],
}

impl Record {
    /// Checks that each step of each client passes exactly the acknowledged messages that it delivers.
    fn check(&self) -> Result<(), String> {
        for (client, entries) in self.received.iter().enumerate() {
            for pair in entries.windows(2).filter(|pair| pair[0].cursor != Cursor::OLDEST) {
                let [from, to] = [&pair[0], &pair[1]].map(|entry| entry.cursor.to_string());
                let mut passed = self.acknowledged.iter().filter(|(at, _)| from < **at && **at <= to);
                let is_correct = match pair[1].item {
                    StreamItem::Message(message) => from < to && passed.all(|other| other == (&to, &message)),
                    StreamItem::Heartbeat => from <= to && passed.next().is_none(),
                    StreamItem::Lagged => true,
                };
                if !is_correct {
                    return Err(format!("client {client} has missed or repeated a message: {pair:?}"));
                }
            }
        }
        Ok(())
    }

    fn has_everything_arrived(&self) -> bool {
        let last = self.acknowledged.keys().next_back();
        let position = |entries: &Vec<Entry<u64>>| entries.last().map(|entry| entry.cursor.to_string());
        self.received.iter().all(|entries| position(entries).as_ref() >= last)
    }

    fn count(&self, matches: fn(&StreamItem<u64>) -> bool) -> usize {
        self.received.iter().flatten().filter(|entry| matches(&entry.item)).count()
    }
}

async fn any_instance(run: &Run<Web>) -> Option<Streams> {
    run.sleep(SECOND / 10).await;
    run.pick()?.with(|web, _| web.streams.clone()).await.ok()
}

async fn write(run: Run<Web>, writer: u64, record: Shared<Record>) -> devts::Result {
    for number in (writer..).step_by(2).take_while(|_| !run.is_over()) {
        let Some(streams) = any_instance(&run).await else { continue };
        let timeout = run.sleep(12 * SECOND); // a call on a killed instance never returns
        let append = async {
            _ = streams.append("other", number).await;
            streams.append("room", number).await.ok()
        };
        if let Some(cursor) = or_timeout(append, timeout).await {
            record.with(|record| record.acknowledged.insert(cursor.to_string(), number));
        }
    }
    Ok(())
}

/// Keeps reconnecting, after a few entries or a second of silence.
async fn read(run: Run<Web>, client: usize, record: Shared<Record>) {
    let mut cursor = None;
    loop {
        let Some(streams) = any_instance(&run).await else { continue };
        let mut subscription = streams.subscribe("room", cursor);
        for _ in 0..run.below(12) {
            let Some(entry) = or_timeout(subscription.next(), run.sleep(SECOND)).await else { break };
            cursor = Some(entry.cursor);
            record.with(|record| record.received[client].push(entry));
        }
        run.sleep(SECOND * run.below(client as u64 + 1) as u32).await;
    }
}

async fn or_timeout<T>(
    call: impl Future<Output = Option<T>>,
    timeout: impl Future<Output = ()>,
) -> Option<T> {
    match select(pin!(call), pin!(timeout)).await {
        Either::Left((result, _)) => result,
        Either::Right(_) => None,
    }
}

/// Returns the number of messages and of `Lagged` items that the clients have received.
fn resume_under_faults(retention: Retention) -> (usize, usize) {
    let records = Shared::<Vec<Shared<Record>>>::default();
    seeds(4).check(|sim: &mut Sim<Web>| {
        let record = Shared::<Record>::default();
        records.with(|records| records.push(record.clone()));
        sim.processes(3, move |process, _| start(process, retention));
        sim.lasting(30 * SECOND);
        must_recover_beside(sim, |web| web.streams.store().clone());
        must_recover_beside(sim, |web| web.services.store().clone());
        let shared = record.clone();
        sim.workload(async move |run| {
            (0..CLIENTS)
                .for_each(|client| run.cluster().world().spawn(read(run.clone(), client, shared.clone())));
            run.spawn(write(run.clone(), 0, shared.clone()));
            write(run, 1, shared).await
        });
        sim.eventually("all clients have caught up, without a hole", 200 * SECOND, move || {
            record.with(|record| match record.has_everything_arrived() {
                true => record.check(),
                false => Err("a client is behind".into()),
            })
        });
    });
    let total =
        |matches| records.get().iter().map(|record| record.with(|record| record.count(matches))).sum();
    (total(|item| matches!(item, StreamItem::Message(_))), total(|item| *item == StreamItem::Lagged))
}

#[test]
#[ignore = "slow"]
fn clients_receive_every_acknowledged_message_once_and_in_order() {
    // The age is beyond any jump of the clocks.
    let (messages, lagged) = resume_under_faults(Retention { age: Duration::MAX, ..Retention::default() });
    assert!(messages > 300 && lagged == 0, "{messages} messages, {lagged} times `Lagged`");
}

#[test]
#[ignore = "slow"]
fn with_a_short_history_every_loss_is_reported() {
    let (messages, lagged) =
        resume_under_faults(Retention { age: 2 * SECOND, stream_bytes: 1500, total_bytes: 2500 });
    assert!(
        messages > 100 && lagged > 10,
        "too little coverage: {messages} messages, {lagged} times `Lagged`"
    );
}
