//! Re-exports and documents the macros. The documentation is here rather than in `devts-macros` because its
//! examples depend on `devts`.

/// Derives [`Event`](trait@crate::Event) for a serde type.
///
/// ```
/// use devts::Event;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Debug, Serialize, Deserialize, Event)]
/// #[event("register.replicate")]
/// struct Replicate {
///     value: i64,
/// }
///
/// #[derive(Serialize, Deserialize, Event)]
/// #[event("register.get", version = 2, reply = Option<i64>)]
/// enum Get {
///     Newest,
///     At { time: u64 },
/// }
///
/// assert_eq!((Replicate::NAME, Replicate::VERSION), ("register.replicate", 1));
/// assert_eq!((Get::NAME, Get::VERSION), ("register.get", 2));
/// ```
///
/// # Arguments of `#[event(..)]`
///
/// | argument | default | meaning |
/// |---|---|---|
/// | `"register.set"` | required, must come first | The wire name that identifies the event: 1 to 64 characters from `a-z 0-9 _ . -`. The prefix `devts.` is reserved. |
/// | `version = 2` | 1 | The schema version. Increment it when the fields change. |
/// | `from(1 = Old, 2 = Later)` | none | Older versions to accept during a rolling upgrade. Each is an event type with the same wire name, and is converted to this type with `From`. |
/// | `reply = Type` | `()` | The type of the reply when the event is used as a request. |
/// | `codec = "cbor"` | `"postcard"` | The encoding of the event and its reply. CBOR includes field names, so a field with `#[serde(default)]` can be added without a new version. Requires the `cbor` feature. |
/// | `background` | off | Marks heartbeats and polling, so that they start no traces. See [`Event::BACKGROUND`](crate::Event::BACKGROUND). |
/// | `crate = "path"` | `"::devts"` | The path of the `devts` crate, for macros and crates that re-export it. |
///
/// # Generic events
///
/// serde's derive macros add bounds to every type parameter. If the parameter already has equivalent bounds,
/// rustc rejects the type as ambiguous. Use `#[serde(bound = "")]` to keep only your own bounds:
///
/// ```
/// use devts::Event;
/// use serde::{Deserialize, Serialize, de::DeserializeOwned};
///
/// trait Value: Serialize + DeserializeOwned + Send + 'static {}
/// impl Value for i64 {}
///
/// #[derive(Serialize, Deserialize, Event)]
/// #[event("register.set", reply = T)]
/// #[serde(bound = "")]
/// struct Set<T: Value> {
///     value: T,
/// }
///
/// assert_eq!(Set::<i64>::NAME, "register.set");
/// ```
///
/// `Set<i64>` and `Set<String>` share a wire name but have different schemas. Using both in one cluster is
/// reported like any other schema mismatch.
///
/// # Bytes
///
/// Use [`Bytes`](crate::Bytes) or `#[serde(with = "serde_bytes")]` for large binary fields. serde encodes a
/// `Vec<u8>` one byte at a time, which takes about 60 µs for 64 KiB instead of 2 µs.
pub use devts_macros::Event;
/// Implements `Node` for a type, with an event handler for each method marked `#[on]`.
///
/// ```
/// use devts::{Context, Event, Node, Result};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Debug, Serialize, Deserialize, Event)]
/// #[event("register.replicate")]
/// struct Replicate {
///     value: i64,
/// }
///
/// #[derive(Serialize, Deserialize, Event)]
/// #[event("register.get", reply = i64)]
/// struct Get;
///
/// #[derive(Default)]
/// struct Register {
///     value: i64,
/// }
///
/// #[devts::node("register")]
/// impl Node for Register {
///     /// A handler takes its event by value, and `cx` if it needs it.
///     #[on]
///     fn replicate(&mut self, event: Replicate) {
///         // Keeping the greater value gives the same result in any order of events.
///         self.value = self.value.max(event.value);
///     }
///
///     /// The return value is the reply to a request. Handlers may be `async` and may return a `Result`.
///     #[on]
///     async fn get(&mut self, _: Get, cx: &mut Context<Self>) -> Result<i64> {
///         let _ = cx;
///         Ok(self.value)
///     }
///
///     /// Returns the state to send to a node that joins or has missed events.
///     #[snapshot]
///     fn snapshot(&self) -> i64 {
///         self.value
///     }
///
///     #[restore]
///     fn restore(&mut self, value: i64) {
///         self.value = value;
///     }
///
///     // Hooks are methods of the trait `Node`, without an attribute.
///     async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
///         let _ = cx;
///         Ok(())
///     }
/// }
///
/// // A test can call the methods without a cluster.
/// let mut register = Register::default();
/// register.replicate(Replicate { value: 7 });
/// assert_eq!(register.snapshot(), 7);
/// ```
///
/// # Method attributes
///
/// | attribute | signature | use |
/// |---|---|---|
/// | `#[on]` | `fn` or `async fn (&mut self, E [, cx: &mut Context<Self>])` | Handles events of type `E`. Returns `()`, the event's reply, `Deferred`, or a `Result` of one of these. |
/// | `#[snapshot]` | `fn (&self) -> S`, or `Result<S>` | Returns the node's state, for transfer to another node of the same kind. |
/// | `#[restore]` | `fn (&mut self, S)`, or `-> Result` | Replaces the node's state with a snapshot. |
/// | `#[merge]` | `fn (&mut self, S)`, or `-> Result` | Merges a snapshot into the state after a partition. |
///
/// Methods without an attribute stay in the trait impl, so a misspelt hook is a compile error. The impl can
/// be generic. If the `devts` crate is not available as `::devts`, specify its path with
/// `#[devts::node("kind", crate = "path")]`.
///
/// # Versions of the state
///
/// When the type of the state changes, write `#[restore(version = 2, from(1 = Old), into(1 = Old))]`. With
/// `from`, the node accepts the stored and transferred states of the earlier release. With `into`, that
/// release can read this one's, as a rollback requires. Both use [`From`], unless you name a function:
/// `1 = Old => convert`.
///
/// # Large states
///
/// No turn runs while a state is encoded, decoded or applied. These variants keep the turns short, and need
/// `S: Send + 'static`:
///
/// | Attribute | Signature | Effect |
/// |---|---|---|
/// | `#[snapshot(in_background)]` | as above | Another thread encodes the result, which should be a cheap copy. See [`Events::snapshot_in_background`](crate::handlers::Events::snapshot_in_background). |
/// | `#[restore(in_steps)]`, `#[merge(in_steps)]` | `fn (&mut self, S) -> Option<S>`, or `Result<Option<S>>` | Another thread decodes the snapshot. The method applies a part of it, and is called again with the rest that it returns. See [`Events::restore_in_steps`](crate::handlers::Events::restore_in_steps). |
///
/// These variants do not change the encoding, so you can add them in a rolling upgrade.
///
/// ```
/// use devts::Node;
/// use serde::{Deserialize, Serialize, Serializer};
/// use std::collections::BTreeSet;
/// use std::sync::Arc;
///
/// /// One of many parts of the set. `Arc::make_mut` copies it only if a snapshot shares it.
/// #[derive(Clone, Default, Deserialize)]
/// #[serde(from = "BTreeSet<String>")]
/// struct Shard(Arc<BTreeSet<String>>);
///
/// impl From<BTreeSet<String>> for Shard {
///     fn from(tags: BTreeSet<String>) -> Shard {
///         Shard(Arc::new(tags))
///     }
/// }
///
/// impl Serialize for Shard {
///     fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
///         self.0.serialize(serializer)
///     }
/// }
///
/// /// Every node has the same number of shards, and a tag's `devts::toolkit::key_hash` selects one.
/// struct Tags(Vec<Shard>);
///
/// #[devts::node("tags")]
/// impl Node for Tags {
///     // Only this clone runs in a turn. Another thread encodes it.
///     #[snapshot(in_background)]
///     fn snapshot(&self) -> Vec<Shard> {
///         self.0.clone()
///     }
///
///     // Another thread has decoded the snapshot, and one step is enough.
///     #[restore(in_steps)]
///     fn restore(&mut self, shards: Vec<Shard>) -> Option<Vec<Shard>> {
///         self.0 = shards;
///         None
///     }
///
///     // Each call merges one shard, and returns the rest for the next call.
///     #[merge(in_steps)]
///     fn merge(&mut self, mut shards: Vec<Shard>) -> Option<Vec<Shard>> {
///         let last = shards.pop()?;
///         Arc::make_mut(&mut self.0[shards.len()].0).extend(last.0.iter().cloned());
///         Some(shards)
///     }
/// }
/// ```
///
/// Events and calls from other nodes wait for the last step. A reader keeps reading during the whole
/// transfer, so each step must leave a valid state. A step that fails does not undo the earlier ones.
///
/// # Parts
///
/// `#[devts::node("kind", parts(field = "wire.name", ..))]` registers fields that are [parts](crate::parts),
/// with their handlers and hooks.
///
/// # Generated code
///
/// ```
/// # use devts::{Context, Event, Node, Result};
/// # use devts::handlers::{Answer, Events, Handler, IntoReply};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize, Event)]
/// # #[event("register.replicate")]
/// # struct Replicate { value: i64 }
/// # struct Register { value: i64 }
/// impl Register {
///     fn replicate(&mut self, event: Replicate) {
///         self.value = self.value.max(event.value);
///     }
/// }
///
/// impl Node for Register {
///     fn kind() -> &'static str {
///         "register"
///     }
///     fn events(on: &mut Events<Self>) {
///         on.event::<Replicate>();
///     }
/// }
///
/// impl Handler<Replicate> for Register {
///     async fn handle(&mut self, event: Replicate, _: &mut Context<Self>) -> Result<Answer<()>> {
///         IntoReply::<()>::into_reply(self.replicate(event))
///     }
/// }
/// ```
pub use devts_macros::node;
/// Marks a method as an event handler inside a [`#[devts::node]`](macro@node) impl. Using it anywhere else is
/// a compile error.
pub use devts_macros::on;
