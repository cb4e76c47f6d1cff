//! A rate limit that several parties share fairly.

use devts_proto::Instant;
use devts_proto::sorted::SortedMap;
use std::time::Duration;

/// A token bucket that refills at `RATE` per second, in equal parts for the parties that have taken tokens.
///
/// A party may take as many tokens as it leaves. A single one thus has a burst of `RATE`, and cannot empty
/// the bucket for the others.
#[derive(Debug)]
pub(super) struct Budget<Party, const RATE: u32> {
    /// The tokens that each party has taken, as the time in which they are refilled. No entry is zero.
    spent: SortedMap<Party, Duration>,
    updated_at: Instant,
}

impl<Party: Ord, const RATE: u32> Default for Budget<Party, RATE> {
    fn default() -> Self {
        Budget { spent: SortedMap::new(), updated_at: Instant::ZERO }
    }
}

impl<Party: Ord, const RATE: u32> Budget<Party, RATE> {
    const CAPACITY: Duration = Duration::from_secs(2);

    /// Takes a token. Returns `false` if the party has used up its share.
    pub(super) fn take(&mut self, now: Instant, party: Party) -> bool {
        self.refill(now);
        let left = Self::CAPACITY.saturating_sub(self.spent.values().sum());
        let is_allowed = self.spent.get(&party).copied().unwrap_or_default() < left;
        if is_allowed {
            *self.spent.entry(party).or_default() += Duration::from_secs(1) / RATE;
        }
        is_allowed
    }

    fn refill(&mut self, now: Instant) {
        let part = now.since(self.updated_at) / self.spent.len().max(1) as u32;
        self.updated_at = now;
        self.spent.retain(|_, spent| {
            *spent = spent.saturating_sub(part);
            !spent.is_zero()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Budget;
    use devts_proto::Instant;
    use std::time::Duration;

    const RATE: u32 = 500;

    fn take_all(budget: &mut Budget<u8, RATE>, millis: u64, party: u8) -> u32 {
        let now = Instant::from_origin(Duration::from_millis(millis));
        (0..10 * RATE).take_while(|_| budget.take(now, party)).count() as u32
    }

    #[test]
    fn handshake_limiter_allows_a_burst_then_a_steady_rate() {
        let mut budget = Budget::default();
        let taken = [10_000, 10_000, 10_100, 100_000].map(|millis| take_all(&mut budget, millis, 1));
        assert_eq!(taken, [RATE, 0, RATE / 10, RATE]);
    }

    #[test]
    fn busy_parties_share_the_rate_equally() {
        let mut budget = Budget::default();
        let mut second = |second: u64| [1, 2].map(|party| take_all(&mut budget, 1000 * second, party));
        assert_eq!(second(0), [RATE, RATE / 2]);
        (1..10).for_each(|number| _ = second(number));
        assert_eq!(second(10), [RATE / 2; 2]);
    }
}
