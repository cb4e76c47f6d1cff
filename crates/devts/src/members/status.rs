//! The statuses of the members: small values that change often, and are not part of the membership.
//!
//! A status travels as an announcement, which a node sends on each of its links, and again on each new link.
//! Beyond a full mesh, not all members are linked, so each node also relays the statuses of the others
//! (`driver::statuses`).
//!
//! | sender | key | value |
//! |---|---|---|
//! | the node itself | `devts.status` | `counter hex schema` |
//! | a relay | `devts.status node` | `boot counter hex schema` |

use crate::members::info::{Published, evict_for};
use crate::sync::lock;
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use std::sync::Mutex;

/// The key of a node's announcement of its own status, and the prefix of the keys of relayed ones.
pub(crate) const STATUS: &str = "devts.status";
/// The size limit of an encoded status. It is small because a new link can carry those of all members.
pub(crate) const MAX_STATUS: usize = 256;
/// A longer schema is sent as unknown.
const MAX_SCHEMA: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Statuses(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    own: Option<(NodeId, Status)>,
    /// The counter of the last announcement of `own`, or `None` while no task is announcing it.
    announced: Option<u64>,
    others: SortedMap<NodeId, PeerStatus>,
}

#[derive(Debug)]
struct Status {
    /// Orders the statuses of one process, which can arrive along different paths.
    counter: u64,
    value: Published,
}

#[derive(Debug)]
struct PeerStatus {
    boot: u64,
    status: Status,
    is_relayed: bool,
}

/// A change to the relayed announcements: a key, and its value or `None` to withdraw it.
pub(crate) type Relay = (String, Option<String>);

impl Status {
    fn encode(&self) -> String {
        let Published { info, schema } = &self.value;
        let hex: String = info.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{} {hex} {}", self.counter, if schema.len() <= MAX_SCHEMA { schema } else { "" })
    }

    fn decode(text: &str) -> Option<Status> {
        let (counter, rest) = text.split_once(' ')?;
        let (hex, schema) = rest.split_once(' ')?;
        if hex.len() > 2 * MAX_STATUS || schema.len() > MAX_SCHEMA {
            return None;
        }
        let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        let info: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
        Some(Status {
            counter: counter.parse().ok()?,
            value: Published { info: info.into(), schema: schema.into() },
        })
    }
}

impl PeerStatus {
    /// Starts, updates or stops relaying this status.
    fn relay(&mut self, node: NodeId, is_relayed: bool) -> Relay {
        self.is_relayed = is_relayed;
        let value = is_relayed.then(|| format!("{} {}", self.boot, self.status.encode()));
        (format!("{STATUS} {}", node.get()), value)
    }
}

/// A status that a peer has announced, with the process that it belongs to.
pub(crate) struct Announced {
    pub(crate) owner: Life,
    status: Status,
}

impl Announced {
    /// Returns `None` if the announcement is malformed.
    pub(crate) fn decode(sender: Life, key: &str, value: &str) -> Option<Announced> {
        let (owner, status) = match key.strip_prefix(STATUS)? {
            "" => (sender, value),
            node => {
                let node = NodeId::new(node.strip_prefix(' ')?.parse().ok()?)?;
                let (boot, status) = value.split_once(' ')?;
                (Life { node, boot: boot.parse().ok()? }, status)
            }
        };
        Some(Announced { owner, status: Status::decode(status)? })
    }
}

impl Statuses {
    /// Returns the newest known status of a process.
    pub(crate) fn get(&self, life: Life) -> Option<Published> {
        let state = lock(&self.0);
        let status = match &state.own {
            Some((node, status)) if *node == life.node => status,
            _ => &state.others.get(&life.node).filter(|peer| peer.boot == life.boot)?.status,
        };
        Some(status.value.clone())
    }

