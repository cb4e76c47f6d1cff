//! The diary: a text file in which a process records the events that it emits and handles.
//!
//! Each line is written with a single system call, so it survives in the page cache when the process is
//! killed. A kill during the call can truncate the last line, which the reader skips. `LIFE` identifies one
//! incarnation of a node.
//!
//! | line | when it is written | what it proves |
//! |---|---|---|
//! | `life LIFE ADDRESS` | after the join, before the first event | a process without this line was killed while joining, and emitted and handled nothing |
//! | `sees LIFE`, `misses LIFE` | before the next `says` | after `sees`, that incarnation joined before any later event was emitted |
//! | `says FIRST LAST` | before these events are emitted, and after all earlier ones were | all announced events were emitted, except possibly those of the last `says` line |
//! | `heard LIFE FIRST LAST` | up to 200 ms after the handlers ran | only the most recently handled events can be missing from the diary |
//! | `gap LIFE FIRST LAST` | in the `gap` hook, after the earlier events from that origin | the same as `heard` |
//! | `rejected TEXT` | in the `rejected` hook | the run has failed |
//! | `rests` | after the last event, once the process was asked to stop emitting | the process survived until the end, and its diary is complete |

use devts::NodeId;
use devts::membership::Life;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// One line of a diary. The module documentation describes the format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    Life(Life, String),
    Sees(Life),
    Misses(Life),
    Says(u64, u64),
    Heard(Life, u64, u64),
    Gap(Life, u64, u64),
    Rejected(String),
    Rests,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Life(life, address) => write!(f, "life {} {address}", Short(life)),
            Line::Sees(life) => write!(f, "sees {}", Short(life)),
            Line::Misses(life) => write!(f, "misses {}", Short(life)),
            Line::Says(first, last) => write!(f, "says {first} {last}"),
            Line::Heard(life, first, last) => write!(f, "heard {} {first} {last}", Short(life)),
            Line::Gap(life, first, last) => write!(f, "gap {} {first} {last}", Short(life)),
            Line::Rejected(text) => write!(f, "rejected {}", text.replace('\n', " ")),
            Line::Rests => f.write_str("rests"),
        }
    }
}

impl Line {
    fn parse(line: &str) -> Option<Line> {
        if let Some(text) = line.strip_prefix("rejected ") {
            return Some(Line::Rejected(text.to_owned()));
        }
        let words: Vec<&str> = line.split(' ').collect();
        Some(match words.as_slice() {
            ["life", origin, address] => Line::Life(life(origin)?, (*address).to_owned()),
            ["sees", origin] => Line::Sees(life(origin)?),
            ["misses", origin] => Line::Misses(life(origin)?),
            ["says", first, last] => Line::Says(first.parse().ok()?, last.parse().ok()?),
            ["heard", origin, first, last] => {
                Line::Heard(life(origin)?, first.parse().ok()?, last.parse().ok()?)
            }
            ["gap", origin, first, last] => Line::Gap(life(origin)?, first.parse().ok()?, last.parse().ok()?),
            ["rests"] => Line::Rests,
            _ => return None,
        })
    }
}

/// Formats an incarnation as `NODE.BOOT`. The node ids in this example are small integers.
struct Short<'a>(&'a Life);

impl fmt::Display for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0.node.get(), self.0.boot)
    }
}

fn life(text: &str) -> Option<Life> {
    let (node, boot) = text.split_once('.')?;
    Some(Life { node: NodeId::new(node.parse().ok()?)?, boot: boot.parse().ok()? })
}

/// Reads all complete lines of a diary.
pub(crate) fn read(path: &Path) -> io::Result<Vec<Line>> {
    let text = std::fs::read_to_string(path)?;
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    let parse = |line| Line::parse(line).ok_or_else(|| io::Error::other(format!("{line:?} in {path:?}")));
    whole.lines().map(parse).collect()
}

/// A diary that is open for writing. A failed write panics, because an incomplete diary would invalidate the
/// check.
pub(crate) struct Diary {
    file: File,
    /// For each origin, the range of consecutive handled events that has not been written yet.
    heard: BTreeMap<Life, (u64, u64)>,
}

impl Diary {
    pub(crate) fn create(path: &Path) -> io::Result<Diary> {
        Ok(Diary { file: File::create_new(path)?, heard: BTreeMap::new() })
    }

    pub(crate) fn write(&mut self, line: &Line) {
        self.file.write_all(format!("{line}\n").as_bytes()).expect("cannot write the diary");
    }

    pub(crate) fn heard(&mut self, origin: Life, number: u64) {
        match self.heard.get_mut(&origin) {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => {
                self.flush_origin(origin);
                self.heard.insert(origin, (number, number));
            }
        }
    }

    pub(crate) fn gap(&mut self, origin: Life, first: u64, last: u64) {
        self.flush_origin(origin);
        self.write(&Line::Gap(origin, first, last));
    }

    /// Writes all buffered ranges.
    pub(crate) fn flush(&mut self) {
        for (origin, (first, last)) in std::mem::take(&mut self.heard) {
            self.write(&Line::Heard(origin, first, last));
        }
    }

    fn flush_origin(&mut self, origin: Life) {
        if let Some((first, last)) = self.heard.remove(&origin) {
            self.write(&Line::Heard(origin, first, last));
        }
    }
}
