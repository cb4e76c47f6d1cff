//! Tracks the dials of each seed address and why the last one failed. Log lines and join errors report these
//! reasons.

use super::Driver;
use super::dial::DialTarget;
use crate::node_core::seed_fault::SeedFault;
use crate::sync::lock;
use crate::text::one_line;
use devts_proto::LinkId;
use devts_proto::engine::{CloseReason, DialFailure, Refusal};

/// A seed address.
pub(super) struct Seed {
    pub(super) name: String,
    /// The number of dials so far.
    dials: usize,
    /// The link of the last dial.
    link: Option<LinkId>,
}

impl Seed {
    pub(super) fn new(name: String) -> Seed {
        Seed { name, dials: 0, link: None }
    }
}

impl Driver {
    /// Starts a dial of the seed address at `index`, and returns its target.
    pub(super) fn start_seed_dial(&mut self, link: LinkId, index: usize) -> DialTarget {
        let seed = &mut self.seeds[index];
        (seed.dials, seed.link) = (seed.dials + 1, Some(link));
        DialTarget::Seed { name: seed.name.clone(), before: seed.dials - 1, joined: self.joined }
    }

    /// Records why a link failed, if that link belongs to the most recent dial of a seed address.
    pub(super) fn note_seed(&self, link: LinkId, why: SeedFault) {
        if let Some(seed) = self.seeds.iter().find(|seed| seed.link == Some(link)) {
            lock(&self.core.joining.seed_faults).insert(seed.name.clone(), why);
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
        CloseReason::OtherCluster(why) => why.clone(),
        CloseReason::HandshakeTimeout => "connected, but got no answer".into(),
        CloseReason::Misbehaved(how) => format!("not a devts node: {how}"),
        _ => return None,
    };
    Some(SeedFault::Ended(one_line(&why)))
}
