//! Schemas of types, for detecting binaries that would decode a value differently.

use serde::de::DeserializeOwned;

/// Describes the schema that the `Deserialize` implementation of `T` expects.
///
/// Nodes can exchange this text, or a hash of it, to detect that their definitions of a type differ. Compare
/// it for equality; do not parse it.
///
/// # Examples
///
/// ```
/// use devts::__private::schema_of;
///
/// assert_eq!(schema_of::<Vec<u32>>(), schema_of::<Vec<u32>>());
/// assert_ne!(schema_of::<Vec<u32>>(), schema_of::<Vec<String>>());
/// ```
pub fn schema_of<T: DeserializeOwned>() -> String {
    devts_codec::schema::of_decoded::<T>()
}
