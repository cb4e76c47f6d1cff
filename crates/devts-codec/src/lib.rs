//! The encodings and schemas of [devts](https://docs.rs/devts).
//!
//! This crate is a component of `devts`, which re-exports the types that applications need. The rest may
//! change in any release. It works on plain serde types, and knows nothing about nodes or the network.
//!
//! * `encode` writes and reads values in postcard or CBOR, with limits on their size and nesting depth.
//! * `schema` derives a description of a type from its `Deserialize` implementation. Nodes compare these
//!   descriptions to detect that a peer would decode a value incorrectly.
//!
//! # Examples
//!
//! ```
//! use devts_codec::encode::{Codec, WithCodec};
//! use devts_codec::schema::{self, Layout};
//!
//! let bytes = WithCodec(Codec::Postcard, &5_u32).to_vec()?;
//!
//! // postcard does not record types, so a peer that expects an `i64` decodes another number.
//! assert_eq!(Codec::Postcard.decode::<i64>(&bytes)?, -3);
//!
//! // Comparing the schemas detects the mismatch.
//! let expected = Layout::parse(&schema::of_decoded::<i64>());
//! assert!(Layout::of_value(&5_u32).misread_as(&expected).is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[doc(hidden)]
pub mod encode;
#[doc(hidden)]
pub mod schema;
