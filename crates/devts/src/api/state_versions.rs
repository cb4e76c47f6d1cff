//! The versions of a node's state, and the conversions between them.
//!
//! A state of version 1 is encoded as it is. A later version has a trailer with its number and schema, and
//! with copies of the state for the earlier releases that must be able to read it.

use crate::api::state_hooks::{Encoded, decode_state};
use crate::api::state_type::{Fields, StateType, encode_state};
use crate::error::{Error, Result};
use crate::message::trailer::{self, Tag};
use bytes::Bytes;
use devts_codec::encode::with_state_depth;
use devts_codec::schema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

const TAG: Tag = b"\xffdevts version 1";
/// Starts the announced schema of a state that has a trailer. Every release parses it as an unknown schema,
/// and leaves the decision to the trailer.
const VERSIONED: &str = "version ";

#[derive(Serialize, Deserialize)]
struct Trailer {
    version: u16,
    schema: String,
    /// The schema and the bytes of the copy in each earlier version.
    earlier: BTreeMap<u16, (String, Bytes)>,
}

type ConvertFn = dyn Fn(&[u8], &StateType) -> Result<Vec<u8>> + Send + Sync;

/// A conversion from or into an earlier version.
#[derive(Clone)]
pub(crate) struct Conversion {
    earlier: StateType,
    /// Decodes a state, converts it, and encodes it as the given type.
    convert: Arc<ConvertFn>,
}

impl Conversion {
    pub(crate) fn new<A, B>(earlier: StateType, convert: fn(A) -> B) -> Conversion
    where
        A: DeserializeOwned + 'static,
        B: Serialize + 'static,
    {
        let convert =
            move |bytes: &[u8], ty: &StateType| Ok(encode_state(&convert(decode_state(bytes)?), Some(ty))?.0);
        Conversion { earlier, convert: Arc::new(convert) }
    }
}

#[derive(Clone)]
pub(crate) struct StateVersions {
    pub(crate) version: u16,
    /// The type that `restore` and `merge` accept.
    pub(crate) current: Option<StateType>,
    pub(crate) from: BTreeMap<u16, Conversion>,
    pub(crate) into: BTreeMap<u16, Conversion>,
}

/// A state in the version that `restore` and `merge` accept.
pub(crate) struct Readable {
    pub(crate) bytes: Bytes,
    /// The fields of the original.
    pub(crate) fields: Fields,
    /// Describes a field or variant that appears to have been renamed. It is `None` for a state of version 1,
    /// which does not contain its schema. [`StateVersions::renamed`] checks the announced one.
    pub(crate) renamed: Option<String>,
}

impl StateVersions {
    pub(crate) fn new() -> StateVersions {
        StateVersions { version: 1, current: None, from: BTreeMap::new(), into: BTreeMap::new() }
    }

    /// Returns the types of all versions, starting with the current one.
    pub(crate) fn types(&self) -> impl Iterator<Item = (u16, &StateType)> {
        let earlier = self.from.iter().chain(&self.into).map(|(version, to)| (*version, &to.earlier));
        self.current.iter().map(|current| (self.version, current)).chain(earlier)
    }

    /// Returns why a node with these versions cannot join.
    pub(crate) fn fault(&self) -> Option<String> {
        let current = self.version;
        match self.from.keys().chain(self.into.keys()).find(|version| !(1..current).contains(version)) {
            Some(version) => Some(format!("version {version} is not earlier than its version {current}")),
            None => self.types().find_map(|(_, ty)| ty.fault.clone()),
        }
    }

    /// Returns the schema that is announced to peers, and stored beside the state.
    pub(crate) fn announced_schema(&self) -> Option<String> {
        let current = self.current.as_ref()?;
        Some(if self.version == 1 { current.schema.clone() } else { format!("{VERSIONED}{}", self.version) })
    }

    /// Adds the version and the earlier copies to a snapshot.
    pub(crate) fn write(&self, (mut state, schema): Encoded) -> Result<Encoded> {
        let mut earlier = BTreeMap::new();
        for (version, Conversion { earlier: ty, convert }) in &self.into {
            let copy = with_state_depth(&mut || convert(&state, ty))?;
            earlier.insert(*version, (ty.schema.clone(), copy.into()));
        }
        let trailer = Trailer { version: self.version, schema, earlier };
        trailer::append(&mut state, TAG, (self.version > 1).then_some(&trailer))?;
        Ok((state, self.announced_schema().unwrap_or(trailer.schema)))
    }

