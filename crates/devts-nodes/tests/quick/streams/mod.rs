//! Tests of streams: replays, several streams at once, and serving them to a browser.

mod replays;
mod serving;
mod several;

use crate::common::instances;
