//! Tests that the event schemas of `Store` stay unchanged, so that nodes of different releases can share a
//! store.

use devts::testing::assert_events_locked;
use devts_store::Store;
use serde::{Deserialize, Serialize};

/// The lock file dates from the first release of `Store`. To extend an event without changing it, see
/// `hidden_new_variant_keeps_the_schema_fingerprint`.
#[test]
fn store_event_schemas_match_the_lock_file() {
    assert_events_locked::<Store>("tests/data/store-events.lock");
}

/// An enum inside an event, standing in for the store's `Entry` or `Precondition`.
mod today {
    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    pub(super) enum Precondition {
        Always,
        Version(u64),
    }

    #[derive(Serialize, Deserialize, devts::Event)]
    #[event("sample")]
    struct Write(Precondition, String);

    pub(super) struct Node;

    #[devts::node("sample")]
    impl devts::Node for Node {
        #[on]
        fn write(&mut self, _: Write) {}
    }
}

/// The same enum in a later release. It hides its third variant from the schema fingerprint.
mod later {
    use super::*;
    use serde::de::{Deserializer, Visitor};
    use serde::ser::Serializer;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(remote = "Self")]
    pub(super) enum Precondition {
        Always,
        Version(u64),
        Absent { since: u64 },
    }

    impl Serialize for Precondition {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            Precondition::serialize(self, to)
        }
    }

    impl<'de> Deserialize<'de> for Precondition {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Precondition, D::Error> {
            Precondition::deserialize(FirstVariants(from, 2))
        }
    }

    /// A deserializer that exposes only the first N variants of an enum.
    struct FirstVariants<D>(D, usize);

    impl<'de, D: Deserializer<'de>> Deserializer<'de> for FirstVariants<D> {
        type Error = D::Error;

        fn deserialize_enum<V: Visitor<'de>>(
            self,
            name: &'static str,
            variants: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, D::Error> {
            self.0.deserialize_enum(name, &variants[..self.1], visitor)
        }

        fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.0.deserialize_any(visitor)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq
            tuple tuple_struct map struct identifier ignored_any
        }
    }

    #[derive(Serialize, Deserialize, devts::Event)]
    #[event("sample")]
    struct Write(Precondition, String);

    pub(super) struct Node;

    #[devts::node("sample")]
    impl devts::Node for Node {
        #[on]
        fn write(&mut self, _: Write) {}
    }
}

/// Shows how to add a variant to `Entry` or `Precondition` (in `src/store/storage`): append it, and hide it
/// as in `later`.
///
/// A node that does not know the variant rejects messages that contain it, and stops following the leader. So
/// a release may only write the variant if its predecessor can read it.
#[test]
fn hidden_new_variant_keeps_the_schema_fingerprint() {
    let lock = std::env::temp_dir().join(format!("devts-variant-{}.lock", std::process::id()));
    std::fs::write(&lock, SAMPLE).unwrap();
    assert_events_locked::<today::Node>(&lock);
    assert_events_locked::<later::Node>(&lock);
    std::fs::remove_file(lock).unwrap();
    let new = later::Precondition::Absent { since: 7 };
    let bytes = postcard::to_vec(&new).unwrap();
    assert_eq!(postcard::from_bytes::<later::Precondition>(&bytes), Ok(new));
    assert!(postcard::from_bytes::<today::Precondition>(&bytes).is_err());
}

/// The lock file entry that both nodes must match.
const SAMPLE: &str = "sample 1 3c542073e9470bc9";
