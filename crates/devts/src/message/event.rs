//! The [`Event`] trait: a serde type with a wire name, a version and a reply type.

use devts_codec::encode::{Cbor, Codec, DecodeError, Decoder, Postcard, has_field_names};
use devts_codec::schema::{self, Schema};
use serde::{Serialize, de::DeserializeOwned};

/// A message that nodes can broadcast, send or use as a request. Implement it with the [derive
/// macro](macro@crate::Event):
///
/// ```
/// # use serde::{Serialize, Deserialize};
/// #[derive(Clone, Debug, Serialize, Deserialize, devts::Event)]
/// #[event("register.replicate")]
/// struct Replicate { value: i64 }
/// ```
///
/// Nodes identify an event by its wire name, so the Rust type can be renamed or moved without breaking
/// compatibility.
///
/// # Schema changes
///
/// The default encoding, postcard, does not include field names, so a node that declares the fields in a
/// different order would decode wrong values. To prevent this, nodes compare their schemas. If the schemas
/// for the same name and version differ, both nodes reject each other's events of that type, and their `peer`
/// hooks receive [`PeerEvent::Incompatible`](crate::membership::PeerEvent::Incompatible).
///
/// With `codec = "cbor"` (requires the `cbor` feature), field names are encoded, which lets the schema
/// evolve: unknown fields are skipped, and new fields only need `#[serde(default)]`. Events that cannot be
/// decoded are passed to the `rejected` hook.
///
#[cfg_attr(feature = "cbor", doc = "```")]
#[cfg_attr(not(feature = "cbor"), doc = "```ignore")]
/// # use serde::{Serialize, Deserialize};
/// #[derive(Serialize, Deserialize, devts::Event)]
/// #[event("order.placed", codec = "cbor")]
/// struct Placed {
///     what: String,
///     #[serde(default)] // added later
///     note: Option<String>,
/// }
/// ```
///
/// # Samples
///
/// To discover the schema, a node deserializes the type from sample values at startup, such as the strings
/// `"a"` and `""`, and small numbers. A `Deserialize` implementation that does not accept a sample must
/// return an error, as it would for invalid data from a peer. If it panics instead, the panic is reported on
/// every start, and aborts the process under `panic = "abort"`.
/// [`assert_events_locked`](crate::testing::assert_events_locked) detects such types.
///
/// If a type accepts none of the samples, nodes log its name, and cannot compare whatever follows it in a
/// tuple or, with CBOR, in a struct. Make such a type the last field of its struct.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event",
    label = "not an event",
    note = "derive it: `#[derive(Serialize, Deserialize, devts::Event)] #[event(\"some.name\")]`"
)]
pub trait Event: Serialize + DeserializeOwned + Send + 'static {
    /// The wire name: 1 to 64 characters from `[a-z0-9_.-]`. The prefix `devts.` is reserved.
    const NAME: &'static str;
    /// The schema version. Increment it when the fields change. Defaults to 1.
    const VERSION: u16 = 1;
    /// The encoding of the event and its reply. Defaults to postcard; set it with
    /// `#[event(.., codec = "cbor")]`.
    const CODEC: Codec = Codec::Postcard;
    /// Whether the event is background traffic, such as a heartbeat. Set it with `#[event(.., background)]`.
    ///
    /// Outside of a trace, the [spans](crate::traces) of its requests and handlers have the level `DEBUG`
    /// instead of `INFO`, so that an idle cluster exports none. If the event misses a member that is leaving
    /// gracefully, that is also logged only at `DEBUG`. An overloaded node does not refuse its requests
    /// early. The wire format is not affected.
    const BACKGROUND: bool = false;
    /// The type of the reply when this event is used as a request. Defaults to `()`; set it with
    /// `#[event(.., reply = Type)]`.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// Lists the older versions that handlers of this event also accept, each converted with `From`.
    ///
    /// This enables rolling upgrades. By default no older version is accepted. The derive macro generates
    /// this method from `from(1 = Old)`:
    ///
    /// ```
    /// # use serde::{Serialize, Deserialize};
    /// # use devts::Event;
    /// #[derive(Serialize, Deserialize, Event)]
    /// #[event("register.replicate")]
    /// struct Replicate1 { value: i64 }
    ///
    /// #[derive(Serialize, Deserialize, Event)]
    /// #[event("register.replicate", version = 2, from(1 = Replicate1))]
    /// struct Replicate { value: i64, by: String }
    ///
    /// impl From<Replicate1> for Replicate {
    ///     fn from(old: Replicate1) -> Replicate { Replicate { value: old.value, by: "unknown".into() } }
    /// }
    /// ```
    ///
    /// Nodes that only know version 1 reject version 2: their `rejected` hook is called, and requests fail
    /// with `NoHandler`. A node with a state keeps the emitted events, and handles them after its upgrade.
    ///
    /// All versions must have the same reply type. If the reply changes, write a separate `#[on]` handler for
    /// each version instead.
    fn older(versions: &mut impl Older<Self>) {
        let _ = versions;
    }

    /// Returns the name and version of an event that has them only at run time. See
    /// [`Named`](crate::codecs::Named).
    #[doc(hidden)]
    fn named(&self) -> Option<(&'static str, u16)> {
        None
    }
}

/// A visitor to which [`Event::older`] passes the older versions of an event.
pub trait Older<E: Event> {
    /// Registers `O` as an older version of `E`. Both must have the same reply type.
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>;
}

/// Decodes an event `E` or its reply. The condition is a constant, so only one decoder is compiled.
#[inline]
pub(crate) fn decode<E: Event, T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    if const { has_field_names(E::CODEC) } { Cbor::decode(bytes) } else { Postcard::decode(bytes) }
}

/// Returns the schema of `E` and logs its text, so that the logs of two binaries show how their schemas
/// differ.
pub(crate) fn schema_of<E: Event>() -> Schema {
    let schema = if const { has_field_names(E::CODEC) } {
        schema::of_event::<E, E::Reply, Cbor>()
    } else {
        schema::of_event::<E, E::Reply, Postcard>()
    };
    log_schema(E::NAME, E::VERSION, &schema);
    schema
}

fn log_schema(name: &str, version: u16, Schema { fingerprint, text, .. }: &Schema) {
    log::trace!(target: "devts", "event `{name}` version {version} has schema {:016x}: {text}", fingerprint.hash);
}

#[cfg(test)]
mod tests {
    use super::{Event, schema_of};

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Query(u8);

    impl Event for Query {
        const NAME: &'static str = "query";
        type Reply = Vec<String>;
    }

    #[test]
    fn schema_covers_the_event_and_its_reply() {
        assert_eq!(schema_of::<Query>().text, "u8 -> [str]");
    }
}
