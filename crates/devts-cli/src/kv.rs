//! `devts kv`: reads and writes the map of `Kv` or `Store` nodes.

use crate::access::{Access, Guest};
use crate::duration;
use crate::failure::Failure;
use crate::json_value::to_hex;
use crate::map::{Kind, Map};
use crate::output::{Lines, json, line, note, note_watching, one_line, printable};
use clap::Subcommand;
use devts::NodeId;
use devts::errors::ChannelError;
use devts_nodes::{FeedItem, VALUE_MAX, redact_key};
use serde::Serialize;
use std::fmt;
use std::io::{IsTerminal, Read, Write};
use std::time::Duration;

/// The delay between attempts to resume a watch on another node.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Read and write the key-value map of a cluster with `Kv` or `Store` nodes
#[derive(clap::Args, Debug)]
pub(crate) struct Kv {
    /// Use the map of the `Store` nodes. This is the default if the cluster has no `Kv` node, counting nodes
    /// that are down
    #[arg(long, global = true)]
    store: bool,
    /// Use the map of the `Kv` nodes that were joined under this name, which have the kind `kv#NAME`
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "store")]
    map: Option<String>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Print the value of a key, followed by a newline
    Get {
        #[command(flatten)]
        access: Access,
        key: String,
        /// Print the raw bytes of the value, without a trailing newline
        #[arg(long, conflicts_with = "json")]
        raw: bool,
    },
    /// Set a key
    Put {
        #[command(flatten)]
        access: Access,
        key: String,
        #[arg(allow_hyphen_values = true, required_unless_present = "stdin")]
        value: Option<String>,
        /// Read the value from standard input
        #[arg(long, alias = "raw", conflicts_with = "value")]
        stdin: bool,
        /// Write only if the key has this version, as shown by `get --json`. Use 0 to write only if the key
        /// does not exist. `Store` only
        #[arg(long, value_name = "VERSION")]
        if_version: Option<u64>,
        /// Expire the key after this time, such as 90s, 30m, 2h or 7d. `Kv`
        /// only
        #[arg(long, value_name = "TIME", value_parser = duration::parse_positive, conflicts_with = "if_version")]
        ttl: Option<Duration>,
    },
    /// Delete a key
    Del {
        #[command(flatten)]
        access: Access,
        key: String,
        /// Delete only if the key has this version, as shown by `get --json`. `Store` only
        #[arg(long, value_name = "VERSION")]
        if_version: Option<u64>,
    },
    /// Print all keys that start with PREFIX, with their values
    Scan {
        #[command(flatten)]
        access: Access,
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Print changes to keys that start with PREFIX, until Ctrl-C
    Watch {
        #[command(flatten)]
        access: Access,
        #[arg(default_value = "")]
        prefix: String,
    },
}

/// A map entry, or a change to an entry, prepared for printing.
///
/// Values that are not UTF-8 are printed in hex. In text output each entry is a single line, with control
/// characters and backslashes escaped. If a value could be mistaken for the `deleted` or `bytes ..` marker,
/// its first character is escaped too. A session id in a key is hidden.
#[derive(Serialize)]
struct Entry {
    key: String,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<String>,
    /// The version of the entry. Only a `Store` has versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
}

impl Entry {
    fn new(key: String, value: Option<&[u8]>, version: Option<u64>) -> Entry {
        let text = value.and_then(|value| std::str::from_utf8(value).ok()).map(str::to_owned);
        let key = redact_key(&key).into_owned();
        Entry { key, bytes: value.filter(|_| text.is_none()).map(to_hex), value: text, version }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |text: &str| one_line(&text.replace('\\', r"\\"));
        let key = line(&self.key);
        match (&self.value, &self.bytes) {
            (Some(text), _) if is_ambiguous(text) => {
                write!(f, "{key}\t{}{}", text[..1].escape_unicode(), &text[1..])
            }
            (Some(text), _) => write!(f, "{key}\t{}", line(text)),
            (None, Some(hex)) => write!(f, "{key}\tbytes {hex}"),
            (None, None) => write!(f, "{key}\tdeleted"),
        }
    }
}

/// Returns whether `text` could be mistaken for the marker of a deletion or of a binary value.
fn is_ambiguous(text: &str) -> bool {
    let is_digits = |rest: &str| rest.bytes().all(|byte| byte.is_ascii_hexdigit());
    text == "deleted" || text.strip_prefix("bytes ").is_some_and(is_digits)
}

/// Reads a value from standard input.
fn read_value() -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    std::io::stdin().lock().take(VALUE_MAX as u64 + 1).read_to_end(&mut bytes)?;
    match bytes.len() > VALUE_MAX {
        true => {
            Err(Failure::other(format!("standard input exceeds the maximum value size of {VALUE_MAX} bytes")))
        }
        false => Ok(bytes),
    }
}

