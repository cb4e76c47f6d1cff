//! Generates the workload of the randomized test: broadcasts, sends and requests, from nodes that can crash
//! at any time.

use super::nodes::{EventLog, Message, Request, UnansweredRequest, pair};
use super::{DEADLINE, Record};
use devts::sim::Run;
use devts::{Node, NodeHandle, NodeId, Result};
use devts_sim::check::LifeId;
use devts_sim::check::calls::Answer;
use std::time::Duration;

/// The parameters of one run's workload.
pub(crate) struct Traffic<N> {
    pub(crate) run: Run<N>,
    pub(crate) record: Record,
    pub(crate) pause: Duration,
    /// One in this many messages may be large.
    pub(crate) long: u64,
    /// The time at which the workload stops.
    pub(crate) lasting: Duration,
}

/// The maximum size of a normal note. Large notes exercise fragmentation.
const USUAL: u64 = 2_000;
const LONG: u64 = 150_000;

/// The maximum number of additional sends in a burst.
const MANY: u64 = 150;

pub(crate) async fn traffic<N: Node + AsMut<EventLog> + AsRef<EventLog>>(traffic: Traffic<N>) -> Result {
    let Traffic { run, record, pause, long, lasting } = traffic;
    let quiet = quiet(&run, lasting);
    while !run.is_over() {
        let pause = pause.as_millis() as u64;
        // Mix short and occasional long delays, to get both bursts and idle periods.
        let pause = if run.below(4) == 0 { run.below(pause * 6) } else { run.below(pause) };
        run.sleep(Duration::from_millis(pause)).await;
        let kind = run.below(100);
        let other = run.below(run.len() as u64) as usize;
        let length = length(&run, long);
        let Some(node) = run.pick() else { continue };
        match kind {
            0..60 if run.now() >= quiet[node.id().get() as usize - 1] => {}
            0..60 => emit_notes(&run, node, length),
            60..80 => send_messages(&run, &record, node, other, length),
            _ => request_once(&run, &record, node, other),
        }
    }
    Ok(())
}

/// Returns the time at which each machine stops emitting. About half of them stop early, which checks that
/// their last events are delivered without any later event to reveal the loss.
fn quiet<N: Node>(run: &Run<N>, lasting: Duration) -> Vec<Duration> {
    let most = lasting.as_secs();
    let until = |_| if run.below(2) == 0 { lasting } else { Duration::from_secs(run.below(most)) };
    (0..run.len()).map(until).collect()
}

fn length<N: Node>(run: &Run<N>, long: u64) -> usize {
    let most = if run.below(long) == 0 { LONG } else { USUAL };
    run.below(most) as usize
}

/// Emits a note, or occasionally a burst, so that some notes are batched together and some snapshots are
/// taken mid-burst.
fn emit_notes<N: Node + AsMut<EventLog>>(run: &Run<N>, node: NodeHandle<N>, length: usize) {
    let count = if run.below(25) == 0 { 2 + run.below(10) } else { 1 };
    let handle = run.clone();
    let pause = Duration::from_millis(run.below(60));
    run.spawn(async move {
        for _ in 0..count {
            emit_note(&node, length).await;
            handle.sleep(pause).await;
        }
        Ok(())
    });
}

async fn emit_note<N: Node + AsMut<EventLog>>(node: &NodeHandle<N>, length: usize) {
    // If the node dies before the closure runs, no note is emitted, so the error can be ignored.
    let _emitted = node
        .with(move |node, cx| {
            let note = node.as_mut().emit_note(vec![7; length]);
            cx.emit(note).is_ok()
        })
        .await;
}

/// Returns the incarnations of a sender and a receiver, or `None` unless they are two different running
/// nodes.
async fn lives<N: Node + AsRef<EventLog>>(
    run: &Run<N>,
    from: &NodeHandle<N>,
    to: usize,
) -> Option<(LifeId, LifeId, NodeId)> {
    let to = run.node(to).filter(|to| to.id() != from.id())?;
    let from = from.with(|node, _| node.as_ref().me()).await.ok()?;
    let id = to.id();
    let to = to.with(|node, _| node.as_ref().me()).await.ok()?;
    Some((from, to, id))
}

/// Sends a message, or occasionally a burst, so that some messages are in flight when a link fails.
fn send_messages<N: Node + AsRef<EventLog>>(
    run: &Run<N>,
    record: &Record,
    node: NodeHandle<N>,
    to: usize,
    length: usize,
) {
    // A burst must fit into the outgoing buffer, because senders that wait for capacity resume in arbitrary
    // order.
    let many = run.below(30) == 0 && length <= USUAL as usize;
    let count = if many { 2 + run.below(MANY) } else { 1 };
    let pause = if run.below(2) == 0 { 0 } else { 1 + run.below(50) };
    let handle = run.clone();
    let record = record.clone();
    run.spawn(async move {
        let mut between = lives(&handle, &node, to).await;
        for _ in 0..count {
            let Some(pair_of_lives) = between else { return Ok(()) };
            handle.spawn(deliver(record.clone(), node.clone(), pair_of_lives, length));
            if pause > 0 {
                handle.sleep(Duration::from_millis(pause)).await;
                between = lives(&handle, &node, to).await;
            }
        }
        Ok(())
    });
}

async fn deliver<N: Node>(
    record: Record,
    node: NodeHandle<N>,
    (from, to, id): (LifeId, LifeId, NodeId),
    length: usize,
) -> Result {
    // There is no await between taking the number and the first poll, which accepts the message, so numbers
    // match the send order.
    let number = record.number();
    record.calls().sent(from, to, number);
    let sent =
        node.send(id, Message { from: pair(from), number, pad: vec![7; length].into() }).delivered().await;
    if sent.is_err() {
        record.calls().told_undeliverable(from, to, number);
    }
    Ok(())
}

fn request_once<N: Node + AsRef<EventLog>>(run: &Run<N>, record: &Record, node: NodeHandle<N>, to: usize) {
    let handle = run.clone();
    let record = record.clone();
    run.spawn(async move {
        let Some((from, _, id)) = lives(&handle, &node, to).await else { return Ok(()) };
        let number = record.number();
        record.calls().asked(number, from, handle.now() + DEADLINE);
        let unanswered = handle.below(4) == 0;
        let result = match unanswered {
            true => node.request(id, UnansweredRequest { number }).timeout(DEADLINE).await,
            false => node.request(id, Request { number }).timeout(DEADLINE).await,
        };
        let answer = match result {
            Ok(answer) if !unanswered && answer == number * 2 => Answer::Replied,
            Ok(_) => return Err(devts::Error::msg("the reply belongs to another request")),
            Err(_) => Answer::Failed,
        };
        record.calls().answered(number, answer, handle.now());
        Ok(())
    });
}
