//! Checkpoints, snapshots and backups have only a map, so a state machine is stored as entries of that map:
//!
//! | key | value | version |
//! |---|---|---|
//! | `\0machine` | the [head](super::head) of the base state | 0 |
//! | `\0machine/state` | the base state | the index of its last command |
//! | `\0machine/<index>` | a chunk of commands | the index of its last command, as in the key |

use crate::storage::encoded::{BaseState, EncodedMachine, freed_in_steps};
use crate::storage::map::{Map, Versioned};
use std::collections::BTreeMap;

/// The key of the head, which is also the prefix of the other keys.
const HEAD: &str = "\0machine";
const STATE: &str = "\0machine/state";

impl From<BTreeMap<String, Versioned>> for Map {
    fn from(mut entries: BTreeMap<String, Versioned>) -> Map {
        let machine = take(&mut entries);
        Map::from_parts(entries, machine)
    }
}

impl From<Map> for BTreeMap<String, Versioned> {
    fn from(map: Map) -> BTreeMap<String, Versioned> {
        let (mut entries, machine) = map.into_parts();
        entries.extend(to_entries(machine));
        entries
    }
}

/// Removes the entries of a state machine from a stored map, and assembles them.
pub(crate) fn take(entries: &mut BTreeMap<String, Versioned>) -> EncodedMachine {
    let keys: Vec<String> = entries.keys().filter(|key| key.starts_with(HEAD)).cloned().collect();
    let mut base = BaseState::default();
    let mut chunks = BTreeMap::new();
    for (key, Versioned { value, version }) in keys.iter().filter_map(|key| entries.remove_entry(key)) {
        match &*key {
            HEAD => base.head = value,
            STATE => {
                base.state = freed_in_steps(value);
                base.index = version;
            }
            _ => _ = chunks.insert(version, value),
        }
    }
    EncodedMachine::from_parts(base, chunks)
}

/// Returns the entries that store a state machine.
pub(crate) fn to_entries(machine: EncodedMachine) -> impl Iterator<Item = (String, Versioned)> {
    let (BaseState { head, state, index }, chunks) = machine.into_parts();
    let chunks = chunks.map(|(last, chunk)| (format!("{HEAD}/{last}"), chunk, last));
    let parts = [(HEAD.into(), head, 0), (STATE.into(), state, index)].into_iter().chain(chunks);
    let parts = parts.filter(|(_, value, _)| !value.is_empty());
    parts.map(|(key, value, version)| (key, Versioned { value, version }))
}
