//! Tests of devts in the simulator: its faults, the formation of clusters, and the smoke test.

mod faults;
mod formation;
mod smoke;
