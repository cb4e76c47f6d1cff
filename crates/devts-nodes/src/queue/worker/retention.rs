//! Removes the dead letters that exceed the retention of their queue.
//!
//! Workers do this, because only they know the settings. A queue without workers gains no dead letters beyond
//! the jobs that were running.

use super::context::Context;
use crate::queue::announce;
use crate::queue::capacity::Content;
use crate::queue::machine::Queues;
use crate::queue::machine::command::{Command, Operation, Reply, Response, Retention};
use crate::queue::machine::state::millis;
use devts::FeedItem;
use devts_store::StoreError;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the future is dropped. It writes nothing while the dead letters are within their retention.
pub(super) async fn run(context: &Context) {
    loop {
        let has_dead_letters = wait_for_dead_letters(context).await.is_ok();
        context.node().sleep(INTERVAL).await;
        // The next round retries after an error. Dead letters block no push meanwhile, and the claim loop
        // logs the trouble with the store.
        if has_dead_letters {
            _ = remove_excess(context).await;
        }
    }
}

/// Most queues have no dead letters, and their workers then need not poll.
async fn wait_for_dead_letters(context: &Context) -> Result<(), StoreError> {
    let queue = context.queue.clone();
    let has_dead = move |queues: &Queues| queues.first_death(&queue).is_some();
    let mut changes = context.store.observe_key(&context.queue, has_dead).await?;
    while changes.next().await.ok_or(StoreError::Stopped)? != FeedItem::Item(true) {}
    Ok(())
}

async fn remove_excess(context: &Context) -> Result<(), StoreError> {
    let queue = context.queue.clone();
    let dead =
        context.store.read_local(move |queues| Some((queues.first_death(&queue)?, queues.usage(&queue))));
    let Some((first_death, usage)) = dead.await? else { return Ok(()) };
    let settings = context.policy.queue;
    announce::remember(context.node(), &context.queue, Content::Dead, Some(settings.dead_capacity(usage)));
    let capacity = settings.dead_capacity(usage).beside_others(usage.dead);
    let age = millis(settings.dead_retention);
    if !capacity.is_exceeded_by(usage.dead)
        && millis(context.store.time().await?).saturating_sub(first_death) < age
    {
        return Ok(());
    }
    let retention = Retention { jobs: capacity.jobs, bytes: capacity.bytes, age };
    let command = Command(Operation::RemoveDead { queue: context.queue.clone(), retention });
    if let Reply(Response::Count(removed @ 1..)) = context.store.apply(command).await? {
        let text = format!(
            "removed the {removed} oldest dead letters, to stay within its limit of {} dead letters, {} MiB and {} \
             hours. See `dead_capacity` and `dead_retention`",
            capacity.jobs,
            capacity.bytes >> 20,
            settings.dead_retention.as_secs() / 3600
        );
        context.warn("removed", text);
    }
    Ok(())
}
