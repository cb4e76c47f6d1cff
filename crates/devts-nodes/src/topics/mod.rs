//! Publish and subscribe by topic, across all instances of a service. See [`Subscription`].
//!
//! Topics are a [`Broadcast`](devts::parts::Broadcast) of the [hub](crate::Hub), in which each topic can have
//! its own type.

mod subscription;

pub use subscription::Subscription;
