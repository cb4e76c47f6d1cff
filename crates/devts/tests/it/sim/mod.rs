//! Tests of the simulator's public API (finding bugs, reports and replays), and further tests of devts in
//! virtual time.

mod bugs;
pub(crate) mod child;
mod days;
mod diverged;
mod first_joiners;
mod joining;
mod last_events;
mod mistakes;
mod observers;
mod releases;
mod second_release;
mod slow;
mod transfer;
mod why;
