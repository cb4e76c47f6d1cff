//! Chooses the node id and the boot number of a starting node.

use crate::data::{Journal, Recovered};
use crate::node_core::join_error::JoinError;
use crate::secure::Protection;
use crate::start::options::Options;
use devts_proto::claim::GUEST;
use devts_proto::id::{covers, derived_id};
use devts_proto::{Life, NodeId};
use devts_rt::Runtime;

/// Returns the configured node id, or one that the node's certificate is bound to.
pub(super) fn node_id(options: &Options, runtime: &dyn Runtime) -> Result<Option<NodeId>, JoinError> {
    let allowed = options.security.as_ref().map(Protection::nodes).unwrap_or_default();
    match (options.id, allowed.as_slice()) {
        (id, []) => Ok(id),
        // The certificate's own node may be running. Its process uses the lower half of the slots.
        (None, [bound, ..]) if options.kind == GUEST => {
            Ok(Some(derived_id(*bound, random(runtime)? as u16 | 0x8000)))
        }
        (None, [bound]) => Ok(Some(*bound)),
        (Some(id), allowed) if allowed.iter().any(|bound| covers(*bound, id)) => Ok(Some(id)),
        _ => {
            let must = format!("a node id of the certificate, which is for {allowed:?}");
            Err(JoinError::config("node_id", must))
        }
    }
}

/// Chooses the id of a later node whose certificate is bound to the single id `bound`.
///
/// Data directories store the id, so it depends on the kind and not on the order of the later nodes, which
/// can change between versions of a program. This function must never change.
pub(super) fn id_for_kind(bound: NodeId, kind: &str, is_taken: impl Fn(NodeId) -> bool) -> NodeId {
    let preferred = crc32c::crc32c(kind.as_bytes()) as u16;
    // The slots with the highest bit set are for guests.
    let slots = (0..=u16::MAX).map(|offset| preferred.wrapping_add(offset) & 0x7FFF);
    let mut ids = slots.map(|slot| derived_id(bound, slot));
    ids.find(|id| !is_taken(*id)).expect("a cluster has fewer members than there are slots")
}

/// Generates the boot number: the start time in milliseconds, followed by three random digits.
///
/// A later process gets a higher number. The random digits distinguish two processes that start with the same
/// id in the same millisecond.
fn boot(runtime: &dyn Runtime) -> Result<u64, JoinError> {
    let started = u64::try_from(runtime.wall().as_millis()).unwrap_or(0);
    Ok((started * 1000 + random(runtime)? % 1000).max(1))
}

/// Creates the incarnation of this process. Its boot number exceeds all those in the journal, even if the
/// clock was set back.
pub(super) fn new_life(
    runtime: &dyn Runtime,
    id: Option<NodeId>,
    data: Option<&(Journal, Recovered)>,
) -> Result<Life, JoinError> {
    let id = id.or(data.map(|(journal, _)| journal.identity().node));
    let node = id.map_or_else(|| random_id(runtime), Ok)?;
    let last = data.map_or(0, |(_, stored)| stored.last_boot(node) + 1);
    Ok(Life { node, boot: boot(runtime)?.max(last) })
}

fn random_id(runtime: &dyn Runtime) -> Result<NodeId, JoinError> {
    Ok(NodeId::new(random(runtime)?.max(1)).expect("the value is nonzero"))
}

pub(super) fn random(runtime: &dyn Runtime) -> Result<u64, JoinError> {
    let mut bytes = [0; 8];
    runtime.fill_random(&mut bytes).map_err(JoinError::Random)?;
    Ok(u64::from_le_bytes(bytes))
}