/// Prints a value followed by a newline. On a terminal, control characters and invalid UTF-8 are escaped.
fn print(value: &[u8]) -> Result<(), Failure> {
    if !std::io::stdout().is_terminal() {
        return write(&[value, b"\n"].concat());
    }
    let mut text = String::new();
    for chunk in value.utf8_chunks() {
        text += &printable(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    line(text)
}

fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

impl Kv {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let access = match &self.verb {
            Verb::Get { access, .. }
            | Verb::Put { access, .. }
            | Verb::Del { access, .. }
            | Verb::Scan { access, .. }
            | Verb::Watch { access, .. } => access,
        };
        let command = async |guest: &Guest| {
            let kind = Kind::of(guest, self.store, self.map.as_deref()).await?;
            let find = async |failed| {
                let node = kind.node(guest, failed, access.timeout()).await?;
                Ok((node, Map::on(guest, &kind, node, access.timeout())))
            };
            self.verb.perform(guest, find, access.json).await
        };
        access.run_as_guest(command).await
    }
}

/// Returns whether `text` looks like a long option, in which case it was probably a typo rather than a value.
fn is_option(text: &str) -> bool {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|sign| sign.is_ascii_lowercase() || sign == '-');
    text.strip_prefix("--").is_some_and(is_name)
}

impl Verb {
    async fn perform(
        &self,
        guest: &Guest,
        find: impl AsyncFn(Option<NodeId>) -> Result<(NodeId, Map), Failure>,
        as_json: bool,
    ) -> Result<(), Failure> {
        let (node, map) = find(None).await?;
        let missing = |key: &str| Failure::not_found(format!("key {key:?} not found"));
        match self {
            Verb::Get { key, raw, .. } => {
                let (value, version) = map.get(key).await?.ok_or_else(|| missing(key))?;
                if as_json {
                    return json(&Entry::new(key.clone(), Some(&value[..]), version));
                }
                if *raw { write(&value) } else { print(&value) }
            }
            Verb::Put { key, value, if_version, ttl, .. } => {
                let written = value.clone().map_or_else(read_value, |value| Ok(value.into()))?;
                match ttl {
                    Some(ttl) => map.put_with_ttl(key, written, *ttl).await?,
                    None => map.put(key, written, *if_version).await?,
                }
                if let Some(option) = value.as_ref().filter(|value| is_option(value)) {
                    note(format!("{option:?} was stored as the value, although it looks like an option"));
                }
                Ok(())
            }
            Verb::Del { key, if_version, .. } => match map.delete(key, *if_version).await? {
                true => Ok(()),
                false => Err(missing(key)),
            },
            Verb::Scan { prefix, .. } => {
                let entries = map.scan(prefix).await?.into_iter();
                let mut entries =
                    entries.map(|(key, (value, version))| Entry::new(key, Some(&value), version));
                match as_json {
                    true => json(&entries.collect::<Vec<_>>()),
                    false => entries.try_for_each(line),
                }
            }
            Verb::Watch { prefix, .. } => {
                let lines = Lines::new(as_json);
                guest.until_stopped(Some(&lines), watch(guest, node, map, find, prefix, &lines)).await
            }
        }
    }
}

/// Prints the changes that one node reports. If that node goes away or is sick, resumes on the next node of
/// the same kind.
async fn watch(
    guest: &Guest,
    mut node: NodeId,
    mut map: Map,
    find: impl AsyncFn(Option<NodeId>) -> Result<(NodeId, Map), Failure>,
    prefix: &str,
    lines: &Lines,
) -> Result<(), Failure> {
    loop {
        match print_changes(&map, prefix, lines).await {
            Ok(())
            | Err(
                ChannelError::PeerGone { .. } | ChannelError::Busy { .. } | ChannelError::NotMember { .. },
            ) => {}
            Err(error) => return Err(error.into()),
        }
        lines.note("the watched node is gone or cannot serve; some changes may be missed while reconnecting");
        // The only node with the map may be restarting, so keep retrying. If all members are gone,
        // `Guest::until_stopped` cancels this loop.
        (node, map) = loop {
            guest.sleep(RETRY_DELAY).await;
            if let Ok(found) = find(Some(node)).await {
                break found;
            }
        };
    }
}

async fn print_changes(map: &Map, prefix: &str, lines: &Lines) -> Result<(), ChannelError> {
    let mut changes = map.watch(prefix).await?;
    note_watching();
    while let Some(change) = changes.next().await? {
        match change {
            FeedItem::Item(change) => lines.print(&Entry::new(change.key, change.value.as_deref(), None)),
            FeedItem::Lagged(count) => {
                lines.note(format!("{count} changes were skipped because this watch fell behind"))
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Entry;

    #[test]
    fn session_ids_are_hidden_in_text_and_json() {
        let entry = Entry::new("session/q2UpaXhwXGtbm0Tb1Ad-_w".into(), Some(b"{}"), None);
        for shown in [entry.to_string(), serde_json::to_string(&entry).unwrap()] {
            assert!(shown.contains("session/(hidden ") && !shown.contains("q2Upa"), "{shown}");
        }
    }
}
