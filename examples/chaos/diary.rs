//! The diary in which a process records its events, and what the diary of a killed process proves.
//!
//! Each line goes to the kernel in one call, and data in the kernel outlives the process. A kill during the call can cut off the
//! last line, which is then skipped.
//!
//! | line | is written | so |
//! |---|---|---|
//! | `life LIFE ADDRESS` | after the join, before the first event | a process without it was killed while it joined, and emitted and handled nothing |
//! | `sees LIFE`, `misses LIFE` | before the next `says` | the life had joined before any later event was emitted |
//! | `says FIRST LAST` | before the first of these events is emitted, after all earlier ones were | of the last such line all, some or none were emitted; of every other line all were |
//! | `heard LIFE FIRST LAST` | up to 200 ms after the handlers | only the last events that were handled may be missing |
//! | `gap LIFE FIRST LAST` | in the `gap` hook, after the earlier events of that life | the same |
//! | `rejected TEXT` | in the `rejected` hook | there must be none |
//! | `rests` | after the last event, when the process was asked to stop emitting | the process lived to the end, and its diary is complete |

use devts::{Life, NodeId};
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// One line: see the module's table.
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
            ["life", of, address] => Line::Life(life(of)?, (*address).to_owned()),
            ["sees", of] => Line::Sees(life(of)?),
            ["misses", of] => Line::Misses(life(of)?),
            ["says", first, last] => Line::Says(first.parse().ok()?, last.parse().ok()?),
            ["heard", of, first, last] => Line::Heard(life(of)?, first.parse().ok()?, last.parse().ok()?),
            ["gap", of, first, last] => Line::Gap(life(of)?, first.parse().ok()?, last.parse().ok()?),
            ["rests"] => Line::Rests,
            _ => return None,
        })
    }
}

/// A life in a short form: these nodes have small ids.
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

/// All whole lines of a diary.
pub(crate) fn read(path: &Path) -> io::Result<Vec<Line>> {
    let text = std::fs::read_to_string(path)?;
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    let parse = |line| Line::parse(line).ok_or_else(|| io::Error::other(format!("{line:?} in {path:?}")));
    whole.lines().map(parse).collect()
}

/// An open diary. A failed write panics: without its diary the process must not go on.
pub(crate) struct Diary {
    file: File,
    /// By origin, the first and last event of an unbroken run that is not written yet.
    heard: BTreeMap<Life, (u64, u64)>,
}

impl Diary {
    pub(crate) fn create(path: &Path) -> io::Result<Diary> {
        Ok(Diary { file: File::create_new(path)?, heard: BTreeMap::new() })
    }

    pub(crate) fn write(&mut self, line: &Line) {
        self.file.write_all(format!("{line}\n").as_bytes()).expect("there is room on the disk");
    }

    pub(crate) fn heard(&mut self, of: Life, number: u64) {
        match self.heard.get_mut(&of) {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => {
                self.flush_of(of);
                self.heard.insert(of, (number, number));
            }
        }
    }

    pub(crate) fn gap(&mut self, of: Life, first: u64, last: u64) {
        self.flush_of(of);
        self.write(&Line::Gap(of, first, last));
    }

    /// Writes all runs that are not written yet.
    pub(crate) fn flush(&mut self) {
        for (of, (first, last)) in std::mem::take(&mut self.heard) {
            self.write(&Line::Heard(of, first, last));
        }
    }

    fn flush_of(&mut self, of: Life) {
        if let Some((first, last)) = self.heard.remove(&of) {
            self.write(&Line::Heard(of, first, last));
        }
    }
}
