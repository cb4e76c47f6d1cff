//! Measures appends to a stream against `XADD` with comparable durability, and a storm of resuming
//! subscribers.
//!
//! This process and two children each run `Services` and streams, with data directories and a cluster key.

use super::options::Options;
use super::report::Report;
use super::rounds::{Caller, TIMEOUT, compare, join};
use super::server::{DURABLE, QUORUM_REPLICAS, Redis, Scratch, connect, replicate};
use crate::Result;
use crate::child::end_with_parent;
use crate::process::{start_child, three_ports};
use devts::security::Keyring;
use devts::{Bytes, Process};
use devts_nodes::Services;
use devts_nodes::store::status;
use devts_nodes::streams::{Cursor, StreamItem, Streams};
use devts_tokio::Tokio;
use redis::Client;
use redis::aio::MultiplexedConnection;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The subcommand that starts one of the other instances.
pub(crate) const MEMBER_SUBCOMMAND: &str = "web-streams-member";

const MESSAGE: Bytes = Bytes::from_static(&[7; 128]);
/// About as many messages as a devts stream retains by default.
const REDIS_MAX_LEN: u64 = 16_000;
const SUBSCRIBERS: usize = 10_000;
/// The number of messages that each subscriber has missed.
const MISSED: u64 = 100;

/// Runs one of the other instances, which is configured by its variables.
pub(crate) fn run_member() -> Result {
    end_with_parent()?;
    devts_tokio::block_on(async {
        let process = Process::from_env()?.with_runtime(Tokio::current()?);
        start(&process).await?;
        Ok(process.run_until(std::future::pending::<()>()).await?)
    })?
}

async fn start(process: &Process) -> Result<(Services, Streams)> {
    Ok((Services::start(process).await?, Streams::start(process).await?))
}

pub(super) async fn measure(options: &Options, scratch: &Scratch, report: &mut Report) -> Result {
    let addresses = three_ports()?.map(|port| format!("127.0.0.1:{port}"));
    let key = Keyring::generate()?;
    let variables = |instance: usize| {
        [
            ("DEVTS_BIND", addresses[instance].clone()),
            ("DEVTS_SEEDS", addresses.join(",")),
            ("DEVTS_EXPECT", addresses.len().to_string()),
            ("DEVTS_KEYS", key.clone()),
            ("DEVTS_DATA", scratch.path(&format!("streams-{instance}")).display().to_string()),
        ]
    };
    let spawn = |instance| {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(MEMBER_SUBCOMMAND).envs(variables(instance));
        start_child(command)
    };
    let _others = [spawn(1)?, spawn(2)?];
    let process = Process::from_vars(variables(0))?.with_runtime(Tokio::current()?);
    let (services, streams) = start(&process).await?;
    streams.append("room", MESSAGE).await?; // waits for the first election

    let redis = Redis::replicated(scratch, &DURABLE).await?;
    let baseline = RedisAppender { connection: connect(&redis.client).await?, client: redis.client.clone() };
    compare(options, report, "append to a stream", streams.clone(), ("Redis XADD + WAIT", baseline)).await?;
    let storm = resume_at_once(&services, &streams).await?;
    report.notes.push(format!(
        "Streams, with messages of {} B: devts fsyncs each on two of three processes, and encrypts. Redis runs with \
         `appendfsync always` and two replicas, and `WAIT`s for one, which does not promise an fsync there. {storm}",
        MESSAGE.len()
    ));
    Ok(process.stop().await?)
}

impl Caller for Streams {
    async fn call(&mut self, _: u64) -> Result {
        self.append("room", MESSAGE).await?;
        Ok(())
    }
}

#[derive(Clone)]
struct RedisAppender {
    client: Client,
    connection: MultiplexedConnection,
}

impl Caller for RedisAppender {
    async fn call(&mut self, _: u64) -> Result {
        let mut write = redis::pipe();
        write
            .cmd("XADD")
            .arg("room")
            .arg(("MAXLEN", "~", REDIS_MAX_LEN))
            .arg(("*", "message", &MESSAGE[..]))
            .ignore();
        replicate(&mut write, QUORUM_REPLICAS, &mut self.connection).await
    }

    async fn for_task(&self) -> Result<RedisAppender> {
        Ok(RedisAppender { connection: connect(&self.client).await?, client: self.client.clone() })
    }
}

/// Lets all subscribers resume while rate limits are checked. Fails after an election or a failed check.
async fn resume_at_once(services: &Services, streams: &Streams) -> Result<String> {
    let cursor = streams.cursor().await?;
    for number in 0..MISSED {
        streams.append("storm", number).await?;
    }
    let terms_before = terms(streams).await?;
    let start = Instant::now();
    let mut subscribers = JoinSet::new();
    (0..SUBSCRIBERS).for_each(|_| _ = subscribers.spawn(catch_up(streams.clone(), cursor)));
    let resumed = tokio::spawn(async move { join(subscribers).await.map(|_| start.elapsed()) });

    let limiter = services.rate_limiter("storm", u32::MAX, Duration::from_secs(1));
    let mut slowest = Duration::ZERO;
    for key in (0_u64..).take_while(|key| *key == 0 || !resumed.is_finished()) {
        let started = Instant::now();
        if !limiter.check(&key.to_string()).await?.is_allowed() {
            return Err("a rate limit has denied the first check of a key".into());
        }
        slowest = slowest.max(started.elapsed());
        tokio::task::yield_now().await;
    }
    let time = resumed.await??;
    if terms(streams).await? != terms_before {
        return Err("resuming subscribers have caused an election".into());
    }
    Ok(format!(
        "{SUBSCRIBERS} subscribers that resume at once, each with {MISSED} missed messages, catch up in {time:.0?}. \
         Meanwhile the slowest rate limit check takes {slowest:.0?}."
    ))
}

async fn catch_up(streams: Streams, cursor: Cursor) -> Result {
    let mut subscription = streams.subscribe::<u64>("storm", cursor);
    let mut expected = 0;
    while expected < MISSED {
        match tokio::time::timeout(TIMEOUT, subscription.next()).await?.map(|entry| entry.item) {
            Some(StreamItem::Message(number)) if number == expected => expected += 1,
            Some(StreamItem::Heartbeat) => {}
            other => {
                return Err(format!("a subscriber expected message {expected}, and got {other:?}").into());
            }
        }
    }
    Ok(())
}

/// Returns the Raft term of each node of each store.
async fn terms(streams: &Streams) -> Result<Vec<u64>> {
    status(streams.store().node()).await.into_iter().map(|(_, status)| Ok(status?.term)).collect()
}
