//! Measures the memory of sessions that are kept directly in a `Kv` or in Redis.

use super::Options;
use super::report::{Pair, Report, Row, Unit};
use super::rounds::{TIMEOUT, scramble};
use super::server::{Redis, connect};
use super::service::TTL;
use crate::Result;
use crate::child::end_with_parent;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::meter::memory_of;
use crate::place::{MEMBERS, Place, start_peers};
use devts_nodes::{Kv, KvConfig, KvHandle, Limits};
use devts_rt::Runtime;
use devts_tokio::Tokio;
use futures_util::future::try_join_all;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The subcommand that starts one of the other members.
pub(super) const MEMBER: Subcommand = Subcommand::member("web-member", run_member);

static VALUE: [u8; 200] = [7; 200];
/// The number of writes in flight while sessions are being loaded.
const BATCH: u64 = 1000;

fn run_member(_: &Flags) -> Result {
    end_with_parent()?;
    Host::TokioMulti
        .run(async |runtime| Ok(join(Place::from_env()?, runtime).await?.node().stopped().await?))
}

/// Starts a map with the capacity for any number of sessions.
async fn join(place: Place, runtime: Arc<dyn Runtime>) -> Result<KvHandle> {
    let limits = Limits { entries: usize::MAX, bytes: usize::MAX };
    Ok(place.join(Kv::new(KvConfig { limits, ..KvConfig::default() }), &runtime).await?.into())
}

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result {
    let fleet = start_peers(&options.scratch().join("memory"), &[MEMBER.name])?;
    let kv = join(Place::of(&fleet, 0)?, Arc::new(Tokio::current()?)).await?;
    let is_complete = || kv.node().view().iter().filter(|member| member.ready).count() == MEMBERS;
    let start = Instant::now();
    while !is_complete() {
        if start.elapsed() > TIMEOUT {
            return Err(format!("the other members have not joined within {TIMEOUT:?}").into());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let redis = Redis::single(options.scratch())?;
    let memory = Memory::start(fleet[1].id(), redis.id())?;
    load_redis(&redis, options.sessions).await?;
    load_kv(&kv, options.sessions).await?;
    if !is_complete() {
        return Err("the results are invalid, because a member has failed during the benchmark".into());
    }
    report.rows.push(memory.row("memory per session", options.sessions)?);
    report.notes.push(format!(
        "Memory: the growth of the resident memory of one devts replica, including its event history, and of \
         the single Redis server. Keys have {} B and values {} B. Every devts instance holds all sessions.",
        key(0).len(),
        VALUE.len()
    ));
    Ok(kv.node().stop().await?)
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
    // The other members apply the writes of this node in order.
    kv.put("barrier", "").everywhere().await?;
    eprintln!("loaded in {:.1} s", start.elapsed().as_secs_f64());
    Ok(())
}

async fn load_redis(redis: &Redis, count: u64) -> Result {
    eprintln!("loading {count} sessions into Redis");
    let mut connection = connect(&redis.client).await?;
    for first in (0..count).step_by(BATCH as usize) {
        let mut writes = redis::pipe();
        for session in first..count.min(first + BATCH) {
            writes.set_ex(key(session), &VALUE[..], TTL.as_secs()).ignore();
        }
        writes.exec_async(&mut connection).await?;
    }
    Ok(())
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