    /// Sets this node's status. Returns whether the caller must start the task that announces it.
    pub(crate) fn set_own(&self, node: NodeId, value: Published) -> bool {
        let mut state = lock(&self.0);
        let previous = state.own.as_ref().map(|(_, status)| status);
        if previous.is_some_and(|previous| previous.value == value) {
            return false;
        }
        let counter = previous.map_or(0, |previous| previous.counter) + 1;
        state.own = Some((node, Status { counter, value }));
        let must_start = state.announced.is_none();
        state.announced.get_or_insert(0);
        must_start
    }

    /// Returns the announcement of this node's status if it has changed since the last call. After `None`,
    /// the announcing task must exit.
    pub(crate) fn next_announcement(&self) -> Option<String> {
        let state = &mut *lock(&self.0);
        let announced = state.announced.take();
        let (_, status) = state.own.as_ref().filter(|(_, status)| announced != Some(status.counter))?;
        state.announced = Some(status.counter);
        Some(status.encode())
    }

    /// Records a peer's status, unless a newer one is known. `is_known` selects the nodes whose statuses must
    /// not be evicted.
    pub(crate) fn learn(
        &self,
        Announced { owner, status }: Announced,
        must_relay: bool,
        is_known: impl Fn(&NodeId) -> bool,
    ) -> Option<Relay> {
        let others = &mut lock(&self.0).others;
        let previous = others.get(&owner.node);
        if previous
            .is_some_and(|previous| (previous.boot, previous.status.counter) >= (owner.boot, status.counter))
        {
            return None;
        }
        let was_relayed = previous.is_some_and(|previous| previous.is_relayed);
        let mut peer = PeerStatus { boot: owner.boot, status, is_relayed: false };
        let relay = (must_relay || was_relayed).then(|| peer.relay(owner.node, must_relay));
        evict_for(others, &owner.node, is_known);
        others.insert(owner.node, peer);
        relay
    }

    /// Returns the changes after which exactly the statuses that `must_relay` selects are relayed.
    pub(crate) fn update_relays(&self, must_relay: impl Fn(Life) -> bool) -> Vec<Relay> {
        let update = |(node, peer): (&NodeId, &mut PeerStatus)| {
            let must_relay = must_relay(Life { node: *node, boot: peer.boot });
            (must_relay != peer.is_relayed).then(|| peer.relay(*node, must_relay))
        };
        lock(&self.0).others.iter_mut().filter_map(update).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Announced, Life, NodeId, Published, STATUS, Statuses};

    fn life(node: u64, boot: u64) -> Life {
        Life { node: NodeId::new(node).unwrap(), boot }
    }

    #[test]
    fn own_and_relayed_statuses_have_the_bytes_of_0_1_2() {
        let owner = Statuses::default();
        owner.set_own(life(17, 5).node, Published { info: vec![10].into(), schema: "u8".into() });
        assert_eq!(owner.next_announcement().unwrap(), "1 0a u8");
        let announced = Announced::decode(life(17, 5), "devts.status", "1 0a u8").unwrap();
        let relay = Statuses::default().learn(announced, true, |_| true);
        assert_eq!(relay, Some(("devts.status 17".into(), Some("5 1 0a u8".into()))));
    }

    #[test]
    fn delayed_status_does_not_replace_a_newer_one() {
        let statuses = Statuses::default();
        for value in ["5 2 0a u8", "5 1 0b u8", "4 9 0c u8"] {
            statuses.learn(Announced::decode(life(2, 1), "devts.status 1", value).unwrap(), false, |_| true);
        }
        assert_eq!(*statuses.get(life(1, 5)).unwrap().info, [10]);
        assert!(statuses.get(life(1, 6)).is_none(), "a restarted node has no status yet");
    }

    #[test]
    fn malformed_announcements_are_rejected() {
        for value in ["", "1", "x 0a u8", "1 0 u8", "1 é0 u8", &format!("1 {} u8", "00".repeat(257))] {
            assert!(Announced::decode(life(1, 1), STATUS, value).is_none(), "{value}");
        }
    }
}
