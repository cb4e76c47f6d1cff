//! Nodes whose programs differ, as during an upgrade, and nodes whose states differ, as after a change of `apply`.

use super::Machine;
use super::digest::Digest;
use super::format::decode;
use crate::store::node::Store;
use crate::store::record::DiskId;
use bytes::Bytes;
use devts::__private::warn;
use devts::{Context, Event, Life, Member, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// For so long a node waits for the answers.
const PATIENCE: Duration = Duration::from_secs(1);

/// Asks a node about its machine. Fields go by their names, so that other releases can ask, too.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.program", codec = "cbor", reply = Program)]
pub(in crate::store) struct AskProgram {
    /// Asks for the state after this command.
    index: u64,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::store) struct Program {
    /// A hash of the form of its commands.
    commands: u64,
    /// A hash of the form of its state. States of another form have another digest.
    form: u64,
    /// That of its state, if it has looked at that.
    digest: Option<Digest>,
}

/// Asks a node whether it can apply a command, which is in CBOR.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.knows", codec = "cbor", reply = bool)]
pub(in crate::store) struct Knows {
    pub(super) command: Bytes,
}

impl Knows {
    pub(in crate::store) fn answer<M: Machine>(&self) -> bool {
        decode::<M::Command>(&self.command).is_ok()
    }
}

impl AskProgram {
    pub(in crate::store) fn answer<M: Machine>(&self, store: &Store<M>) -> Program {
        let [commands, form] = store.machine.forms;
        Program { commands, form, digest: store.machine.compaction.digest(self.index) }
    }
}

impl<M: Machine> Store<M> {
    /// The nodes that may not know each command of this program. One that is still starting is not asked, as one that is not there.
    pub(super) fn strangers(&self) -> Vec<NodeId> {
        self.members.nodes().filter(|node| !self.members.alike.contains(node)).collect()
    }

    /// Asks the others for their programs and their states.
    pub(in crate::store) fn compare_programs(&mut self, cx: &mut Context<Store<M>>) {
        let Some(replica) = self.replica.as_ref().filter(|_| !M::NAME.is_empty()) else { return };
        let (node, index) = (cx.handle(), self.machine.compaction.last_look().unwrap_or_default());
        let disks = self.members.of_store(replica.founders()).into_iter();
        let life = |disk| cx.view().member(self.members.node(disk)?).map(Member::life);
        let others: Vec<(DiskId, Life)> = disks.filter_map(|disk| Some((disk, life(disk)?))).collect();
        let answers = async move {
            let ask = async |(disk, to): (DiskId, Life)| {
                let program = node.request(to.node, AskProgram { index }).timeout(PATIENCE).await.ok()?;
                Some((disk, to, program))
            };
            join_all(others.into_iter().map(ask)).await
        };
        cx.then(answers, move |store, cx, answers| {
            let own = AskProgram { index }.answer(store);
            let known: Vec<(DiskId, Life, Program)> = answers.into_iter().flatten().collect();
            let is_here = |life: &Life| cx.view().member(life.node).is_some_and(|now| now.life() == *life);
            let alike =
                known.iter().filter(|(_, of, program)| program.commands == own.commands && is_here(of));
            store.members.alike.extend(alike.map(|(_, of, _)| of.node));
            let same_form = known.iter().filter(|(.., program)| program.form == own.form);
            let mut states: Vec<(DiskId, Digest)> =
                same_form.filter_map(|(disk, _, program)| Some((*disk, program.digest?))).collect();
            if let Some(state) = own.digest {
                states.push((store.me, state));
                store.compare_states(index, state, &states, cx);
            }
        });
    }

    /// Stops this node only if a majority has one and the same other state. So a majority always goes on, whatever the cause is.
    fn compare_states(
        &mut self,
        index: u64,
        own: Digest,
        states: &[(DiskId, Digest)],
        cx: &mut Context<Store<M>>,
    ) {
        let Some(replica) = &self.replica else { return };
        if states.iter().any(|(_, state)| state.content == own.content && state.order != own.order) {
            let text = format_args!(
                "the nodes have the state of `{}` in different orders. A `HashSet` does that: use a `BTreeSet`. Else `apply` depends on the order of a \
                 `HashMap`, and answers can differ",
                M::NAME
            );
            warn(cx, module_path!(), "order", text);
        }
        let has = |disk, content| states.iter().any(|(of, state)| (*of, state.content) == (disk, content));
        let is_agreed = |state: Digest| replica.is_majority(|disk| has(disk, state.content));
        if states.iter().all(|(_, state)| state.content == own.content) || is_agreed(own) {
            return;
        }
        let what = format!(
            "the nodes have different states of `{}` after the command {index}. Either `apply` does not follow from the state and the command alone, or \
             an upgrade has changed what it does with a stored command",
            M::NAME
        );
        if states.iter().any(|(_, state)| is_agreed(*state)) {
            let text = "This node stops, since a majority has one and the same other state. Correct the program, and start this node with a new directory: it \
                        gets that state. Keep the old directory until you know that the others are right";
            return self.halt(format!("{what}. {text}"), cx);
        }
        let text = "No majority has the same, so all go on, and their answers differ. Correct the program. Then choose the node whose state is right, write \
                    it into a file with `devts backup`, and begin a new store with that";
        warn(cx, module_path!(), "state", format_args!("{what}. {text}"));
    }
}
