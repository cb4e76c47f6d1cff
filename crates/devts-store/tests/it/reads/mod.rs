//! Reads are linearizable and cheap, and no call waits for a disk or a link without need.

mod local;
mod random;
mod waits;
