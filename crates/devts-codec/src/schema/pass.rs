//! Runs the passes that trace a type.
//!
//! Tracing derives a type's schema by deserializing sample values and recording the result in a tree. A
//! *pass* deserializes one sample of the type. It sees only one variant of each enum, so passes are repeated
//! until they find nothing new. When a pass fails, the innermost tree node that rejected its sample gets a
//! different one in the next pass.
//!
//! Where a type contains itself, the inner values are not recorded again (`node_id` is `None`), and are kept
//! as small as possible.
//!
//! A function that is generic over a visitor or a seed is monomorphised for each traced type and each of its
//! fields. This module, `de` and `named` therefore keep their bookkeeping in non-generic functions.

use super::de::TracingDeserializer;
use super::tree::{Id, Kind, MAX_DEPTH, MAX_FULL_ATTEMPTS, MAX_NODES, ROOT, Tree};
use super::value::{Sample, TracedType};
use serde::de::{DeserializeSeed, Error as _};
use std::any::type_name;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The maximum number of passes over one type, and of values in all passes together.
const LIMITS: Limits = Limits { passes: 4096, steps: 1 << 20 };
/// The limits for a tree in `full` mode, which tries every sample. They are high enough for thousands of
/// fields that reject all samples.
const FULL_LIMITS: Limits = Limits { passes: MAX_NODES * MAX_FULL_ATTEMPTS, steps: 1 << 23 };

#[derive(Clone, Copy)]
struct Limits {
    passes: usize,
    steps: usize,
}

/// Records the type's schema in `tree`, and returns the samples that can be serialized. `named` is for codecs
/// with field names.
pub(super) fn trace<'a>(ty: TracedType<'a>, tree: &mut Tree, named: bool) -> Vec<Box<dyn Sample + 'a>> {
    let mut tracer = Tracer::new(tree, ty.name, named);
    let mut samples = Vec::new();
    for _ in 0..tracer.limits.passes {
        tracer.outer.clear();
        tracer.small.clear();
        let pass = || (ty.make)(&mut tracer, Some(ROOT));
        // A panic in the user's `Deserialize` counts as a rejected sample.
        if let Some(sample) = catch_panic(pass) {
            samples.extend(sample.into_iter().flatten());
        } else {
            let (node_id, name) = tracer.innermost;
            tracer.tree.refused(node_id, name);
        }
        if tracer.tree.is_complete() || tracer.steps > tracer.limits.steps {
            break;
        }
    }
    // Also sample the smallest value, in which all optional parts are absent.
    tracer.outer.clear();
    let smallest = || (ty.make)(&mut tracer, None);
    samples.extend(catch_panic(smallest).and_then(Result::ok).flatten());
    samples
}

/// Calls the user's `Serialize` or `Deserialize`, and returns `None` if it panics. Such a panic does not fail
/// a simulation.
pub(super) fn catch_panic<T>(call: impl FnOnce() -> T) -> Option<T> {
    let before = EXPECTS_PANIC.replace(true);
    let result = catch_unwind(AssertUnwindSafe(call)).ok();
    EXPECTS_PANIC.set(before);
    HAS_PANICKED.set(HAS_PANICKED.get() || result.is_none());
    result
}

thread_local! {
    static EXPECTS_PANIC: Cell<bool> = const { Cell::new(false) };
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether `catch_panic` has caught a panic on this thread since the last call.
pub fn take_panicked() -> bool {
    HAS_PANICKED.take()
}

/// Returns whether a panic on this thread would be caught by `catch_panic`.
pub fn expects_panic() -> bool {
    EXPECTS_PANIC.get()
}

/// The error of a failed pass.
#[derive(Debug)]
pub(super) struct SampleRejected {
    /// Whether the cause has been recorded in the tree, so that outer nodes should ignore the error.
    pub(super) recorded: bool,
    /// The name of a missing field.
    pub(super) missing: Option<&'static str>,
    /// Whether a field was supplied twice.
    pub(super) is_duplicate: bool,
}

impl SampleRejected {
    pub(super) const RECORDED: SampleRejected =
        SampleRejected { recorded: true, missing: None, is_duplicate: false };
}

impl fmt::Display for SampleRejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sample was refused")
    }
}

impl std::error::Error for SampleRejected {}

impl serde::de::Error for SampleRejected {
    fn custom<T: fmt::Display>(_: T) -> SampleRejected {
        SampleRejected { recorded: false, missing: None, is_duplicate: false }
    }

    fn missing_field(name: &'static str) -> SampleRejected {
        SampleRejected { missing: Some(name), ..SampleRejected::custom(name) }
    }

    fn duplicate_field(name: &'static str) -> SampleRejected {
        SampleRejected { is_duplicate: true, ..SampleRejected::custom(name) }
    }
}

