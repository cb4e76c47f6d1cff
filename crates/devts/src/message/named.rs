//! `Named`: events whose name is known only at run time.

use crate::error::{Error, Result};
use crate::message::definitions;
use crate::message::event::Event;
use crate::sync::lock;
use devts_codec::encode::Codec;
use serde::de::{DeserializeOwned, Deserializer};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Mutex;

/// The maximum number of interned names per process. It matches the limit on a node's event types.
const MAX_NAMES: usize = 65_535;

/// The interned names. They are leaked so that errors can hold a `&'static str`, as they do for typed events.
static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

/// An event whose wire name is chosen at run time, with a payload encoded in CBOR.
///
/// This is intended for tools that get both from user input. Receivers need a handler for an event with this
/// name and version that uses `codec = "cbor"`. `R` is the reply type.
///
/// ```
/// use devts::{Result, codecs::Named};
///
/// # fn main() -> Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Shop).await?;
/// let other = devts::Process::new(node.address()).join(Shop).must_join().await?;
/// let order = std::collections::BTreeMap::from([("what".to_string(), 7)]);
/// let price: u32 = other.request(node.id(), Named::new("order.price", order)?).await?;
/// assert_eq!(price, 70);
/// # other.stop().await?; Ok(node.stop().await?) }) }
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize)]
/// # struct Price { what: u32 }
/// # impl devts::Event for Price {
/// #     const NAME: &'static str = "order.price";
/// #     const CODEC: devts::codecs::Codec = devts::codecs::Codec::Cbor;
/// #     type Reply = u32;
/// # }
/// # struct Shop;
/// # #[devts::node("shop")]
/// # impl devts::Node for Shop {
/// #     #[on] fn price(&mut self, price: Price) -> u32 { 10 * price.what }
/// # }
/// ```
pub struct Named<T, R = ()> {
    name: &'static str,
    version: u16,
    value: T,
    reply: PhantomData<fn() -> R>,
}

impl<T, R> Named<T, R> {
    /// Creates an event with the given wire name, and version 1.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, or if the process has already used 65,535 distinct names.
    pub fn new(name: &str, value: T) -> Result<Named<T, R>> {
        let known = definitions::is_name(name).then(|| intern(name)).flatten();
        let name = known.ok_or_else(|| Error::msg(BadName(name).to_string()))?;
        Ok(Named { name, version: 1, value, reply: PhantomData })
    }

    /// Sets the event's schema version.
    pub fn version(mut self, version: u16) -> Named<T, R> {
        self.version = version;
        self
    }
}

fn intern(name: &str) -> Option<&'static str> {
    let mut names = lock(&NAMES);
    if !names.contains(name) && names.len() < MAX_NAMES {
        names.insert(Box::leak(name.into()));
    }
    names.get(name).copied()
}

struct BadName<'a>(&'a str);

impl fmt::Display for BadName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        crate::error::bad_name(f, self.0)
    }
}

#[diagnostic::do_not_recommend] // otherwise rustc suggests `Named` for every missing derive
impl<T, R> Event for Named<T, R>
where
    T: Serialize + DeserializeOwned + Send + 'static,
    R: Serialize + DeserializeOwned + Send + 'static,
{
    const NAME: &'static str = "devts.named"; // a placeholder: `named` returns the real name
    const CODEC: Codec = Codec::Cbor;
    type Reply = R;

    fn named(&self) -> Option<(&'static str, u16)> {
        Some((self.name, self.version))
    }
}

impl<T: Serialize, R> Serialize for Named<T, R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        self.value.serialize(serializer)
    }
}

/// Only used to check that receivers can decode the value. Handlers receive a typed event.
impl<'de, T: Deserialize<'de>, R> Deserialize<'de> for Named<T, R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Named<T, R>, D::Error> {
        let value = T::deserialize(deserializer)?;
        Ok(Named { name: "", version: 0, value, reply: PhantomData })
    }
}

impl<T: fmt::Debug, R> fmt::Debug for Named<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} version {}: {:?}", self.name, self.version, self.value)
    }
}
