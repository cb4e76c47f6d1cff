//! Measures sessions that are kept directly in a `Kv` or in Redis: reads, renewals, logins and memory.

use super::cluster::{self, Cluster};
use super::options::{Options, Workload};
use super::report::{Pair, Report, Row, Unit};
use super::rounds::{Caller, compare, pick, scramble};
use super::server::{Redis, Scratch, connect, replicate};
use crate::Result;
use crate::meter::memory_of;
use devts_nodes::KvHandle;
use futures_util::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, Client, Expiry};
use std::time::{Duration, Instant};

/// The workloads that share the sessions of this module.
pub(super) const WORKLOADS: [Workload; 5] =
    [Workload::Sliding, Workload::Read, Workload::Touch, Workload::Login, Workload::Memory];

static VALUE: [u8; 200] = [7; 200];
pub(super) const TTL: Duration = Duration::from_secs(30 * 60);
/// How often sliding expiry replicates the renewal of a session that is in use.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// The number of writes in flight while sessions are being loaded.
const BATCH: u64 = 1000;

/// What a call does with its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Sliding,
    Read,
    Touch,
    Login,
}

impl Access {
    /// Returns the name of the workload, the name of its baseline, and how the two differ.
    fn describe(self) -> [&'static str; 3] {
        match self {
            Access::Sliding => [
                "read with sliding expiry",
                "Redis GETEX",
                "Sliding expiry: devts replicates a session's renewal about once a minute, so an idle session \
                 can expire that much early. Each round includes its share of these renewals. Redis renews on \
                 every read, on one server.",
            ],
            Access::Read => [
                "read",
                "Redis GET",
                "Read: devts reads the replica in its own process, which can be behind a write on another \
                 instance unless that write used `everywhere`. Redis reads the latest value from one server, \
                 over one multiplexed connection. Neither side persists sessions here.",
            ],
            Access::Touch => [
                "read and touch",
                "Redis GETEX",
                "Touch: devts replicates every renewal to two other processes, and a round lasts until both \
                 have applied all of them. Redis has no replica.",
            ],
            Access::Login => [
                "login on all three",
                "Redis SETEX + WAIT",
                "Login: on both sides, a call returns once all three processes have the session in memory. \
                 Each task has its own Redis connection, because `WAIT` blocks it.",
            ],
        }
    }
}

pub(super) async fn measure(options: &Options, scratch: &Scratch, report: &mut Report) -> Result {
    let count = options.sessions;
    let cluster = Cluster::start(cluster::kv()).await?;
    let kv = KvHandle::from(cluster.node.clone());
    let single = Redis::single(scratch)?;
    let memory = Memory::start(cluster.others[0].id(), single.id())?;
    load_redis(&single, count).await?;
    load_kv(&kv, count).await?;
    let loaded = memory.row("memory per session after loading", count)?;

    let run = async |report: &mut Report, access: Access, redis: &Redis| {
        let [workload, baseline_name, note] = access.describe();
        let devts = KvCaller { kv: kv.clone(), count, access };
        let connection = connect(&redis.client).await?;
        let baseline = RedisCaller { client: redis.client.clone(), connection, count, access };
        report.notes.push(note.into());
        compare(options, report, workload, devts, (baseline_name, baseline)).await
    };
    let rows_before = report.rows.len();
    // Sliding expiry is first, because all sessions are due for renewal a minute after they were loaded.
    for (workload, access) in [
        (Workload::Sliding, Access::Sliding),
        (Workload::Read, Access::Read),
        (Workload::Touch, Access::Touch),
    ] {
        if options.runs(workload) {
            run(report, access, &single).await?;
        }
    }
    if options.runs(Workload::Login) {
        let replicated = Redis::replicated(scratch, &[]).await?;
        load_redis(&replicated, count).await?;
        run(report, Access::Login, &replicated).await?;
    }

    if options.runs(Workload::Memory) {
        let was_used = report.rows.len() > rows_before;
        report.rows.push(loaded);
        if was_used {
            report.rows.push(memory.row("memory per session after use", count)?);
        }
        report.notes.push(format!(
            "Memory: the growth of the resident memory of one devts replica, including its event history, and \
             of the single Redis server. Keys have {} B and values {} B. Every devts instance holds all \
             sessions.",
            key(0).len(),
            VALUE.len()
        ));
    }
    cluster.stop().await
}

/// Returns a key that looks like a random session id.
fn key(session: u64) -> String {
    format!("session/{:016x}{:016x}", scramble(session), scramble(!session))
}

