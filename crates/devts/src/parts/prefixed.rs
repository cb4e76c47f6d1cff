//! Prefixes the wire name of an event with the name of its part.
//!
//! The name is a constant of a type, because a node identifies the events that it sends by their Rust type.
//! A prefixed event is therefore an ordinary event, whose schema is compared with peers and with lock files.

use crate::message::event::Event;
use devts_codec::encode::Codec;
use serde::{Deserialize, Serialize};
use std::marker::PhantomData;

/// The maximum length of a wire name.
const NAME_MAX: usize = 64;

/// The wire name of a part. [`#[devts::node]`](macro@crate::node) generates an impl for each part, so this is
/// only needed to call [`Events::part`](crate::handlers::Events::part) without the macro.
pub trait PartName: 'static {
    /// The prefix of the part's events, in the characters of an [event name](trait@crate::Event).
    const NAME: &'static str;
}

/// Event `E` of the part that is named by `Name`. It is encoded exactly like `E`.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Prefixed<Name, E> {
    pub(super) event: E,
    #[serde(skip)]
    name: PhantomData<fn() -> Name>,
}

impl<Name: PartName, E: Event> Prefixed<Name, E> {
    const JOINED: &'static ([u8; NAME_MAX], usize) = &join(Name::NAME.as_bytes(), E::NAME.as_bytes());

    pub(super) fn new(event: E) -> Prefixed<Name, E> {
        Prefixed { event, name: PhantomData }
    }
}

impl<Name: PartName, E: Event> Event for Prefixed<Name, E> {
    const NAME: &'static str = match std::str::from_utf8(Self::JOINED.0.split_at(Self::JOINED.1).0) {
        Ok(name) => name,
        Err(_) => panic!("two strings and a dot are valid UTF-8"),
    };
    const VERSION: u16 = E::VERSION;
    const CODEC: Codec = E::CODEC;
    const BACKGROUND: bool = E::BACKGROUND;
    type Reply = E::Reply;
}

/// Returns `prefix.name` in a buffer, and its length.
const fn join(prefix: &[u8], name: &[u8]) -> ([u8; NAME_MAX], usize) {
    let len = prefix.len() + 1 + name.len();
    assert!(
        len <= NAME_MAX,
        "a part's name and the name of its event exceed 64 bytes: shorten the part's name"
    );
    let mut joined = [b'.'; NAME_MAX];
    let mut at = 0;
    while at < len {
        if at < prefix.len() {
            joined[at] = prefix[at];
        } else if at > prefix.len() {
            joined[at] = name[at - prefix.len() - 1];
        }
        at += 1;
    }
    (joined, len)
}
