//! [`Announcement`]: the values that a node keeps its linked peers informed of, and their wire format.
//!
//! An announcement travels in a `Shape` frame, as a key and a text. The engine keeps the last text of each
//! key, sends it when it changes, and repeats it on each new link.
//!
//! The key `info` is not an announcement. The engine sends no `Shape` frame for it.

use crate::data::roster::Roster;
use crate::event_set::{Generation, Lineage};
use crate::members::status::STATUS;
use crate::unread::UnreadRank;
use devts_proto::engine::Engine;
use std::time::Duration;

const STATE_SCHEMA: &str = "state";
const GAP_RANK: &str = "state gaps";
const UNREAD_RANK: &str = "state unread";
const GENERATION: &str = "state generation";
const LINEAGES: &str = "state lineages";
const ROSTER: &str = "state roster";
const ENCODING_SNAPSHOT: &str = "encoding state";
const SNAPSHOT_FAILURE: &str = "no state";
const UNAVAILABLE: &str = "unavailable";

/// The texts of [`UNAVAILABLE`].
const STARTING: &str = "yes";
const STOPPING: &str = "stopping";
const BEHIND: &str = "behind ";

#[derive(Debug, PartialEq)]
pub(crate) enum Announcement {
    /// The schema of the sender's snapshots.
    StateSchema(String),
    /// A number that grows with the events missing from the sender's state.
    GapRank(u64),
    /// The generation of the sender's state. It is announced only after the restore of a backup.
    Generation(Generation),
    /// The lineages of the sender's state, oldest first.
    Lineages(Vec<Lineage>),
    /// The sender's roster. It names the kind, because it can arrive before the sender is in the view.
    Roster {
        kind: String,
        roster: Box<Roster>,
    },
    UnreadRank(UnreadRank),
    /// For how long the sender has been encoding a snapshot, or `None` once it has finished.
    EncodingSnapshot(Option<Duration>),
    /// Why the sender last failed to take a snapshot, or `None` after a success.
    SnapshotFailure(Option<String>),
    Availability(Availability),
    /// The status of the sender or of another member, in the format of [`status`](super::status).
    Status {
        key: String,
        value: String,
    },
    /// The schemas of the channel messages of one kind, one per line. Every key that is not reserved for
    /// another variant is such a kind.
    MessageSchemas {
        kind: String,
        schemas: String,
    },
}

/// Whether a node serves requests.
///
/// [`Member::ready`](super::member::Member::ready) alone is not enough. A node with a stored state is marked
/// ready before it has caught up completely, and a stopping node stays ready until it leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Availability {
    Starting,
    #[default]
    Available,
    Stopping,
    /// The node hangs or has a full disk, in this minute of its clock. Peers read it as `Starting`, and the
    /// number only makes each repetition a change.
    Unwell(u64),
    /// Likewise, but the node is also [behind](crate::health::State::Behind) or has failed.
    Behind(u64),
}

impl Announcement {
    /// Sends this announcement to all current and future peers.
    #[inline(never)] // keeps the driver's loop over its commands small
    pub(crate) fn send(self, engine: &mut Engine) {
        let (key, text) = self.encode();
        engine.set_shape(&key, &text);
    }

    fn encode(self) -> (String, String) {
        let (key, text) = match self {
            Self::StateSchema(schema) => (STATE_SCHEMA, schema),
            Self::GapRank(rank) => (GAP_RANK, rank.to_string()),
            Self::Generation(Generation { replaced, merged }) => (GENERATION, format!("{replaced} {merged}")),
            Self::Lineages(lineages) => {
                let texts = lineages.iter().map(|Lineage { founded, tag }| format!("{founded}.{tag}"));
                (LINEAGES, Vec::from_iter(texts).join(" "))
            }
            Self::Roster { kind, roster } => (ROSTER, format!("{}\n{kind}", roster.encode())),
            Self::UnreadRank(UnreadRank { kept, partial, uncovered, late }) => {
                (UNREAD_RANK, format!("{kept} {partial} {uncovered} {late}"))
            }
            Self::EncodingSnapshot(Some(elapsed)) => (ENCODING_SNAPSHOT, elapsed.as_millis().to_string()),
            Self::EncodingSnapshot(None) => (ENCODING_SNAPSHOT, String::new()),
            Self::SnapshotFailure(why) => (SNAPSHOT_FAILURE, why.unwrap_or_default()),
            Self::Availability(Availability::Starting) => (UNAVAILABLE, STARTING.into()),
            Self::Availability(Availability::Available) => (UNAVAILABLE, String::new()),
            Self::Availability(Availability::Stopping) => (UNAVAILABLE, STOPPING.into()),
            Self::Availability(Availability::Unwell(minute)) => (UNAVAILABLE, format!("unwell {minute}")),
            Self::Availability(Availability::Behind(minute)) => (UNAVAILABLE, format!("{BEHIND}{minute}")),
            Self::Status { key, value } => return (key, value),
            Self::MessageSchemas { kind, schemas } => return (kind, schemas),
        };
        (key.into(), text)
    }

