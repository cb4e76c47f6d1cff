//! The history of a run: the order of its commands, and their results on an instance without faults.
//!
//! A *version* is the number of commands that a state contains.

use super::disk::FaultyDisk;
use super::engine::{Engine, Opener, State, Subject};
use super::report::{Rule, Violation, contrast};
use crate::machine::At;
use crate::machine::digest::Digest;
use bytes::Bytes;
use devts::Result;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A command of the machine under test, with a unique id.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Command {
    pub(super) id: u64,
    pub(super) encoded: Bytes,
}

/// A new instance outside the cluster.
struct Standalone {
    engine: Box<dyn Engine>,
    _files: Opener,
}

impl Standalone {
    fn open(subject: &Subject) -> Result<Standalone> {
        let open = (subject.new_instance)()?;
        Ok(Standalone { engine: open(Arc::new(FaultyDisk::default()))?, _files: open })
    }

    fn apply(&mut self, command: &Command, at: &At) -> Result<Step> {
        let batch = vec![(command.encoded.clone(), at.clone())];
        let reply = self.engine.apply(batch, &at.index().to_be_bytes())?.remove(0);
        let state = self.engine.state()?;
        Ok(Step { command: command.clone(), at: at.clone(), reply, state, digest: self.engine.digest()? })
    }
}

struct Step {
    command: Command,
    at: At,
    reply: String,
    state: Box<dyn State>,
    digest: Option<(u32, Digest)>,
}

pub(super) struct Reference {
    subject: Arc<Subject>,
    instance: Standalone,
    initial: Box<dyn State>,
    steps: Vec<Step>,
}

impl Reference {
    pub(super) fn open(subject: Arc<Subject>) -> Result<Reference> {
        let mut instance = Standalone::open(&subject)?;
        Ok(Reference { initial: instance.engine.state()?, subject, instance, steps: Vec::new() })
    }

    /// Returns the version that a command has produced, if any node has applied it.
    pub(super) fn version_of(&self, id: u64) -> Option<usize> {
        self.steps.iter().position(|step| step.command.id == id).map(|index| index + 1)
    }

    /// Records that a node applies `command` to `version`. The first node to get there extends the history.
    pub(super) fn record(&mut self, version: usize, command: &Command, at: &At) -> Result {
        let identity = |command: &Command, at: &At| (command.id, at.index(), at.time(), at.clone().random());
        match self.steps.get(version) {
            Some(step) if identity(&step.command, &step.at) == identity(command, at) => Ok(()),
            Some(step) => Err(Rule::LINEARIZABLE.broken(format!("{at:?} takes the place of {:?}", step.at))),
            None if self.version_of(command.id).is_some() => {
                Err(Rule::LINEARIZABLE.broken(format!("a command is applied again with {at:?}")))
            }
            None => {
                self.steps.push(self.instance.apply(command, at).map_err(|error| Violation::of(&error))?);
                Ok(())
            }
        }
    }

    /// Blames `rule` unless `state` is the state of `version`.
    pub(super) fn check_state(&self, version: usize, state: &dyn State, rule: Rule) -> Result {
        let expected = version.checked_sub(1).map_or(&self.initial, |index| &self.steps[index].state);
        let Some(difference) = state.difference(&**expected) else { return Ok(()) };
        self.check_determinism()?;
        Err(rule.broken(format!("the state is not the result of the first {version} commands{difference}")))
    }

    /// Fails if a store would take a replica with the state of `version` for a diverged one.
    pub(super) fn check_digest(&self, version: usize, digest: Option<(u32, Digest)>) -> Result {
        if version == 0 || self.steps[version - 1].digest == digest {
            return Ok(());
        }
        Err(Rule::COMPARABLE.broken(format!(
            "two instances have the same state after {version} commands, but other records. They must not depend \
             on the position, on batches or on the layout of the files"
        )))
    }

    /// Blames `rule` unless `replies` are those of the commands that follow `version`.
    pub(super) fn check_replies(&self, version: usize, replies: &[String], rule: Rule) -> Result {
        let mut pairs = replies.iter().zip(&self.steps[version..]);
        let Some((reply, step)) = pairs.find(|(reply, step)| **reply != step.reply) else { return Ok(()) };
        self.check_determinism()?;
        let difference = contrast(reply, &step.reply);
        Err(rule.broken(format!("a reply or an event in a batch of {} is wrong{difference}", replies.len())))
    }

    /// Blames `rule` unless installing `records` on a new instance results in the state of `version`.
    pub(super) fn check_snapshot(&self, version: usize, records: &[Vec<u8>], rule: Rule) -> Result {
        let mut instance = Standalone::open(&self.subject)?;
        let installed = instance.engine.install(records.iter().cloned().map(Ok).collect(), b"position");
        let state = installed.and_then(|()| instance.engine.state());
        let state = state.map_err(|error| rule.broken(format!("cannot install a snapshot: {error:#}")))?;
        self.check_state(version, &*state, rule)
    }

    /// Repeats the calls of the reference instance. A machine that is not deterministic seems to break every
    /// other rule, so this comes before any of them is blamed.
    fn check_determinism(&self) -> Result {
        let broken = |difference| {
            Err(Rule::DETERMINISTIC.broken(format!("two instances differ after the same calls{difference}")))
        };
        let mut twin = Standalone::open(&self.subject)?;
        twin.engine.state()?.difference(&*self.initial).map_or(Ok(()), broken)?;
        for step in &self.steps {
            let repeated = twin.apply(&step.command, &step.at)?;
            if repeated.reply != step.reply {
                return broken(contrast(&repeated.reply, &step.reply));
            }
            repeated.state.difference(&*step.state).map_or(Ok(()), broken)?;
        }
        Ok(())
    }
}
