//! The quick tier: a selection of the modules of `main.rs`. See `docs/internals/testing.md`.

#![allow(dead_code, reason = "other modules use more of the helpers, and `main.rs` reports the unused ones")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod admission;
mod cluster;
mod founding;
mod guests;
mod history;
mod hostile;
mod layers;
mod local_node;
mod malformed_frames;
mod relays;
mod session {
    mod calls;
    mod channels;
    pub(crate) mod pair;
    mod resume;
    mod states;
}
mod wire_format;
mod wire_samples;
mod world;
