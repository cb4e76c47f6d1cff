//! Detects and handles a state machine that has diverged from those of other nodes.
//!
//! A node stops only on evidence about the states that are being served: its own, and that of a majority. The
//! digest of a large state comes from a replay instead. If `apply` is not deterministic, a replay says
//! nothing about the served state, so a difference there is reported and stops no node.

use crate::machine::digest::{Digest, Sample};
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::server::phase::Fault;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;

const LOG_TARGET: &str = "devts_nodes::store::server::machine::divergence";

impl Member {
    /// Compares the samples that the nodes took after the same command. `samples` includes that of this node.
    pub(super) fn compare_states(
        &self,
        index: u64,
        local: Sample,
        samples: &[(DiskId, Sample)],
        common: &mut Common,
        cx: &Cx,
    ) -> Result<(), Fault> {
        let is_same = |digest: Digest| digest.content == local.digest.content;
        if samples.iter().any(|(_, other)| is_same(other.digest) && other.digest.order != local.digest.order)
        {
            let text = format!(
                "the nodes have the state of `{}` in different orders. If it contains a `HashSet`, use a \
                 `BTreeSet`. Otherwise `apply` depends on the order of a `HashMap`, and replies can differ",
                common.machine_type.name
            );
            warn_throttled(cx, LOG_TARGET, "order", text);
        }
        if samples.iter().all(|(_, other)| is_same(other.digest)) {
            return Ok(());
        }
        common.machine.mark_diverged();
        let serves = |disk: DiskId, digest: Digest| {
            let sample = samples.iter().find(|(owner, _)| *owner == disk);
            sample.is_some_and(|(_, sample)| sample.is_served && sample.digest.content == digest.content)
        };
        let mut digests = samples.iter().map(|(_, sample)| sample.digest);
        let majority = digests.find(|digest| self.replica.is_quorum(|disk| serves(disk, *digest)));
        let problem = format!(
            "the nodes have different states of `{}` after command {index}: either `apply` is not \
             deterministic, or an upgrade has changed what it does with a stored command",
            common.machine_type.name
        );
        let advice = match majority {
            Some(digest) if is_same(digest) => "This node serves the same state as a majority",
            Some(_) if local.is_served => {
                let advice = "A majority serves another state. Fix the program and start this node with an empty \
                              directory. Keep the old directory until you know that the majority is right";
                return Err(Fault::Halt(format!("{problem}. {advice}")));
            }
            _ => {
                "No node is stopped, and their replies can differ. Before restarting any node, run `devts backup` \
                 on the one whose state is right. Then fix the program and start a new store from that file"
            }
        };
        warn_throttled(cx, LOG_TARGET, "divergence", format_args!("{problem}. {advice}"));
        Ok(())
    }
}
