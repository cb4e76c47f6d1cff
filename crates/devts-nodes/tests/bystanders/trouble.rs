//! What can go wrong with the hosts: an ailment of one instance, or the troubles of an ordinary day.

use super::draws::{between, seconds};
use devts::sim::host::Rng;
use std::time::Duration;

/// For how long the workload continues after the last trouble, so that an instance returns under load.
const AFTERMATH: Duration = Duration::from_secs(40);
/// For how long the onset of an ailment lasts, unless the table of exceptions says otherwise.
pub(super) const GRACE: Duration = Duration::from_secs(20);
/// The time after which the simulator first retransmits a lost packet.
const RETRANSMISSION: Duration = Duration::from_millis(200);
const NOISE: Duration = Duration::from_secs(20 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ailment {
    SlowDisk {
        sync_millis: u32,
    },
    HungDisk,
    SlowEngine {
        factor: u32,
    },
    HungEngine,
    HungHandler,
    /// Each job, scheduled run and step of a lease's work fails after this time, as with broken DNS.
    FailingCode {
        after: Duration,
    },
    SlowLink {
        latency: Duration,
    },
    LossyLink {
        percent: u8,
    },
    /// Each task waits for up to this time before it runs.
    LittleCpu {
        delay: Duration,
    },
    Freeze,
    /// The process is killed again and again, also while it starts.
    CrashLoop,
}

impl Ailment {
    pub(super) fn draw_slow_disk(rng: &mut Rng) -> Ailment {
        Ailment::SlowDisk { sync_millis: between(rng, 30..=100) * [1, 3, 10, 30][rng.below(4) as usize] }
    }

    pub(super) fn is_of_disk(self) -> bool {
        matches!(self, Ailment::SlowDisk { .. } | Ailment::HungDisk)
    }

    /// Returns whether the peers may declare the instance failed while it keeps running.
    pub(super) fn may_cut_off(self) -> bool {
        matches!(self, Ailment::Freeze | Ailment::LossyLink { .. })
    }

    /// Returns by how much the ailment delays one step, such as a message, of a call that needs its instance.
    pub(super) fn delay(self) -> Duration {
        match self {
            Ailment::SlowDisk { sync_millis } => Duration::from_millis(sync_millis.into()),
            Ailment::FailingCode { after: delay }
            | Ailment::SlowLink { latency: delay }
            | Ailment::LittleCpu { delay } => delay,
            Ailment::LossyLink { .. } => RETRANSMISSION,
            _ => Duration::ZERO,
        }
    }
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
        let grace = if ailment == Ailment::HungHandler { 80 } else { GRACE.as_secs() as u32 };
        let lasts = if rng.percent(80) { grace + 20..=grace.max(50) + 50 } else { 2..=grace };
        Trouble::Ailing { ailment, lasts: seconds(rng, lasts) }
    }

    /// Short freezes are drawn more often, because they end while the peers react to them.
    pub(super) fn draw_freeze(rng: &mut Rng) -> Trouble {
        let longest = if rng.percent(50) { 5 } else { 30 };
        Trouble::Ailing { ailment: Ailment::Freeze, lasts: seconds(rng, 2..=longest) }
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
