//! Pushes the jobs of standard input in their order, and reports how far it got.

use super::input::{Chunk, InvalidLine, Line};
use crate::access::Guest;
use crate::failure::Failure;
use crate::output::{format_duration, json, line, note};
use crate::terminal::progress;
use devts_nodes::queue::{QueueError, RemoteQueues};
use futures_util::future::{Either, select};
use serde_json::json;
use std::cell::Cell;
use std::pin::pin;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

/// The number of jobs per step of the progress line, and the most whose outcome can be unknown.
const BATCH: usize = 1000;
/// How often the input is polled while it has no job.
const POLL: Duration = Duration::from_millis(5);
/// A batch that takes longer than this is probably waiting for space.
const SLOW: Duration = Duration::from_secs(10);

pub(super) struct Bulk<'a> {
    pub(super) guest: &'a Guest,
    pub(super) queues: &'a RemoteQueues,
    pub(super) queue: &'a str,
    pub(super) delay: Duration,
    pub(super) concurrency_key: Option<&'a str>,
    /// How long a job waits for space.
    pub(super) wait: Duration,
}

/// How far the push has got. It outlives the push's future, which Ctrl-C drops.
#[derive(Default)]
struct Position {
    pushed: Cell<u64>,
    /// The first and the last line of the jobs whose outcome is not known.
    in_flight: Cell<Option<(u64, u64)>>,
    /// The line of the last job that is known to be queued.
    last_line: Cell<u64>,
}

impl Position {
    fn describe(&self) -> String {
        let pushed = format!("pushed {}", jobs(self.pushed.get()));
        match self.in_flight.get() {
            Some((first, last)) => {
                format!("{pushed}, and those of lines {first} to {last} may be queued too")
            }
            None => format!("{pushed}, and none from line {} on", self.last_line.get() + 1),
        }
    }
}

fn jobs(count: u64) -> String {
    format!("{count} job{}", if count == 1 { "" } else { "s" })
}

impl Bulk<'_> {
    pub(super) async fn push(&self, chunks: &Receiver<Chunk>, as_json: bool) -> Result<(), Failure> {
        let position = Position::default();
        let result = match select(pin!(self.push_chunks(chunks, &position)), pin!(devts::ctrl_c())).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(Failure::other("interrupted")),
        };
        progress("");
        result.map_err(|failure| failure.context(position.describe()))?;
        match position.pushed.get() {
            count if as_json => json(&json!({ "count": count })),
            count => line(format_args!("pushed {}", jobs(count))),
        }
    }

    async fn push_chunks(&self, chunks: &Receiver<Chunk>, position: &Position) -> Result<(), Failure> {
        let mut has_noted_wait = false;
        loop {
            let lines = match chunks.try_recv() {
                Ok(Ok(lines)) => lines,
                Ok(Err(InvalidLine { number, why })) => {
                    return Err(Failure::other(format!("line {number}: {why}")));
                }
                Err(TryRecvError::Disconnected) => return Ok(()),
                Err(TryRecvError::Empty) => {
                    self.guest.sleep(POLL).await;
                    continue;
                }
            };
            for batch in lines.chunks(BATCH) {
                match select(pin!(self.push_batch(batch, position)), pin!(self.guest.sleep(SLOW))).await {
                    Either::Left((result, _)) => result?,
                    Either::Right(((), push)) => {
                        if !std::mem::replace(&mut has_noted_wait, true) {
                            progress("");
                            let wait = format_duration(self.wait.as_secs_f64());
                            note(format!(
                                "the queue seems to be full: each job waits up to {wait} for space"
                            ));
                        }
                        push.await?;
                    }
                }
                progress(&format!("pushed {}", jobs(position.pushed.get())));
            }
        }
    }

    async fn push_batch(&self, batch: &[Line], position: &Position) -> Result<(), Failure> {
        let last = batch[batch.len() - 1].number;
        position.in_flight.set(Some((batch[0].number, last)));
        let jobs = batch.iter().map(|line| line.job.clone());
        let mut push = self.queues.push_all(self.queue, jobs).delay(self.delay).stall_timeout(self.wait);
        if let Some(key) = self.concurrency_key {
            push = push.concurrency_key(|_| key.to_owned());
        }
        let result = push.await;
        // The jobs have no deduplication key, so each one before a failure is queued.
        let queued = result.as_ref().map_or_else(|error| error.pushed.queued, |pushed| pushed.queued);
        let (done, rest) = batch.split_at(queued as usize);
        position.pushed.set(position.pushed.get() + queued);
        position.last_line.set(done.last().map_or(position.last_line.get(), |line| line.number));
        position.in_flight.set(None);
        let Err(stopped) = result else { return Ok(()) };
        position.in_flight.set(stopped.error.may_be_queued().then_some((rest[0].number, last)));
        Err(failure(self.guest, &stopped.error).context(format_args!("line {}", rest[0].number)))
    }
}

/// Converts the error of a push, whose advice is written for the author of a service.
pub(super) fn failure(guest: &Guest, error: &QueueError) -> Failure {
    match error {
        QueueError::Full { queue, jobs, dead, .. } => Failure::other(format!(
            "queue {queue:?} is full with {} unfinished jobs. Check that its workers are running, or pass \
             --capacity if the service allows more",
            jobs - dead
        )),
        QueueError::Remote { .. } if guest.members().is_empty() => Failure::lost().context(error),
        error => Failure::other(error),
    }
}
