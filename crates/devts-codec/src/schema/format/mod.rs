//! Recognizes the schema fingerprints of builds before 0.1.0.
//!
//! Journals of format 1 and committed lock files contain them, and nodes of 0.1.6 expect them in type
//! tables. The texts that this module hashes must never change.
//!
//! A schema is derived by deserializing sample values. Builds before 0.1.0 offered fewer samples, and so
//! produced and hashed different texts for types that validate their input. Most types accept the first
//! samples and are unaffected. The table shows the texts for `{id:Id,by:Map<Key,u8>}`, newest first. Like a
//! UUID, `Id` accepts only a later sample. `Key` accepts none.
//!
//! | hash | text | entry in a type table |
//! |---|---|---|
//! | current | `{id:str,by:[str=u8]}` | codec 253, before the type, unless it equals `first` |
//! | `cut` | `{id:str,by:[str]}` | codec 254, instead of 253, in old tables only |
//! | `detail` | `{id:str,by:[!Key:str]}` | codec 255, unless it equals `first` |
//! | `first` | `{id:!Id:str,by:_}` | the entry of the type itself |
//!
//! Two schemas are compared by the newest hash that both have. Accepting a match of any two hashes would be
//! wrong: the `cut` hash of a map equals the current hash of a `Vec<String>`.
//!
//! Nodes still write `detail` and `first`, although two current nodes never compare them. They are needed at
//! startup, when the type table of the previous process is compared with older tables in the journal.

pub(super) mod hashes;
pub(super) mod states;
#[cfg(test)]
mod tests;
pub(super) mod type_table;
