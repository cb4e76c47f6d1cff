//! The chat: one stream, which a browser resumes where it left off.

use devts::{Process, Result};
use devts_nodes::streams::{Retention, Streams};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(super) const STREAM: &str = "chat";

/// A chat line. The server fills in `user` from the session, and lines are only ever appended, so a client
/// cannot forge or replace the line of another.
#[derive(Serialize, Deserialize)]
pub(super) struct Line {
    pub(super) user: String,
    pub(super) text: String,
    /// The instance that received the line from the browser.
    pub(super) instance: String,
}

/// A new visitor sees all that is retained, which is the last few hundred lines of the day.
pub(super) async fn start(process: &Process) -> Result<Streams> {
    let retention =
        Retention { age: Duration::from_hours(24), stream_bytes: 64 << 10, ..Retention::default() };
    Streams::start_with(process, retention).await
}