    /// Returns why a state with this announced schema cannot be read. The text follows "the state".
    pub(crate) fn mismatch(&self, announced: &str) -> Option<String> {
        let is_decidable = self.current.is_some() && !announced.starts_with(VERSIONED);
        is_decidable.then(|| self.type_for(1, announced).err())?
    }

    /// Describes a field or variant of a state with this announced schema that appears to have been renamed.
    pub(crate) fn renamed(&self, announced: &str) -> Option<String> {
        schema::state_renamed(announced, &self.accepted(1)?.schema)
    }

    /// Returns whether [`Self::read`] may have to decode a whole state.
    pub(crate) fn may_decode(&self) -> bool {
        self.version > 1 || self.current.as_ref().is_some_and(|ty| ty.compare_fields.is_some())
    }

    /// Converts a state, whose announced schema has no [mismatch](Self::mismatch), to the current version.
    pub(crate) fn read(&self, mut bytes: Bytes) -> Result<Readable> {
        let unversioned = Trailer { version: 1, schema: String::new(), earlier: BTreeMap::new() };
        let Trailer { version: newest, schema, earlier } =
            trailer::take(&mut bytes, TAG)?.unwrap_or(unversioned);
        let copy = earlier.into_iter().rfind(|(version, _)| self.accepted(*version).is_some());
        let (version, (schema, mut bytes)) =
            copy.filter(|_| newest > self.version).unwrap_or((newest, (schema, bytes)));
        let ty = self.type_for(version, &schema).map_err(|why| Error::msg(format!("the state {why}")))?;
        let fields = match (newest.cmp(&self.version), ty.compare_fields) {
            (Ordering::Less, _) => Fields::Fewer,
            (Ordering::Greater, _) => Fields::More,
            (Ordering::Equal, Some(compare)) => with_state_depth(&mut || compare(&bytes)),
            (Ordering::Equal, None) => Fields::Same,
        };
        if let Some((Conversion { convert, .. }, current)) =
            self.from.get(&version).zip(self.current.as_ref())
        {
            bytes = with_state_depth(&mut || convert(&bytes, current))?.into();
        }
        Ok(Readable { bytes, fields, renamed: schema::state_renamed(&schema, &ty.schema) })
    }

    fn accepted(&self, version: u16) -> Option<&StateType> {
        let current = self.current.as_ref().filter(|_| version == self.version);
        current.or_else(|| Some(&self.from.get(&version)?.earlier))
    }

    fn type_for(&self, version: u16, written: &str) -> std::result::Result<&StateType, String> {
        let ours = self.version;
        let Some(ty) = self.accepted(version) else {
            let advice = match version < ours {
                true => format!("add `from({version} = Old)` to `#[restore]`"),
                false => format!(
                    "run the later release. This one can read only the states that the later one has written with \
                     `into({ours} = Old)` in its `#[restore]`"
                ),
            };
            return Err(format!("has version {version}, but this binary restores version {ours}: {advice}"));
        };
        match schema::state_misread(written, &ty.schema) {
            Some(what) => Err(format!(
                "is `{written}`, but this binary restores `{}` ({what}): {}",
                ty.schema,
                self.advice_for_changed(version)
            )),
            None => Ok(ty),
        }
    }

    /// Tells the user what to write, now that the type of this version has changed.
    pub(crate) fn advice_for_changed(&self, version: u16) -> String {
        if version < self.version {
            return format!("use the unchanged type of version {version} in `from` and `into`");
        }
        format!(
            "keep the earlier type under a name such as `Old`, write `#[restore(version = {}, from({version} = \
             Old), into({version} = Old))]`, and add `impl From<Old> for New` and `impl From<New> for Old`",
            version.saturating_add(1)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Conversion, Fields, StateType, StateVersions};

    #[test]
    fn format_1_is_unchanged_and_both_releases_read_it() {
        let sample =
            b"\x07\x09\x01\x02\x07(u8,u8)\x01\x01\x02u8\x01\x07\x11\0\0\0\0\0\0\0\xffdevts version 1";
        let old = StateVersions { current: Some(StateType::of::<u8>()), ..StateVersions::new() };
        let mut new = StateVersions { version: 2, current: Some(StateType::of::<(u8, u8)>()), ..old.clone() };
        new.into.insert(1, Conversion::new(StateType::of::<u8>(), |(first, _): (u8, u8)| first));
        assert_eq!(new.write((vec![7, 9], "(u8,u8)".into())).unwrap(), (sample.into(), "version 2".into()));
        let read = [old, new].map(|release| release.read(Bytes::from_static(sample)).unwrap());
        assert_eq!(
            read.map(|state| (state.bytes.to_vec(), state.fields)),
            [(vec![7], Fields::More), (vec![7, 9], Fields::Same)]
        );
    }
}