/// The state of all passes over one type.
pub(super) struct Tracer<'t> {
    pub(super) tree: &'t mut Tree,
    /// The enclosing types, outermost first, and whether each has brackets in the schema text.
    pub(super) outer: Vec<(&'static str, bool)>,
    /// The tree node that is being deserialized, and its type name. A panic is attributed to this node.
    innermost: (Id, &'static str),
    /// The enclosing enums inside a recursive type, with their variant counts. Each needs a variant that does
    /// not recurse, so that the sample is finite.
    small: Vec<(&'static str, usize)>,
    /// The variant currently chosen for each enum in `small`. The default is the first variant.
    choices: BTreeMap<&'static str, usize>,
    steps: usize,
    limits: Limits,
    /// Whether the codec has field names.
    pub(super) named: bool,
}

impl<'t> Tracer<'t> {
    fn new(tree: &'t mut Tree, name: &'static str, named: bool) -> Tracer<'t> {
        let outer = Vec::new();
        let small = Vec::new();
        let choices = BTreeMap::new();
        let limits = if tree.is_full() { FULL_LIMITS } else { LIMITS };
        Tracer { tree, outer, innermost: (ROOT, name), small, choices, steps: 0, limits, named }
    }

    pub(super) fn step(&mut self) -> Result<(), SampleRejected> {
        self.steps += 1;
        if self.steps > self.limits.steps { Err(SampleRejected::RECORDED) } else { Ok(()) }
    }

    /// Enters a compound type. `shows` says whether it has brackets in the schema text. Returns `None` if its
    /// parts are not recorded.
    pub(super) fn open(
        &mut self,
        node_id: Option<Id>,
        name: &'static str,
        shows: bool,
    ) -> Result<Option<Id>, SampleRejected> {
        self.step()?;
        let Some(id) = node_id else {
            if self.outer.len() >= 2 * MAX_DEPTH {
                return Err(SampleRejected::custom("too deep"));
            }
            self.outer.push((name, shows));
            return Ok(None);
        };
        let limit = match self.outer.iter().position(|(outer, _)| *outer == name) {
            Some(from) => {
                Some(Kind::Recursive(self.outer[from..].iter().filter(|(_, shows)| *shows).count()))
            }
            None => (self.outer.len() >= MAX_DEPTH).then_some(Kind::BeyondLimit),
        };
        self.outer.push((name, shows));
        match limit {
            Some(kind) => {
                self.tree.set_kind(id, kind, &[]);
                Ok(None)
            }
            None => Ok(node_id),
        }
    }

    /// Returns the kind and names to record for a struct with these fields.
    pub(super) fn kind_of(&self, fields: &'static [&'static str]) -> (Kind, &'static [&'static str]) {
        (if self.named { Kind::Named } else { Kind::Struct }, fields)
    }

    /// Enters an enum inside a recursive type, and returns the variant to try. Fails if the enum encloses
    /// itself.
    pub(super) fn enter_small_enum(
        &mut self,
        name: &'static str,
        variants: usize,
    ) -> Result<usize, SampleRejected> {
        if self.small.iter().any(|(outer, _)| *outer == name) {
            return Err(self.choose_next());
        }
        self.small.push((name, variants));
        Ok(self.choices.get(name).copied().unwrap_or(0))
    }

    /// Leaves an enum inside a recursive type. If its variant has failed, the next pass tries another one.
    pub(super) fn leave_small_enum(&mut self, error: Option<&mut SampleRejected>) {
        if let Some(error) = error.filter(|error| !error.recorded) {
            *error = self.choose_next();
        }
        self.small.pop();
    }

    /// Backtracks after a variant has failed or recursed: selects the next variant of the innermost enum in
    /// `small` that still has an untried one.
    fn choose_next(&mut self) -> SampleRejected {
        for (name, variants) in self.small.iter().rev() {
            let choice = self.choices.entry(name).or_default();
            if *choice + 1 < *variants {
                *choice += 1;
                return SampleRejected::RECORDED;
            }
        }
        SampleRejected::custom("no variant is left")
    }

    pub(super) fn child(&mut self, node_id: Option<Id>, number: usize) -> Option<Id> {
        self.tree.child(node_id?, number)
    }

    /// Makes a tree node the innermost one.
    fn enter_node(&mut self, node_id: Option<Id>, sample: usize, name: &'static str) -> EnteredNode {
        let outer = self.innermost;
        let Some(id) = node_id else { return EnteredNode { node: None, outer, sample } };
        self.innermost = (id, name);
        EnteredNode { node: Some((id, name)), outer, sample: self.tree.attempts(id).max(sample) }
    }

    /// Records the outcome of a tree node, and marks its error as recorded.
    fn leave_node(&mut self, entered: &EnteredNode, error: Option<&mut SampleRejected>) {
        let Some((id, name)) = entered.node else { return };
        self.innermost = entered.outer;
        let Some(error) = error else { return self.tree.made(id) };
        if !error.recorded {
            self.tree.refused(id, name);
        }
        *error = SampleRejected::RECORDED;
    }
}

/// A tree node whose value is being deserialized.
struct EnteredNode {
    /// The node and its type name, or `None` for a value that is not recorded.
    node: Option<(Id, &'static str)>,
    /// The node that was the innermost one before.
    outer: (Id, &'static str),
    sample: usize,
}

/// Deserializes the value of one tree node.
pub(super) fn enter<'de, S: DeserializeSeed<'de>>(
    tracer: &mut Tracer<'_>,
    node_id: Option<Id>,
    sample: usize,
    seed: S,
) -> Result<S::Value, SampleRejected> {
    at_node(tracer, node_id, sample, type_name::<S::Value>(), |at| seed.deserialize(at))
}

/// Runs `make` for one tree node. Records a failure on that node, unless an inner node has already recorded
/// it.
pub(super) fn at_node<'t, R>(
    tracer: &mut Tracer<'t>,
    node_id: Option<Id>,
    sample: usize,
    name: &'static str,
    make: impl FnOnce(TracingDeserializer<'_, 't>) -> Result<R, SampleRejected>,
) -> Result<R, SampleRejected> {
    let entered = tracer.enter_node(node_id, sample, name);
    let mut result = make(TracingDeserializer { tracer: &mut *tracer, node_id, sample: entered.sample });
    tracer.leave_node(&entered, result.as_mut().err());
    result
}
