//! The pairs of a way of calling and a culprit that get weaker [terms](crate::terms) than all others.
//!
//! `docs/internals/testing.md` has the same table, and a test keeps the two equal.

use super::kinds::Kind;
use super::ways::Way;
use Allowance::{Delays, Excluded, Failures, FirstFailures, FirstWait, Grace, Slower};
use Selection::{AllBut, Only};
use std::fmt::{self, Debug, Display};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Allowance {
    /// The calls are not made.
    Excluded,
    /// The first seconds of the ailment last for this many.
    Grace(u32),
    /// In the first seconds, a call may take this many.
    FirstWait(u32),
    /// In the first seconds, a call may fail if it starts in this many.
    FirstFailures(u32),
    /// This percentage of the calls may fail after the first seconds.
    Failures(u32),
    /// A call may take longer by this many seconds.
    Slower(u32),
    /// A call may take longer by this many [delays](crate::trouble::Ailment::delay) of the ailment.
    Delays(u32),
}

enum Selection<T: 'static> {
    Only(&'static [T]),
    AllBut(&'static [T]),
}

impl<T: PartialEq> Selection<T> {
    fn contains(&self, item: T) -> bool {
        match self {
            Only(items) => items.contains(&item),
            AllBut(items) => !items.contains(&item),
        }
    }
}

struct Exception {
    ways: Selection<Way>,
    kinds: Selection<Kind>,
    /// Whether it applies only if the culprit's instance leads the stores.
    needs_leader: bool,
    allows: &'static [Allowance],
    reason: &'static str,
}

const EXCEPTIONS: &[Exception] = &[
    Exception {
        ways: Only(&[Way::BulkDownload]),
        kinds: AllBut(&[Kind::PausedReaders]),
        needs_leader: false,
        allows: &[Excluded],
        reason: "It is costly, and no other run limits the bandwidth. `Download` covers channels",
    },
    Exception {
        ways: Only(&[Way::ByKey, Way::Event]),
        kinds: Only(&[Kind::HungHandler]),
        needs_leader: false,
        allows: &[Grace(80), FirstWait(10), FirstFailures(76)],
        reason: "A long turn may be intended, so the node steps aside only after 75 s",
    },
    Exception {
        ways: Only(&[Way::ByKey]),
        kinds: Only(&[Kind::HungDisk]),
        needs_leader: false,
        allows: &[FirstFailures(17)],
        reason: "The node keeps its keys until it steps aside after 15 s",
    },
    Exception {
        ways: Only(&[Way::RemoteWrite, Way::RemotePush]),
        kinds: Only(&[Kind::HungDisk, Kind::Freeze, Kind::CrashLoop]),
        needs_leader: true,
        allows: &[FirstWait(10), FirstFailures(5)],
        reason: "A write that was sent to the sick node may have happened, so it is not repeated",
    },
    Exception {
        ways: Only(&[Way::RemoteWrite, Way::RemoteRead]),
        kinds: Only(&[Kind::HungEngine, Kind::PeriodicStalls, Kind::LongStall]),
        needs_leader: true,
        allows: &[FirstWait(10), FirstFailures(9)],
        reason: "The same, until the replica reports after 6 s that it is behind",
    },
    Exception {
        ways: Only(&[Way::RemoteWrite, Way::RemoteRead]),
        kinds: Only(&[Kind::SlowEngine]),
        needs_leader: true,
        allows: &[Slower(10), FirstFailures(20)],
        reason: "A leader can serve until its oldest command has waited for 6 s, and a new one waits longer",
    },
    Exception {
        ways: AllBut(&[]),
        kinds: Only(&[Kind::SlowDisk, Kind::HungDisk]),
        needs_leader: true,
        allows: &[FirstWait(10)],
        reason: "The leader is replaced once its writes have hung or been slow for several seconds",
    },
    Exception {
        ways: Only(&[Way::RemoteWrite, Way::RemotePush]),
        kinds: Only(&[Kind::SlowDisk]),
        needs_leader: true,
        allows: &[FirstFailures(13)],
        reason: "A write that was sent to it until then also waits for its disk",
    },
    Exception {
        ways: Only(&[Way::RemoteWatch, Way::RemoteKvWatch]),
        kinds: Only(&[Kind::HungDisk]),
        needs_leader: false,
        allows: &[FirstWait(17)],
        reason: "A replica takes up to 10 s to find that it hangs, and ends its watches 5 s later",
    },
    Exception {
        ways: Only(&[Way::RateLimit]),
        kinds: Only(&[Kind::Freeze]),
        needs_leader: false,
        allows: &[FirstFailures(4)],
        reason: "A check waits 1 s for the owner of its key, which is removed from the view after 2 to 4 s",
    },
    Exception {
        ways: Only(&[Way::RateLimit]),
        kinds: Only(&[Kind::CrashLoop]),
        needs_leader: false,
        allows: &[FirstFailures(20), Failures(20)],
        reason: "Each new process gets keys, and the removal of a killed one can take as long",
    },
    Exception {
        ways: AllBut(&[]),
        kinds: Only(&[Kind::CrashLoop]),
        needs_leader: false,
        allows: &[Slower(4)],
        reason: "Calls may wait for such a process until it is removed",
    },
    Exception {
        ways: Only(&[Way::Command, Way::Read, Way::Subscribe]),
        kinds: Only(&[Kind::SlowEngine]),
        needs_leader: true,
        allows: &[Slower(3)],
        reason: "A leader that still keeps up keeps leading, and a machine in memory delays its turns",
    },
    Exception {
        ways: Only(&[Way::Job, Way::Schedule, Way::Lease]),
        kinds: Only(&[Kind::SlowDisk, Kind::HungDisk, Kind::Freeze, Kind::CrashLoop]),
        needs_leader: false,
        allows: &[FirstWait(20)],
        reason: "Claims expire after up to 10 s and leases after 12 s, as they do after a kill",
    },
    Exception {
        ways: Only(&[Way::Job, Way::Schedule, Way::Lease]),
        kinds: Only(&[Kind::SlowlyFailingCode]),
        needs_leader: false,
        allows: &[Grace(35), FirstWait(35)],
        reason: "Nothing shows that an attempt will fail until it does, which takes up to 30 s here",
    },
    Exception {
        ways: AllBut(&[]),
        kinds: Only(&[Kind::SlowLink, Kind::LossyLink, Kind::LittleCpu]),
        needs_leader: true,
        allows: &[Delays(8)],
        reason: "Such a leader keeps leading",
    },
    Exception {
        ways: Only(&[Way::Event, Way::Login, Way::RateLimit]),
        kinds: Only(&[Kind::SlowLink, Kind::LossyLink, Kind::LittleCpu]),
        needs_leader: false,
        allows: &[Delays(4)],
        reason: "Such a member keeps its keys, and `everywhere` waits for it. A warning names it",
    },
];

/// Returns what the table allows a pair. `leads` is whether the culprit's instance leads the stores.
pub(super) fn allowances(way: Way, kind: Kind, leads: bool) -> impl Iterator<Item = Allowance> {
    let applies = move |row: &&Exception| {
        row.ways.contains(way) && row.kinds.contains(kind) && (leads || !row.needs_leader)
    };
    EXCEPTIONS.iter().filter(applies).flat_map(|row| row.allows).copied()
}

pub(super) fn is_excluded(way: Way, kind: Kind) -> bool {
    allowances(way, kind, false).any(|allowance| allowance == Excluded)
}

impl<T: Debug> Display for Selection<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Only(items) | AllBut(items)) = self;
        let names = Vec::from_iter(items.iter().map(|item| format!("`{item:?}`"))).join(", ");
        match self {
            Only(_) => write!(f, "{names}"),
            AllBut([]) => write!(f, "all"),
            AllBut(_) => write!(f, "all but {names}"),
        }
    }
}