/// Puts each session separately, as a login does. `put_all` could leave a more compact layout in memory.
async fn load_kv(kv: &KvHandle, count: u64) -> Result {
    let start = Instant::now();
    eprintln!("loading {count} sessions into devts");
    for first in (0..count).step_by(BATCH as usize) {
        let batch = first..count.min(first + BATCH);
        try_join_all(batch.map(|session| kv.put(key(session), VALUE.to_vec()).ttl(TTL))).await?;
    }
    barrier(kv).await?;
    eprintln!("loaded in {:.1} s", start.elapsed().as_secs_f64());
    Ok(())
}

async fn load_redis(redis: &Redis, count: u64) -> Result {
    eprintln!("loading {count} sessions into Redis with {} replicas", redis.replicas());
    let mut connection = connect(&redis.client).await?;
    for first in (0..count).step_by(BATCH as usize) {
        let mut writes = redis::pipe();
        for session in first..count.min(first + BATCH) {
            writes.set_ex(key(session), &VALUE[..], TTL.as_secs()).ignore();
        }
        replicate(&mut writes, redis.replicas(), &mut connection).await?;
    }
    Ok(())
}

/// Waits until the other members have applied all writes of this node, which they do in order.
async fn barrier(kv: &KvHandle) -> Result {
    Ok(kv.put("barrier", "").everywhere().await?)
}

fn check(value: Option<impl AsRef<[u8]>>) -> Result {
    match value {
        Some(value) if value.as_ref() == VALUE => Ok(()),
        _ => Err("a session is missing or corrupt".into()),
    }
}

#[derive(Clone)]
struct KvCaller {
    kv: KvHandle,
    count: u64,
    access: Access,
}

impl Caller for KvCaller {
    async fn call(&mut self, number: u64) -> Result {
        let key = key(pick(number, self.count));
        match self.access {
            Access::Sliding => check(self.kv.get_and_renew(&key, TTL).await?),
            Access::Read => check(self.kv.get(&key).await?),
            Access::Touch => {
                check(self.kv.get(&key).await?)?;
                if self.kv.touch(&key, TTL).await? { Ok(()) } else { Err("cannot renew a session".into()) }
            }
            Access::Login => Ok(self.kv.put(key, VALUE.to_vec()).ttl(TTL).everywhere().await?),
        }
    }

    /// Makes as many sessions due for renewal as would become due during the round if all sessions were in
    /// constant use. Fresh sessions would otherwise make sliding expiry as cheap as a plain read.
    async fn prepare(&self, first: u64, round_time: Duration) -> Result {
        if self.access != Access::Sliding {
            return Ok(());
        }
        let due = (self.count as f64 * round_time.div_duration_f64(RENEWAL_INTERVAL)).ceil() as u64;
        for number in first..first + due {
            self.kv.touch(&key(pick(number, self.count)), TTL - 2 * RENEWAL_INTERVAL).await?;
        }
        barrier(&self.kv).await
    }

    async fn drain(&self) -> Result {
        barrier(&self.kv).await
    }
}

#[derive(Clone)]
struct RedisCaller {
    client: Client,
    connection: MultiplexedConnection,
    count: u64,
    access: Access,
}

impl Caller for RedisCaller {
    async fn call(&mut self, number: u64) -> Result {
        let key = key(pick(number, self.count));
        let value: Option<Vec<u8>> = match self.access {
            Access::Read => self.connection.get(key).await?,
            Access::Sliding | Access::Touch => self.connection.get_ex(key, Expiry::EX(TTL.as_secs())).await?,
            Access::Login => {
                let mut write = redis::pipe();
                write.set_ex(key, &VALUE[..], TTL.as_secs()).ignore();
                return replicate(&mut write, 2, &mut self.connection).await;
            }
        };
        check(value)
    }

    async fn for_task(&self) -> Result<RedisCaller> {
        let mut caller = self.clone();
        if self.access == Access::Login {
            caller.connection = connect(&self.client).await?;
        }
        Ok(caller)
    }
}

/// Measures how much a devts replica and a Redis server have grown.
struct Memory {
    /// The process id of each side, and its resident memory at the start.
    sides: [(u32, u64); 2],
}

impl Memory {
    fn start(replica: u32, server: u32) -> Result<Memory> {
        Ok(Memory { sides: [(replica, memory_of(replica)?.0), (server, memory_of(server)?.0)] })
    }

    fn row(&self, workload: &str, sessions: u64) -> Result<Row> {
        let [devts, baseline] = self.sides.map(|(process, at_start)| -> Result<f64> {
            let (resident, _) = memory_of(process)?;
            Ok(resident.saturating_sub(at_start) as f64 / sessions as f64)
        });
        let mut row = Row::new(workload, "Redis", Unit::Bytes);
        row.push(Pair { devts: devts?, baseline: baseline? });
        Ok(row)
    }
}
