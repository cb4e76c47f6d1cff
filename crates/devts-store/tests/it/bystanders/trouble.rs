//! What can go wrong with the hosts: an ailment of one instance, or the troubles of an ordinary day.

use super::draws::{between, seconds};
use devts::sim::host::Rng;
use devts_fixtures::SECOND;
use std::time::Duration;

/// For how long the workload continues after the last trouble, so that an instance returns under load.
const AFTERMATH: Duration = Duration::from_secs(40);
const NOISE: Duration = Duration::from_secs(20 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ailment {
    SlowDisk { sync_millis: u32 },
    HungDisk,
    SlowEngine { factor: u32 },
    HungEngine,
    HungHandler,
}

impl Ailment {
    pub(super) fn draw_slow_disk(rng: &mut Rng) -> Ailment {
        Ailment::SlowDisk { sync_millis: between(rng, 30..=100) * [1, 3, 10, 30][rng.below(4) as usize] }
    }

    pub(super) fn is_of_disk(self) -> bool {
        matches!(self, Ailment::SlowDisk { .. } | Ailment::HungDisk)
    }

    /// Returns for how long keys and `everywhere` may suffer. A long turn may be intended, so it gets longer.
    pub(super) fn grace_of_keys(self) -> Duration {
        if self == Ailment::HungHandler { 80 * SECOND } else { Ailment::GRACE }
    }

    /// For how long other calls may suffer.
    pub(super) const GRACE: Duration = Duration::from_secs(20);
}

/// It happens to the culprit's instance, unless the variant says otherwise.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    Ailing {
        ailment: Ailment,
        lasts: Duration,
    },
    /// The engine of a disk machine stands still, as in a compaction.
    Stalls {
        lasts: Duration,
        pause: Duration,
        rounds: u32,
    },
    /// A migration that takes `cost` on the fastest possible host, and that all instances apply.
    SlowCommand {
        cost: Duration,
    },
    /// After the restart, a disk engine stands still for `warm_up`, and any engine is slower for a while.
    Restart {
        down: Duration,
        warm_up: Duration,
        cold_factor: u32,
    },
    /// Short delays of the disks, engines and processors of all instances.
    Noise,
}

impl Trouble {
    /// Most ailments outlast their grace. The others end while the instance is still giving up its duties.
    pub(super) fn draw_ailing(ailment: Ailment, rng: &mut Rng) -> Trouble {
        let grace = ailment.grace_of_keys().as_secs() as u32;
        let lasts = if rng.percent(80) { grace + 20..=grace.max(50) + 50 } else { 2..=grace };
        Trouble::Ailing { ailment, lasts: seconds(rng, lasts) }
    }

    pub(super) fn draw_periodic_stalls(rng: &mut Rng) -> Trouble {
        let lasts = seconds(rng, 3..=20);
        Trouble::Stalls { lasts, pause: seconds(rng, 15..=120), rounds: between(rng, 3..=5) }
    }

    pub(super) fn draw_long_stall(rng: &mut Rng) -> Trouble {
        Trouble::Stalls { lasts: seconds(rng, 20..=45), pause: Duration::ZERO, rounds: 1 }
    }

    /// Hosts differ by a factor of two at most, so none is busy for 45 s longer than another.
    pub(super) fn draw_slow_command(rng: &mut Rng) -> Trouble {
        Trouble::SlowCommand { cost: seconds(rng, 5..=45) }
    }

    /// Commands take a quarter of an engine's time at most, so a cold one still keeps up.
    pub(super) fn draw_restart(rng: &mut Rng) -> Trouble {
        let down = seconds(rng, 5..=40);
        Trouble::Restart { down, warm_up: seconds(rng, 0..=20), cold_factor: between(rng, 1..=3) }
    }

    /// Returns for how long the workload runs from the start of the trouble.
    pub(super) fn span(self) -> Duration {
        match self {
            Trouble::Ailing { lasts, .. } => lasts + AFTERMATH,
            Trouble::Stalls { lasts, pause, rounds } => (lasts + pause) * rounds - pause + AFTERMATH,
            Trouble::SlowCommand { cost } => 2 * cost + AFTERMATH,
            Trouble::Restart { down, warm_up, .. } => down + warm_up + AFTERMATH,
            Trouble::Noise => NOISE,
        }
    }
}
