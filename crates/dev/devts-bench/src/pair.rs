//! Runs one measurement between an emitter and its receivers, independently of the transport: one-way events,
//! then sequential requests, then concurrent requests.

use crate::Result;
use crate::meter;
use crate::payload::Payload;
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::time::{Duration, Instant};

/// The number of requests in flight in the concurrent measurement.
pub(crate) const IN_FLIGHT: u64 = 64;
/// The maximum request size for the concurrent measurement. All requests in flight must fit into the socket
/// buffers, because the baseline writes them before it reads any response.
pub(crate) const MAX_IN_FLIGHT: usize = 256;

/// The emitter's side of a transport.
pub(crate) trait Client<E: Payload>: Send {
    /// Emits `count` events, and waits until all receivers have handled them. Returns the CPU time that the
    /// receivers used.
    fn one_way(&mut self, count: u64) -> impl Future<Output = Result<Duration>> + Send;
    /// Announces how many requests will follow. Fan-out measurements make no requests.
    fn begin_echo(&mut self, count: u64) -> impl Future<Output = Result> + Send;
    /// Makes one request.
    fn echo(&mut self, event: E) -> impl Future<Output = Result<E>> + Send;
    /// Makes `count` requests, keeping [`IN_FLIGHT`] of them in flight, and checks the responses.
    fn echo_many(&mut self, event: E, count: u64) -> impl Future<Output = Result> + Send;
}

/// The workload of one measurement.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Load {
    /// The number of receivers, each of which receives every event.
    pub(crate) receivers: usize,
    pub(crate) size: usize,
    pub(crate) events: u64,
    pub(crate) echoes: u64,
    /// Whether each process is pinned to a core.
    pub(crate) pinned: bool,
}

/// Exits the process if a received event differs from the emitted one.
#[inline]
pub(crate) fn check<E: Payload>(event: &E, number: u64, size: usize) {
    if !event.is(number, size) {
        eprintln!("devts-bench: event {number} of {size} bytes is not what was emitted");
        std::process::exit(3);
    }
}

/// The result of one measurement.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// Events per second, from the first emit until the last receiver has handled the last event.
    pub(crate) events: f64,
    /// The CPU time of all processes, in nanoseconds per event.
    pub(crate) cpu: f64,
    /// The median and the 99th percentile of the request latency, in microseconds.
    pub(crate) echo: [f64; 2],
    /// Requests per second with [`IN_FLIGHT`] in flight, or 0 if the requests are too large for that
    /// measurement.
    pub(crate) echoes: f64,
}

/// Runs a warm-up followed by the measurement.
pub(crate) async fn measure<E: Payload>(mut client: impl Client<E>, load: Load) -> Result<Sample> {
    let Load { size, events, echoes, .. } = load;
    client.one_way(events.div_ceil(8)).await?;
    let cpu_at_start = meter::cpu();
    let start = Instant::now();
    let receivers = client.one_way(events).await?;
    let one_way = start.elapsed();
    let emitter = meter::cpu() - cpu_at_start;
    client.begin_echo(echoes.div_ceil(8) + echoes).await?;
    echo(&mut client, 0, echoes.div_ceil(8), size).await?;
    let latencies = echo(&mut client, echoes.div_ceil(8), echoes, size).await?;
    let many = if size > MAX_IN_FLIGHT { 0 } else { 10 * echoes };
    client.begin_echo(many).await?;
    let start = Instant::now();
    client.echo_many(E::sized(size), many).await?;
    let took = start.elapsed();
    Ok(Sample {
        events: events as f64 / one_way.as_secs_f64(),
        cpu: (emitter + receivers).as_nanos() as f64 / events as f64,
        echo: [percentile(&latencies, 50), percentile(&latencies, 99)],
        echoes: many as f64 / took.as_secs_f64(),
    })
}

/// Makes `count` sequential requests and returns their latencies in ascending order.
async fn echo<E: Payload>(
    client: &mut impl Client<E>,
    first: u64,
    count: u64,
    size: usize,
) -> Result<Vec<Duration>> {
    let event = E::sized(size);
    let mut latencies = Vec::with_capacity(usize::try_from(count)?);
    for number in first..first + count {
        let start = Instant::now();
        let answer = client.echo(event.numbered(number)).await?;
        latencies.push(start.elapsed());
        check(&answer, number, size);
    }
    latencies.sort_unstable();
    Ok(latencies)
}

/// Returns a percentile of the latencies, in microseconds.
fn percentile(sorted: &[Duration], percent: usize) -> f64 {
    sorted
        .get(sorted.len().saturating_sub(1) * percent / 100)
        .map_or(0.0, |latency| latency.as_secs_f64() * 1e6)
}

#[cfg(test)]
mod tests {
    use super::percentile;
    use std::time::Duration;

    #[test]
    fn percentiles_are_computed_from_sorted_latencies() {
        let sorted: Vec<_> = (1..=101).map(Duration::from_micros).collect();
        assert_eq!((percentile(&sorted, 50).round(), percentile(&sorted, 99).round()), (51.0, 100.0));
        assert_eq!(percentile(&[], 50), 0.0);
    }
}