impl Display for Allowance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Excluded => write!(f, "excluded"),
            Grace(seconds) => write!(f, "the onset lasts {seconds} s"),
            FirstWait(seconds) => write!(f, "waits of {seconds} s in the onset"),
            FirstFailures(seconds) => write!(f, "failures for {seconds} s"),
            Failures(percent) => write!(f, "{percent} % fail later"),
            Slower(seconds) => write!(f, "slower by {seconds} s"),
            Delays(count) => write!(f, "slower by {count} delays"),
        }
    }
}

impl Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Exception { ways, kinds, needs_leader, allows, reason } = self;
        let place = if *needs_leader { ", on the leader" } else { "" };
        let allows = Vec::from_iter(allows.iter().map(Allowance::to_string)).join("; ");
        write!(f, "| {ways} | {kinds}{place} | {allows} | {reason} |")
    }
}

#[test]
fn manual_names_each_way_and_culprit_and_has_this_table() {
    let manual = include_str!("../../../../docs/internals/testing.md");
    let names = Way::ALL.iter().map(|way| format!("`{way:?}`"));
    for name in names.chain(Kind::ALL.iter().map(|kind| format!("`{kind:?}`"))) {
        assert!(manual.contains(&name), "the manual is missing {name}");
    }
    let rows = Vec::from_iter(EXCEPTIONS.iter().map(Exception::to_string)).join("\n");
    assert!(manual.contains(&format!("|---|\n{rows}\n\n")), "the rows of the table should be:\n{rows}");
}
