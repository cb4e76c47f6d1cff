//! Tracks the dials of each seed address and why the last one failed. Log lines and join errors report these
//! reasons.

use super::Links;
use super::dial::DialTarget;
use crate::node_core::Core;
use crate::node_core::seed_fault::SeedFault;
use crate::sync::lock;
use crate::text::one_line;
use devts_proto::LinkId;
use devts_proto::engine::{CloseReason, DialFailure, Refusal};

/// A seed address.
pub(super) struct Seed {
    name: String,
    /// The number of dials so far.
    dials: usize,
    /// The link of the last dial.
    link: Option<LinkId>,
}

impl Seed {
    pub(super) fn new(name: String) -> Seed {
        Seed { name, dials: 0, link: None }
    }

    /// Starts a dial of this address, and returns its target.
    pub(super) fn start_dial(&mut self, link: LinkId, has_joined: bool) -> DialTarget {
        (self.dials, self.link) = (self.dials + 1, Some(link));
        DialTarget::Seed { name: self.name.clone(), before: self.dials - 1, joined: has_joined }
    }
}

impl Links {
    pub(in crate::driver) fn seed_names(&self) -> impl Iterator<Item = &str> {
        self.seeds.iter().map(|seed| seed.name.as_str())
    }

    /// Records why a link failed, if that link belongs to the most recent dial of a seed address.
    pub(super) fn note_seed(&self, core: &Core, link: LinkId, why: SeedFault) {
        if let Some(seed) = self.seeds.iter().find(|seed| seed.link == Some(link)) {
            lock(&core.joining.seed_faults).insert(seed.name.clone(), why);
        }
    }
}

/// Maps a failed dial to a seed fault.
pub(super) fn failure(why: DialFailure) -> SeedFault {
    match why {
        DialFailure::Refused => SeedFault::Refused,
        DialFailure::Unreachable | DialFailure::Unresolved => SeedFault::NoConnection,
        DialFailure::Known => SeedFault::Itself,
    }
}

/// Maps the reason for closing a connection to a seed fault. Returns `None` if the connection may have
/// reached a member.
pub(super) fn close_fault(reason: &CloseReason) -> Option<SeedFault> {
    let why = match reason {
        CloseReason::Refused(Refusal::SelfConnect) => return Some(SeedFault::Itself),
        CloseReason::Refused(Refusal::Leaving) => "a node that is joining or leaving".into(),
        CloseReason::Refused(refusal) => refusal.to_string(),
        CloseReason::Unwelcome(refusal, text) => format!("{refusal}: {text}"),
        CloseReason::OtherCluster(why) => return Some(SeedFault::OtherCluster(one_line(why))),
        CloseReason::HandshakeTimeout => "connected, but got no answer".into(),
        CloseReason::Misbehaved(how) => format!("not a devts node: {how}"),
        _ => return None,
    };
    Some(SeedFault::Ended(one_line(&why)))
}
