//! Packs a [`Rank`] into the three numbers of a [`Version`], and unpacks it.
//!
//! | revision | `stamp` | `node` | `boot` |
//! |---|---|---|---|
//! | `Original` | the rank's | the writer's id | the writer's boot number |
//! | `Renewed` | the rank's, plus 1 | 0 | `at_millis`, which is below 2^48 |
//! | `Updated` | the rank's, plus 1 | 0 | `generation << 32 \| deadline_secs`, which is at least 2^48 |
//!
//! The packing preserves the order. No writer has the id 0, so `(stamp + 1, 0)` sorts after every original
//! write with `stamp`, and before every original write with a later one.

use crate::kv::order::{FIRST_GENERATION, Rank, Revision};
use crate::kv::version::{NO_NODE, Version};
use devts_store::__private::stamp::RawStamp;

impl From<Rank> for Version {
    fn from(Rank { stamp, revision }: Rank) -> Version {
        let derived = |boot| Version { stamp: stamp.next(), node: NO_NODE, boot };
        match revision {
            Revision::Original { node, boot } => Version { stamp, node, boot },
            Revision::Renewed { at_millis } => derived(at_millis),
            Revision::Updated { generation, deadline_secs } => {
                derived((u64::from(generation) << 32) | u64::from(deadline_secs))
            }
        }
    }
}

impl From<Version> for Rank {
    fn from(version: Version) -> Rank {
        let Version { stamp, node, boot } = version;
        if !version.is_derived() {
            return Rank { stamp, revision: Revision::Original { node, boot } };
        }
        let revision = match (boot >> 32) as u32 {
            ..FIRST_GENERATION => Revision::Renewed { at_millis: boot },
            generation => Revision::Updated { generation, deadline_secs: boot as u32 },
        };
        Rank { stamp: stamp.previous(), revision }
    }
}
