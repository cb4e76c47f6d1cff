//! The service's own node, which keeps the most recent chat lines on every instance.

use devts::{Event, Node};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

const HISTORY: usize = 100;

/// A chat line. The server fills in `user` from the session, and lines are only ever appended, so a client
/// cannot forge or replace the line of another.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("chat.line")]
pub(super) struct Line {
    pub(super) user: String,
    pub(super) text: String,
    /// The instance that received the line from the browser.
    pub(super) instance: String,
}

/// An instance that restarts catches up on the lines that it has missed. Concurrent lines can have a
/// different order on each instance.
#[derive(Default)]
pub(super) struct Chat {
    pub(super) lines: VecDeque<Line>,
}

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    fn line(&mut self, line: Line) {
        if self.lines.len() >= HISTORY {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    #[snapshot]
    fn snapshot(&self) -> VecDeque<Line> {
        self.lines.clone()
    }

    #[restore]
    fn restore(&mut self, lines: VecDeque<Line>) {
        self.lines = lines;
    }
}
