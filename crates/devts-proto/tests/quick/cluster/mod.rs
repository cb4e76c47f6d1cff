//! Tests for clusters that are small enough to form a full mesh.

mod calls;
mod events;
mod failures;
mod gaps;
mod joining;
