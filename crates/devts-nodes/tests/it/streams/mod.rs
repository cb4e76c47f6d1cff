//! Tests of streams: their calls, resuming under faults, and serving them to a browser.

mod bootstrap;
mod calls;
mod faults;
mod instances;
mod model;
mod quiet;
mod replays;
mod resuming;
mod serving;
mod several;
