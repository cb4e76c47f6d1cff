//! Measures the rate limiter of devts against the same token bucket in a Redis script.

use super::cluster::Cluster;
use super::options::Options;
use super::report::Report;
use super::rounds::{Caller, compare, pick};
use super::server::{Redis, Scratch, connect};
use crate::Result;
use devts_nodes::rate_limit::RateLimiter;
use devts_nodes::{Hub, HubHandle};
use redis::Script;
use redis::aio::MultiplexedConnection;
use std::sync::Arc;
use std::time::Duration;

const CLIENTS: u64 = 10_000;
/// The limit is never reached, so every check updates its bucket.
const LIMIT: u32 = 10_000;
const PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Takes a permit and returns how many are left, or -1 if there was none. As in devts, a bucket is the time
/// at which it will be full again. The arguments are the limit and the milliseconds per permit.
const TOKEN_BUCKET: &str = "
local limit, interval = tonumber(ARGV[1]), tonumber(ARGV[2])
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local full_at = math.max(tonumber(redis.call('GET', KEYS[1])) or now, now) + interval
local remaining = math.floor((now + limit * interval - full_at) / interval)
if remaining < 0 then return -1 end
redis.call('SET', KEYS[1], full_at, 'PX', full_at - now)
return remaining";

pub(super) async fn measure(options: &Options, scratch: &Scratch, report: &mut Report) -> Result {
    let cluster = Cluster::start(Hub::default()).await?;
    let redis = Redis::single(scratch)?;
    let limiter = HubHandle::from(cluster.node.clone()).rate_limiter("requests", LIMIT, PERIOD);
    let script = Arc::new(Script::new(TOKEN_BUCKET));
    let baseline = RedisLimiter { connection: connect(&redis.client).await?, script };
    compare(options, report, "rate limit check", limiter, ("Redis Lua script", baseline)).await?;
    report.notes.push(format!(
        "Rate limit, with {CLIENTS} keys: both sides keep a token bucket per key in one process's memory, \
         without a replica. devts spreads the keys over its three processes, so a third of the checks are \
         local. A fixed window with `INCR` would cost Redis less than this script."
    ));
    cluster.stop().await
}

fn key(number: u64) -> String {
    format!("client/{}", pick(number, CLIENTS))
}

fn check(is_allowed: bool) -> Result {
    if is_allowed { Ok(()) } else { Err("a check was denied although its limit was not reached".into()) }
}

impl Caller for RateLimiter {
    async fn call(&mut self, number: u64) -> Result {
        check(self.check(key(number)).await?.is_allowed())
    }
}

#[derive(Clone)]
struct RedisLimiter {
    connection: MultiplexedConnection,
    script: Arc<Script>,
}

impl Caller for RedisLimiter {
    async fn call(&mut self, number: u64) -> Result {
        let mut invocation = self.script.key(key(number));
        invocation.arg(LIMIT).arg((PERIOD / LIMIT).as_millis() as u64);
        let remaining: i64 = invocation.invoke_async(&mut self.connection).await?;
        check(remaining >= 0)
    }
}
