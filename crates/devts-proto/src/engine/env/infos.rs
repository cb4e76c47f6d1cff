//! Distributes the schemas of member infos, the application-defined values in membership records (*claims*).
//!
//! On every hop, the schema is sent ahead of each claim that uses it, so that no node decodes an info as the
//! wrong type.

use super::Env;
use crate::checksum::Checksum;
use crate::claim::Claim;
use crate::engine::Output;
use crate::id::NodeId;
use crate::member::Members;
use crate::sorted::SortedMap;
use crate::wire::{Frame, Hint};
use alloc::string::String;
use alloc::vec::Vec;

/// Info schemas, keyed by node and info checksum. The checksum is needed because a partitioned member may
/// still gossip an old info, whose schema must not replace the current one.
#[derive(Debug, Default)]
pub(crate) struct InfoSchemas(SortedMap<(NodeId, u32), String>);

impl InfoSchemas {
    /// Encodes a frame, preceded by the schemas of any infos in it.
    pub(crate) fn encode(&self, checksum: Checksum, frame: &Frame, out: &mut Vec<u8>) {
        if let Frame::Members(claims) | Frame::Remembered(claims) = frame {
            for claim in claims {
                if let Some((of, info, shape)) = self.schema_of(checksum, claim) {
                    Hint::Info { of, info, shape }.encode(checksum, out);
                }
            }
        }
        frame.encode(checksum, out);
    }

    /// Returns a claim's node id, info checksum and info schema, if the schema is known.
    fn schema_of(&self, checksum: Checksum, claim: &Claim) -> Option<(NodeId, u32, String)> {
        let of = claim.life.node;
        let info = checksum(0, &claim.info);
        Some((of, info, self.0.get(&(of, info))?.clone()))
    }
}

/// Stores the schema of a node's info, which normally arrives before the node's membership claim. The table
/// is bounded, since a peer can send schemas for arbitrary node ids.
pub(crate) fn learn(env: &mut Env, of: NodeId, info: u32, shape: String) {
    let known = &mut env.infos.0;
    let most = 2 * env.config.max_members;
    let key = (of, info);
    if known.get(&key) == Some(&shape) {
        return;
    }
    let current = |(node, info): (NodeId, u32)| {
        claim_of(&env.members, node).filter(|claim| (env.config.checksum)(0, &claim.info) == info)
    };
    // When full, evict the schemas that match no current claim.
    if known.len() >= most && !known.contains_key(&key) {
        known.retain(|key, _| current(*key).is_some());
    }
    if known.len() < most || known.contains_key(&key) {
        known.insert(key, shape);
        if let Some(claim) = current(key).cloned() {
            report(env, &claim);
        }
    }
}

/// Outputs the schema of a claim's info, if it is known.
pub(crate) fn report(env: &mut Env, claim: &Claim) {
    if let Some((of, info, shape)) = env.infos.schema_of(env.config.checksum, claim) {
        env.out.push_back(Output::Info { of, info, shape });
    }
}

fn claim_of(members: &Members, node: NodeId) -> Option<&Claim> {
    let me = members.me();
    if me.life.node == node { Some(me) } else { members.get(node).map(|known| &known.claim) }
}
