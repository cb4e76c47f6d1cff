//! Infers the [`Layout`] of a value from its `Serialize` implementation.

use super::layout::Layout;
use crate::encode;
use crate::encode::WriteError as Error;
use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

/// The maximum number of distinct item layouts in a list. A list with more is not compared.
const MAX_ITEMS: usize = 16;

impl Layout {
    /// Returns the layout of a value, or `Unknown` if its `Serialize` fails.
    ///
    /// Parts of the type that the value does not contain are `Unknown`. Only the first items of each list are
    /// inspected.
    pub fn of_value<T: Serialize + ?Sized>(value: &T) -> Layout {
        value.serialize(Recorder { inspected: MAX_ITEMS }).unwrap_or(Layout::Unknown)
    }
}

/// The layout of a value, inferred from all items of its lists, and the number of fields that were skipped
/// inside `devts::codecs::Cbor` values. The count is separate because a layout shows such values only as
/// bytes.
pub type FullLayout = (Layout, usize);

pub(super) fn full_layout<T: Serialize + ?Sized>(value: &T) -> FullLayout {
    let (layout, notes) = encode::with_notes(|| value.serialize(Recorder { inspected: usize::MAX }));
    (layout.unwrap_or(Layout::Unknown), notes.skipped_fields)
}

#[derive(Clone, Copy)]
struct Recorder {
    /// How many items of each list to inspect.
    inspected: usize,
}

/// A compound value that is being serialized.
struct Compound {
    recorder: Recorder,
    variant: Option<(u32, &'static str)>,
    members: Vec<(String, Layout)>,
}

impl Compound {
    fn new(recorder: Recorder, variant: Option<(u32, &'static str)>) -> Compound {
        Compound { recorder, variant, members: Vec::new() }
    }

    fn add<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<(), Error> {
        self.members.push((name.to_owned(), value.serialize(self.recorder)?));
        Ok(())
    }

    fn into_layout(self) -> Layout {
        variant(self.variant, Layout::Members(self.members))
    }
}

/// A list or map that is being serialized.
struct Items {
    recorder: Recorder,
    /// How many items were inspected.
    count: usize,
    different: Vec<Layout>,
    /// The last key of a map.
    key: Layout,
}

impl Items {
    fn new(recorder: Recorder) -> Items {
        Items { recorder, count: 0, different: Vec::new(), key: Layout::Unknown }
    }

    fn add(&mut self, item: impl FnOnce(&mut Items) -> Result<Layout, Error>) -> Result<(), Error> {
        if self.count >= self.recorder.inspected {
            return Ok(());
        }
        self.count += 1;
        let item = item(self)?;
        if self.different.len() <= MAX_ITEMS && !self.different.contains(&item) {
            self.different.push(item);
        }
        Ok(())
    }

    /// Sorts the layouts, so that the result does not depend on the iteration order of a `HashMap`.
    fn into_layout(mut self) -> Layout {
        if self.different.len() > MAX_ITEMS {
            return Layout::List(Vec::new());
        }
        self.different.sort_unstable();
        Layout::List(self.different)
    }
}

fn variant(variant: Option<(u32, &'static str)>, content: Layout) -> Layout {
    match variant {
        Some((number, name)) => Layout::Variants(vec![(number, name.to_owned(), content)]),
        None => content,
    }
}

macro_rules! leaves {
    ($($method:ident($type:ty) $name:literal)*) => {$(
        fn $method(self, _: $type) -> Result<Layout, Error> {
            Ok(Layout::Leaf($name))
        }
    )*};
}

impl Serializer for Recorder {
    type Ok = Layout;
    type Error = Error;
    type SerializeSeq = Items;
    type SerializeTuple = Compound;
    type SerializeTupleStruct = Compound;
    type SerializeTupleVariant = Compound;
    type SerializeMap = Items;
    type SerializeStruct = Compound;
    type SerializeStructVariant = Compound;

    leaves! {
        serialize_bool(bool) "bool" serialize_i8(i8) "i8" serialize_i16(i16) "i16" serialize_i32(i32) "i32"
        serialize_i64(i64) "i64" serialize_i128(i128) "i128" serialize_u8(u8) "u8" serialize_u16(u16) "u16"
        serialize_u32(u32) "u32" serialize_u64(u64) "u64" serialize_u128(u128) "u128" serialize_f32(f32) "f32"
        serialize_f64(f64) "f64" serialize_char(char) "char" serialize_str(&str) "str" serialize_bytes(&[u8]) "bytes"
    }

    fn serialize_none(self) -> Result<Layout, Error> {
        Ok(Layout::Option(Vec::new()))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Layout, Error> {
        Ok(Layout::Option(vec![value.serialize(self)?]))
    }

    fn serialize_unit(self) -> Result<Layout, Error> {
        Ok(Layout::Members(Vec::new()))
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<Layout, Error> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(
        self,
        _: &'static str,
        number: u32,
        name: &'static str,
    ) -> Result<Layout, Error> {
        Ok(variant(Some((number, name)), Layout::Members(Vec::new())))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<Layout, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        number: u32,
        name: &'static str,
        value: &T,
    ) -> Result<Layout, Error> {
        Ok(variant(Some((number, name)), value.serialize(self)?))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Items, Error> {
        Ok(Items::new(self))
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound, Error> {
        Ok(Compound::new(self, None))
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Compound, Error> {
        Ok(Compound::new(self, None))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        number: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Compound, Error> {
        Ok(Compound::new(self, Some((number, name))))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Items, Error> {
        Ok(Items::new(self))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Compound, Error> {
        Ok(Compound::new(self, None))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        number: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Compound, Error> {
        Ok(Compound::new(self, Some((number, name))))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl SerializeSeq for Items {
    type Ok = Layout;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(|items| value.serialize(items.recorder))
    }

    fn end(self) -> Result<Layout, Error> {
        Ok(self.into_layout())
    }
}

impl SerializeMap for Items {
    type Ok = Layout;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        if self.count < self.recorder.inspected {
            self.key = key.serialize(self.recorder)?;
        }
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(|items| {
            let key = std::mem::replace(&mut items.key, Layout::Unknown);
            let value = value.serialize(items.recorder)?;
            Ok(Layout::Members(vec![(String::new(), key), (String::new(), value)]))
        })
    }

    fn end(self) -> Result<Layout, Error> {
        Ok(self.into_layout())
    }
}

macro_rules! compounds {
    ($($trait:ident $method:ident($($key:ident)?) $name:expr;)*) => {$(
        impl $trait for Compound {
            type Ok = Layout;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Result<(), Error> {
                self.add($name, value)
            }

            fn end(self) -> Result<Layout, Error> {
                Ok(self.into_layout())
            }
        }
    )*};
}

compounds! {
    SerializeTuple serialize_element() "";
    SerializeTupleStruct serialize_field() "";
    SerializeTupleVariant serialize_field() "";
    SerializeStruct serialize_field(key) key;
    SerializeStructVariant serialize_field(key) key;
}
