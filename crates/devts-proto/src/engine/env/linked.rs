//! A fixture for testing one component of the engine in isolation. The local node is node 1, and its peers
//! are numbered from 2.

use super::neighbours::{Neighbours, track};
use super::{Env, Phase, Stage};
use crate::checksum::crc32c;
use crate::claim::Claim;
use crate::config::Config;
use crate::id::{Life, LinkId, NodeId};
use crate::time::Instant;
use crate::wire::{Decoder, Frame};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

pub(crate) fn life(number: u64) -> Life {
    Life { node: NodeId::new(number).expect("not zero"), boot: 1 }
}

pub(crate) fn claim(number: u64) -> Claim {
    let address = core::net::SocketAddr::from(([127, 0, 0, 1], number as u16));
    let kind = String::new();
    let info = Bytes::new();
    Claim { life: life(number), incarnation: 0, revision: 0, left: false, ready: true, address, kind, info }
}

/// Returns the id of the link to the peer with this number.
pub(crate) fn link(number: u64) -> LinkId {
    LinkId(number - 1)
}

impl Env {
    /// Creates a member with active links to `others` peers.
    pub(crate) fn linked_to(others: u64, config: Config) -> Env {
        let now = Instant::from_origin(Duration::from_secs(1000));
        let mut env = Env::new(now, config, claim(1), 0);
        env.stage = Stage::Member;
        for other in (2..).take(others as usize).map(claim) {
            env.members.merge(&other, now);
            track(&mut env, &other, now);
            let link = env.open_link(None, Phase::Active(other.life));
            link.flow.synced = true;
            link.flow.granted = 1 << 30;
            env.peers.get_mut(&other.life.node).expect("the peer was added above").link = Some(link.id);
            env.simulate_frame_from(other.life);
        }
        env.neighbours = Neighbours::of(&env.members, env.config.full_mesh);
        env
    }

    /// Simulates the arrival of a frame from `peer`.
    pub(crate) fn simulate_frame_from(&mut self, peer: Life) {
        let now = self.now;
        let peer = self.peers.get_mut(&peer.node).expect("a peer");
        peer.any_link.linked(now);
        peer.direct_link.linked(now);
    }

    /// Advances the time, and then simulates a frame from each peer in `heard`.
    pub(crate) fn advance(&mut self, time: Duration, heard: &[u64]) {
        self.now = self.now + time;
        heard.iter().for_each(|number| self.simulate_frame_from(life(*number)));
    }

    /// Drains and decodes the control frames queued for the peer with this number.
    pub(crate) fn take_sent(&mut self, number: u64) -> Vec<Frame> {
        super::gossip::flush(self);
        let mut decoder = Decoder::new(crc32c);
        decoder.greeted();
        let link = self.links.get_mut(&link(number)).expect("an open link");
        decoder.push(core::mem::take(&mut link.control).into());
        core::iter::from_fn(|| decoder.next().expect("frames")).collect()
    }
}
