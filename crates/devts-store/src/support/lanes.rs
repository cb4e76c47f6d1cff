//! Shares a queue of calls between the nodes that issue them.
//!
//! Each node has a *lane*, in which its calls keep their order, and the lanes take turns. An overload is
//! judged for each lane, so that only a node with too many calls gets `Busy`.

use devts::__private::Overload;
use devts::NodeId;
use std::time::Duration;

/// The node whose program has made a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Issuer {
    ThisNode,
    /// The node of a `RemoteStore`.
    Client(NodeId),
}

#[derive(Debug)]
pub(crate) struct Lane<Q> {
    issuer: Issuer,
    pub(crate) calls: Q,
    pub(crate) overload: Overload,
}

/// In the order of their next turns.
#[derive(Debug, Default)]
pub(crate) struct Lanes<Q>(Vec<Lane<Q>>);

impl<Q: Default> Lanes<Q> {
    /// Returns the lane of a node, which is added if it has none.
    #[inline]
    pub(crate) fn of(&mut self, issuer: Issuer) -> &mut Lane<Q> {
        let position =
            self.0.iter().position(|lane| lane.issuer == issuer).unwrap_or_else(|| self.add(issuer));
        &mut self.0[position]
    }

    #[cold]
    fn add(&mut self, issuer: Issuer) -> usize {
        self.0.push(Lane { issuer, calls: Q::default(), overload: Overload::default() });
        self.0.len() - 1
    }

    /// Returns the call whose turn is next. `head` returns the first call of a lane.
    pub(crate) fn peek<'a, T>(&'a self, head: impl Fn(&'a Q) -> Option<T>) -> Option<T> {
        self.0.iter().find_map(|lane| head(&lane.calls))
    }

    /// Takes the call whose turn is next. `pop` returns `None` for a lane that has no call ready.
    #[inline]
    pub(crate) fn pop<T>(&mut self, mut pop: impl FnMut(&mut Q) -> Option<T>) -> Option<T> {
        match &mut self.0[..] {
            [only] => pop(&mut only.calls),
            _ => self.pop_in_turn(pop),
        }
    }

    #[inline(never)]
    fn pop_in_turn<T>(&mut self, mut pop: impl FnMut(&mut Q) -> Option<T>) -> Option<T> {
        let mut lanes = self.0.iter_mut().enumerate();
        let (position, call) = lanes.find_map(|(position, lane)| Some((position, pop(&mut lane.calls)?)))?;
        self.0.rotate_left(position + 1);
        Some(call)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lane<Q>> {
        self.0.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Lane<Q>> {
        self.0.iter_mut()
    }

    /// Returns whether the calls of any node have been refused lately.
    pub(crate) fn is_overloaded(&self, now: Duration) -> bool {
        self.0.iter().any(|lane| lane.overload.is_overloaded(now))
    }

    /// Removes the lanes of the clients that have neither calls nor an overload.
    pub(crate) fn prune(&mut self, is_empty: impl Fn(&Q) -> bool, now: Duration) {
        self.0.retain(|lane| {
            lane.issuer == Issuer::ThisNode || !is_empty(&lane.calls) || lane.overload.is_overloaded(now)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Issuer, Lanes, NodeId};
    use std::collections::VecDeque;

    #[test]
    fn lanes_take_turns_and_those_of_idle_clients_are_removed() {
        let mut lanes = Lanes::<VecDeque<char>>::default();
        let client = |id| Issuer::Client(NodeId::new(id).unwrap());
        for (issuer, calls) in [(client(1), "abcd"), (Issuer::ThisNode, "1"), (client(2), "XY")] {
            lanes.of(issuer).calls.extend(calls.chars());
        }
        assert_eq!(lanes.peek(VecDeque::front), Some(&'a'));
        assert_eq!(String::from_iter(std::iter::from_fn(|| lanes.pop(VecDeque::pop_front))), "a1XbYcd");
        lanes.prune(VecDeque::is_empty, Duration::ZERO);
        assert_eq!(lanes.iter().count(), 1);
    }
}