    /// Returns `None` for malformed numbers. Any text counts as progress or as unavailability, so that a
    /// newer peer can add details to those.
    pub(crate) fn decode(key: String, text: String) -> Option<Announcement> {
        Some(match (key.as_str(), text.as_str()) {
            (STATE_SCHEMA, _) => Self::StateSchema(text),
            (GAP_RANK, rank) => Self::GapRank(rank.parse().ok()?),
            (UNREAD_RANK, rank) => {
                let mut parts = rank.split(' ').map_while(|part| part.parse().ok());
                Self::UnreadRank(UnreadRank {
                    kept: parts.next()?,
                    partial: parts.next()?,
                    uncovered: parts.next()?,
                    late: parts.next()?,
                })
            }
            (GENERATION, numbers) => {
                let (replaced, merged) = numbers.split_once(' ')?;
                Self::Generation(Generation {
                    replaced: replaced.parse().ok()?,
                    merged: merged.parse().ok()?,
                })
            }
            (LINEAGES, list) => {
                let decode = |text: &str| {
                    let (founded, tag) = text.split_once('.')?;
                    Some(Lineage { founded: founded.parse().ok()?, tag: tag.parse().ok()? })
                };
                Self::Lineages(list.split(' ').map(decode).collect::<Option<_>>()?)
            }
            (ROSTER, text) => {
                let (roster, kind) = text.split_once('\n')?;
                Self::Roster { kind: kind.into(), roster: Box::new(Roster::decode(roster)?) }
            }
            (ENCODING_SNAPSHOT, "") => Self::EncodingSnapshot(None),
            (ENCODING_SNAPSHOT, millis) => {
                Self::EncodingSnapshot(Some(Duration::from_millis(millis.parse().unwrap_or(0))))
            }
            (SNAPSHOT_FAILURE, "") => Self::SnapshotFailure(None),
            (SNAPSHOT_FAILURE, _) => Self::SnapshotFailure(Some(text)),
            (UNAVAILABLE, "") => Self::Availability(Availability::Available),
            (UNAVAILABLE, STOPPING) => Self::Availability(Availability::Stopping),
            (UNAVAILABLE, text) => {
                let minute = text.strip_prefix(BEHIND).and_then(|minute| minute.parse().ok());
                Self::Availability(minute.map_or(Availability::Starting, Availability::Behind))
            }
            _ if key.starts_with(STATUS) => Self::Status { key, value: text },
            _ => Self::MessageSchemas { kind: key, schemas: text },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Announcement::{self, *};
    use super::Availability::{Available, Behind, Starting, Stopping, Unwell};
    use super::Lineage;
    use std::time::Duration;

    fn decode(key: &str, text: &str) -> Option<Announcement> {
        Announcement::decode(key.into(), text.into())
    }

    #[test]
    fn announcements_have_the_bytes_of_0_1_2() {
        let status = |key: &str, value: &str| Status { key: key.into(), value: value.into() };
        for (key, text, announcement) in [
            ("state", "[u64]", StateSchema("[u64]".into())),
            ("state", "", StateSchema(String::new())),
            ("state gaps", "4294967303", GapRank((1 << 32) + 7)),
            ("encoding state", "1500", EncodingSnapshot(Some(Duration::from_millis(1500)))),
            ("encoding state", "", EncodingSnapshot(None)),
            ("no state", "too large", SnapshotFailure(Some("too large".into()))),
            ("no state", "", SnapshotFailure(None)),
            ("unavailable", "yes", Availability(Starting)),
            ("unavailable", "", Availability(Available)),
            ("unavailable", "stopping", Availability(Stopping)),
            ("devts.status", "2 0a u8", status("devts.status", "2 0a u8")),
            ("devts.status 1", "5 2 0a u8", status("devts.status 1", "5 2 0a u8")),
            ("state up", "u8\nstr", MessageSchemas { kind: "state up".into(), schemas: "u8\nstr".into() }),
        ] {
            assert_eq!(decode(key, text).as_ref(), Some(&announcement));
            assert_eq!(announcement.encode(), (key.into(), text.into()));
        }
    }

    #[test]
    fn lineages_have_a_stable_text() {
        let lineages = Lineages(vec![Lineage { founded: 0, tag: 0 }, Lineage { founded: 1800, tag: 7 }]);
        assert_eq!(decode("state lineages", "0.0 1800.7").as_ref(), Some(&lineages));
        assert_eq!(lineages.encode(), ("state lineages".into(), "0.0 1800.7".into()));
        assert_eq!(decode("state lineages", ""), None);
    }

    #[test]
    fn roster_has_a_stable_text() {
        let text = "1800 1 1,2,a 7\nshop index";
        let roster = decode("state roster", text).unwrap();
        assert!(matches!(&roster, Roster { kind, roster } if kind == "shop index" && roster.len() == 3));
        assert_eq!(roster.encode(), ("state roster".into(), text.into()));
        assert_eq!(decode("state roster", ""), None);
    }

    #[test]
    fn member_that_is_behind_is_told_apart_from_one_that_only_hangs() {
        let received = [Unwell(60), Behind(60)].map(|availability| {
            let (key, text) = Availability(availability).encode();
            decode(&key, &text)
        });
        assert_eq!(received, [Some(Availability(Starting)), Some(Availability(Behind(60)))]);
    }

    #[test]
    fn unknown_texts_are_read_as_in_0_1_2() {
        assert_eq!(decode("state gaps", "many"), None);
        assert_eq!(decode("unavailable", "busy"), Some(Availability(Starting)));
        assert_eq!(decode("encoding state", "half"), Some(EncodingSnapshot(Some(Duration::ZERO))));
    }
}
