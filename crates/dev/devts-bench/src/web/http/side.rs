//! The three instances on devts or on Redis, and the load that wrk puts on them.

use super::routes::{Route, Visitors};
use super::wrk::{Cookies, Load, Measured, Wrk};
use crate::Result;
use crate::web::instances::{INSTANCES, Instances};
use std::time::Duration;

/// The connections to each instance when the throughput is measured.
pub(super) const CONNECTIONS: usize = 21;
/// How long ago a returning visitor has sent the previous request. It exceeds the interval of renewals.
const PAUSE: Duration = Duration::from_secs(300);
/// The time for the background work that new sessions cause, such as checkpoints.
const SETTLING: Duration = Duration::from_secs(1);

/// The instances of one side, and for each instance the cookies that its requests carry.
pub(super) struct Side {
    instances: Instances,
    active: Vec<Vec<String>>,
    /// The sessions of returning visitors that no request has used yet.
    returning: Vec<Vec<String>>,
    /// The most requests per second that one instance has served on any route.
    top_rate: f64,
}

/// The result of loading all instances together.
pub(super) struct Loaded {
    /// Requests per second.
    pub(super) rate: f64,
    /// The 99th percentile of the latency on the slowest instance, in microseconds.
    pub(super) p99: f64,
}

impl Side {
    pub(super) fn fill(instances: Instances, sessions: u64) -> Result<Side> {
        let active = create_sessions(&instances, sessions, Duration::ZERO)?;
        Ok(Side { instances, active, returning: vec![Vec::new(); INSTANCES], top_rate: 0.0 })
    }

    pub(super) fn loaded(&mut self, wrk: &Wrk, route: Route, seconds: u32) -> Result<Loaded> {
        let results = self.run(wrk, route, INSTANCES, CONNECTIONS, seconds)?;
        let rate = results.iter().map(|result| result.rate).sum();
        Ok(Loaded { rate, p99: results.iter().map(|result| result.p99).fold(0.0, f64::max) })
    }

    /// Returns the median latency on a single connection, in microseconds.
    pub(super) fn latency(&mut self, wrk: &Wrk, route: Route) -> Result<f64> {
        Ok(self.run(wrk, route, 1, 1, 1)?[0].median)
    }

    /// Loads the first `count` instances at the same time.
    fn run(
        &mut self,
        wrk: &Wrk,
        route: Route,
        count: usize,
        connections: usize,
        seconds: u32,
    ) -> Result<Vec<Measured>> {
        if route.visitors == Visitors::Returning {
            self.top_up(count, seconds)?;
        }
        let load = |index: usize| Load {
            port: self.instances.ports[index],
            path: route.path,
            cookies: match route.visitors {
                Visitors::New => Cookies::None,
                Visitors::Active => Cookies::Repeated(&self.active[index]),
                Visitors::Returning => Cookies::Once(&self.returning[index]),
            },
            connections,
            seconds,
        };
        let results = wrk.run((0..count).map(load))?;
        for (result, returning) in results.iter().zip(&mut self.returning) {
            self.top_rate = self.top_rate.max(result.rate);
            if route.visitors == Visitors::Returning {
                returning.drain(..result.sent);
            }
        }
        Ok(results)
    }

    /// Creates enough returning visitors for a run at the top rate. A route that uses up its sessions is
    /// slower than one that does not touch them.
    fn top_up(&mut self, count: usize, seconds: u32) -> Result {
        let needed = (self.top_rate * f64::from(seconds)) as usize;
        let fewest = self.returning[..count].iter().map(Vec::len).min().unwrap_or_default();
        let missing = needed.saturating_sub(fewest) * INSTANCES;
        let created = create_sessions(&self.instances, missing as u64, PAUSE)?;
        self.returning.iter_mut().zip(created).for_each(|(unused, created)| unused.extend(created));
        std::thread::sleep(SETTLING);
        Ok(())
    }
}

/// Returns the cookies for each instance. Without sticky sessions, an instance mostly serves sessions that it
/// has not created.
fn create_sessions(instances: &Instances, count: u64, idle: Duration) -> Result<Vec<Vec<String>>> {
    let mut shares = instances.fill(count, idle)?;
    shares.rotate_left(1);
    Ok(shares)
}
