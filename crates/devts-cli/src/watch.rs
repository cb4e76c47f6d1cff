//! `devts watch`: prints membership changes and events as they happen.

use crate::access::{Access, Guest};
use crate::changes;
use crate::failure::Failure;
use crate::json_value::{JsonValue, to_hex};
use crate::output::{Lines, note_watching, one_line};
use devts::__private::handle_by_name;
use devts::NodeId;
use devts::codecs::Codec;
use devts::remote::Names;
use serde::Serialize;
use std::fmt;
use std::sync::Arc;

/// Print membership changes and events, until Ctrl-C
#[derive(clap::Args, Debug)]
pub(crate) struct Watch {
    #[command(flatten)]
    access: Access,
    /// Wire names of the events to print. Put this option after ADDR. CBOR events are printed as JSON, other
    /// events in hex
    #[arg(long, value_name = "NAME", num_args = 1..)]
    events: Vec<String>,
    /// Print the changes of an instance's nodes separately, as `--json` always does
    #[arg(long)]
    nodes: bool,
}

/// An event that a node emitted.
#[derive(Serialize)]
struct Emitted {
    event: String,
    from: String,
    /// The decoded event, if it is encoded in CBOR.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<JsonValue>,
    /// The payload in hex, if it could not be decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<String>,
    #[serde(skip)]
    name: String,
}

impl Emitted {
    fn new(event: String, from: NodeId, codec: Codec, bytes: &[u8]) -> Emitted {
        let value = if codec == Codec::Cbor { codec.decode(bytes).ok() } else { None };
        let bytes = value.is_none().then(|| to_hex(&hide_session_ids(bytes)));
        let name = Names::among([from]).of(from).to_string();
        Emitted { event, from: from.to_string(), value, bytes, name }
    }
}

/// Overwrites the session ids in the writes of a `Kv`, which has them in its keys during an upgrade.
fn hide_session_ids(payload: &[u8]) -> Vec<u8> {
    // The length of such a key in postcard, and its prefix.
    const START: &[u8] = b"\x1esession/";
    const ID_LEN: usize = 22;
    let mut shown = payload.to_vec();
    for (at, window) in payload.windows(START.len() + ID_LEN).enumerate() {
        if window.starts_with(START) {
            shown[at + START.len()..][..ID_LEN].fill(b'*');
        }
    }
    shown
}

impl fmt::Display for Emitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "event {} from {}: ", self.event, self.name)?;
        match (&self.value, &self.bytes) {
            (Some(JsonValue(value)), _) => f.write_str(&one_line(&value.to_string())),
            (None, bytes) => write!(f, "bytes {}", bytes.as_deref().unwrap_or_default()),
        }
    }
}

impl Watch {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let lines = Arc::new(Lines::new(self.access.json));
        let mut builder = self.access.builder();
        for name in &self.events {
            let event = name.clone();
            let lines = lines.clone();
            handle_by_name(&mut builder, name.clone(), move |from, codec, bytes| {
                lines.print(&Emitted::new(event.clone(), from, codec, bytes));
            });
        }
        let follow = async |guest: &Guest| {
            let changes = changes::follow(guest, guest.membership(), &lines, self.nodes || self.access.json);
            note_watching();
            guest.until_stopped(Some(&lines), changes).await
        };
        self.access.run_as_guest_with(builder, follow).await
    }
}

#[cfg(test)]
mod tests {
    use super::hide_session_ids;

    #[test]
    fn session_ids_in_events_are_hidden() {
        let shown = hide_session_ids(b"\x01\x1esession/q2UpaXhwXGtbm0Tb1Ad-_w\x07");
        assert_eq!(shown, b"\x01\x1esession/**********************\x07");
    }
}
