//! Publish and subscribe by topic, across all instances of a service. See [`Subscription`].
//!
//! A [hub](crate::Hub) numbers its messages and sends each one to every other hub, which passes it to the
//! local subscribers of its topic. A hub that finds a number missing reports `Lagged`.

mod subscription;

pub use subscription::Subscription;
