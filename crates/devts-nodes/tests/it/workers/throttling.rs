//! Jobs that wait for a rate limit take few runs, use the whole rate, and delay no other jobs.

use super::hosts::{Hosts, with_instances};
use devts::Result;
use devts::sim::Shared;
use devts_fixtures::{HOUR, MINUTE, SECOND};
use devts_nodes::queue::Retry;
use std::time::Duration;

/// Jobs from this number on do not use the provider, and are postponed three times by [`POLL`].
const POLLER: u64 = 1_000_000;
/// Jobs from this number on are always postponed by an hour.
const PARKED: u64 = 2_000_000;
const POLL: Duration = Duration::from_secs(5);

/// A token bucket that gains `refill` tokens in each `period`.
#[derive(Clone, Default)]
struct Provider {
    period: Duration,
    refill: u32,
    burst: u32,
    /// The wait that it responds with, instead of the exact one.
    fixed_wait: Option<Duration>,
    used: u32,
    next_refill: Duration,
    calls: u64,
    sent: u64,
}

impl Provider {
    fn new(period: Duration, refill: u32, burst: u32) -> Provider {
        Provider { period, refill, burst, ..Provider::default() }
    }

    fn send(&mut self, now: Duration) -> std::result::Result<(), Retry> {
        self.calls += 1;
        while self.used > 0 && now >= self.next_refill {
            self.used = self.used.saturating_sub(self.refill);
            self.next_refill += self.period;
        }
        if self.used == self.burst {
            return Err(Retry::after(self.fixed_wait.unwrap_or(self.next_refill - now)));
        }
        if self.used == 0 {
            self.next_refill = now + self.period;
        }
        self.used += 1;
        self.sent += 1;
        Ok(())
    }
}

/// Starts workers on every instance. Returns the times at which pollers run.
fn start_workers(hosts: &Hosts, provider: &Shared<Provider>) -> Shared<Vec<Duration>> {
    let polls = Shared::<Vec<Duration>>::default();
    for instance in 0..hosts.queues.len() {
        let world = hosts.world.clone();
        let provider = provider.clone();
        let polls = polls.clone();
        hosts.jobs(instance).concurrency_per_key(100).workers(12, async move |job| match job {
            PARKED.. => Err(Retry::after(HOUR)),
            POLLER.. => {
                polls.with(|polls| polls.push(world.now()));
                if polls.get().len() < 4 { Err(Retry::after(POLL)) } else { Ok(()) }
            }
            _ => provider.with(|provider| provider.send(world.now())),
        });
    }
    polls
}

async fn assert_drains_cheaply(hosts: &Hosts, provider: Provider, mails: u64, tenants: u64) -> Result {
    let ideal = provider.period * mails as u32 / provider.refill;
    let provider = Shared::new(provider);
    start_workers(hosts, &provider);
    hosts.jobs(0).push_all(0..mails).concurrency_key(|mail| (mail % tenants).to_string()).await?;
    let started = hosts.world.now();
    while provider.get().sent < mails {
        hosts.sleep(SECOND).await;
        let Provider { calls, sent, .. } = provider.get();
        assert!(calls <= 10 * mails, "{calls} runs have sent {sent} of {mails} mails");
    }
    let elapsed = hosts.world.now() - started;
    // The first and the last jobs are not part of a backlog, so they wait for whole seconds.
    assert!(
        elapsed <= ideal * 11 / 10 + 3 * SECOND,
        "the mails took {elapsed:?}, and the rate limit allows {ideal:?}"
    );
    Ok(())
}

#[test]
#[ignore = "slow"]
fn throttled_jobs_take_at_most_ten_runs_each() {
    let provider = Provider::new(SECOND / 5, 1, 5);
    with_instances(1, async |hosts| assert_drains_cheaply(hosts, provider, 500, 1).await);
}

#[test]
#[ignore = "slow"]
fn throttled_jobs_use_the_rate_of_a_limiter_without_burst() {
    for (instances, period, mails) in [(1, 3 * SECOND, 60), (1, SECOND / 5, 300)] {
        let provider = Provider::new(period, 1, 1);
        with_instances(instances, async |hosts| assert_drains_cheaply(hosts, provider, mails, 1).await);
    }
}

#[test]
#[ignore = "slow"]
fn throttled_jobs_take_few_runs_with_a_fixed_window_or_a_fixed_wait() {
    let fixed_wait = Provider { fixed_wait: Some(SECOND), ..Provider::new(SECOND / 5, 1, 5) };
    for provider in [Provider::new(5 * SECOND, 5, 5), fixed_wait] {
        with_instances(1, async |hosts| assert_drains_cheaply(hosts, provider, 200, 1).await);
    }
}

#[test]
#[ignore = "slow"]
fn throttled_jobs_take_few_runs_if_many_tenants_share_the_limit() {
    for (instances, tenants) in [(3, 10), (1, 200)] {
        let provider = Provider::new(SECOND / 5, 1, 5);
        with_instances(instances, async |hosts| assert_drains_cheaply(hosts, provider, 200, tenants).await);
    }
}

#[test]
#[ignore = "slow"]
fn jobs_that_are_postponed_for_long_do_not_slow_down_throttled_ones() {
    with_instances(1, async |hosts| {
        hosts.jobs(0).push_all(PARKED..PARKED + 1000).concurrency_key(|_| "0".into()).await?;
        assert_drains_cheaply(hosts, Provider::new(SECOND / 5, 1, 5), 300, 1).await
    });
}

#[test]
fn job_of_another_tenant_runs_on_time_beside_throttled_jobs() {
    with_instances(1, async |hosts| {
        let polls = start_workers(hosts, &Shared::new(Provider::new(SECOND, 1, 1)));
        hosts.jobs(0).push_all(0..200).await?;
        hosts.sleep(10 * SECOND).await;
        let pushed = hosts.world.now();
        hosts.jobs(0).push(POLLER).concurrency_key("other").await?;
        hosts.sleep(4 * POLL).await;
        let seconds: Vec<u64> = polls.get().iter().map(|time| (*time - pushed).as_secs()).collect();
        assert_eq!(seconds, [0, 5, 10, 15]);
        Ok(())
    });
}

#[test]
fn jobs_that_wait_out_an_outage_run_on_time() {
    with_instances(1, async |hosts| {
        let world = hosts.world.clone();
        let recovery = world.now() + MINUTE;
        let handler = async move |_| if world.now() < recovery { Err(Retry::after(POLL)) } else { Ok(()) };
        hosts.jobs(0).workers(12, handler);
        hosts.jobs(0).push_all(0..100).await?;
        hosts.sleep(MINUTE + POLL + SECOND).await;
        assert_eq!(hosts.jobs(0).stats().await?.completed, 100);
        Ok(())
    });
}
