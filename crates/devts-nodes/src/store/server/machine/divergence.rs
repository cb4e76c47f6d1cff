//! What a node does when its state differs from that of other nodes.
//!
//! A node stops only on evidence about the states that are being served: its own, and that of a majority. The
//! digest of a large state comes from a replay instead. If `apply` is not deterministic, a replay says nothing about
//! the served state, so a difference there is reported and stops no node.

use crate::store::api::node::Store;
use crate::store::client::StoreHandle;
use crate::store::error::StoreError;
use crate::store::machine::Machine;
use crate::store::machine::digest::{Digest, Sample};
use crate::store::machine::fields::FieldSet;
use crate::store::machine::format::encode;
use crate::store::machine::replay::to_base;
use crate::store::storage::map::Map;
use crate::store::storage::record::DiskId;
use devts::__private::{on_disk, warn};
use devts::Context;

impl<M: Machine> Store<M> {
    /// Compares the samples that the nodes took after the same command. `samples` includes that of this node.
    pub(crate) fn compare_states(
        &mut self,
        index: u64,
        local: Sample,
        samples: &[(DiskId, Sample)],
        cx: &mut Context<Store<M>>,
    ) {
        let Some(replica) = &self.replica else { return };
        let is_same = |digest: Digest| digest.content == local.digest.content;
        if samples.iter().any(|(_, other)| is_same(other.digest) && other.digest.order != local.digest.order)
        {
            let text = format!(
                "the nodes have the state of `{}` in different orders. If it contains a `HashSet`, use a \
                 `BTreeSet`. Otherwise `apply` depends on the order of a `HashMap`, and replies can differ",
                M::NAME
            );
            warn(cx, module_path!(), "order", text);
        }
        if samples.iter().all(|(_, other)| is_same(other.digest)) {
            return;
        }
        self.machine.has_diverged = true;
        let serves = |disk: DiskId, digest: Digest| {
            let sample = samples.iter().find(|(owner, _)| *owner == disk);
            sample.is_some_and(|(_, sample)| sample.is_served && sample.digest.content == digest.content)
        };
        let mut digests = samples.iter().map(|(_, sample)| sample.digest);
        let majority = digests.find(|digest| replica.is_majority(|disk| serves(disk, *digest)));
        let problem = format!(
            "the nodes have different states of `{}` after command {index}: either `apply` is not \
             deterministic, or an upgrade has changed what it does with a stored command",
            M::NAME
        );
        let advice = match majority {
            Some(digest) if is_same(digest) => "This node serves the same state as a majority",
            Some(_) if local.is_served => {
                let advice = "A majority serves another state. Fix the program and start this node with an empty \
                              directory. Keep the old directory until you know that the majority is right";
                return self.halt(format!("{problem}. {advice}"), cx);
            }
            _ => {
                "No node is stopped, and their replies can differ. Before restarting any node, run `devts backup` \
                 on the one whose state is right. Then fix the program and start a new store from that file"
            }
        };
        warn(cx, module_path!(), "divergence", format_args!("{problem}. {advice}"));
    }
}

impl<M: Machine> StoreHandle<M> {
    /// The map for a backup, with every acknowledged write, and the index of its last entry.
    ///
    /// The map normally holds an earlier state and the commands after it. Once states have diverged, replaying
    /// those could produce yet another state, so the served state is encoded instead. That blocks the node for as
    /// long as it takes, which is why it is not done always.
    pub(crate) async fn map_for_backup(&self) -> Result<(u64, Map), StoreError> {
        let copy = |store: &mut Store<M>| {
            let running = &store.machine.running;
            let served = store.machine.has_diverged.then(|| (encode(&running.state), running.time));
            Some((store.applied(), store.map_at(0)?.clone(), served))
        };
        let (applied, mut map, served) = self.see(copy).await?.ok_or(StoreError::NoMajority)?;
        let Some((state, time)) = served else { return Ok((applied, map)) };
        let index = map.machine.last();
        let base = on_disk(self.node(), move || to_base::<M>(state?, time, index, FieldSet::default())).await;
        let (base, _) = base.map_err(|why| {
            let text = format!("cannot back up the state of `{}`: {why}", M::NAME);
            warn(self.node(), module_path!(), "backup", text);
            StoreError::Invalid { text: "the state cannot be stored: the log has the reason" }
        })?;
        map.machine.replace_base(base);
        Ok((applied, map))
    }
}
