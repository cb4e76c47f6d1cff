//! [`Items`]: passes the items of an array, or the entries of a map, to a visitor.

use super::{Error, Reader};
use cbor4ii::core::dec::is_break;
use serde::de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};

/// The items of an array, or the entries of a map.
pub(super) struct Items<'a, 'de> {
    pub(super) reader: &'a mut Reader<'de>,
    /// The number of remaining items, or `None` for indefinite length.
    pub(super) left: Option<usize>,
    /// The reader's remaining nesting depth after the last item.
    pub(super) outer_depth: u32,
    /// Whether the keys name fields or a variant.
    pub(super) has_names: bool,
}

impl<'de> Items<'_, 'de> {
    pub(super) fn visit_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(&mut self)?;
        self.close()?;
        Ok(value)
    }

    pub(super) fn visit_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(&mut self)?;
        self.close()?;
        Ok(value)
    }

    /// Checks that all items have been read, and leaves the nesting level.
    pub(super) fn close(&mut self) -> Result<(), Error> {
        if self.next()? {
            return Err(Error::custom("the input has more items than the type expects"));
        }
        self.reader.depth = self.outer_depth;
        Ok(())
    }

    /// Advances to the next item. Returns `false` at the end.
    fn next(&mut self) -> Result<bool, Error> {
        match &mut self.left {
            Some(0) => return Ok(false),
            Some(left) => *left -= 1,
            None if is_break(self.reader)? => {
                self.left = Some(0);
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }
}

impl<'de> SeqAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.next()? { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

impl<'de> MapAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if !self.next()? {
            return Ok(None);
        }
        self.reader.is_key = true;
        self.reader.is_name = self.has_names;
        let key = seed.deserialize(&mut *self.reader);
        self.reader.is_key = false;
        key.map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}
