//! Keeps a quorum queue's delivery limit from dropping messages.
//!
//! The broker counts a delivery for every unacknowledged message when a channel closes, and drops those above the limit.
//! RabbitMQ 4 has a limit of 20 by default, and a policy can set any other without AMQP showing it. A copy starts at zero, so a
//! message near the limit is published to its own queue again, and acknowledged once that copy is confirmed. Its
//! preceding deliveries are marked, so that a consumer with failures in the database stores it instead.
//!
//! A smaller prefetch during redeliveries would spend fewer of them, but break the order: a quorum queue puts requeued messages
//! behind those that were requeued earlier. Changing it also needs a new subscription, which makes another instance the single
//! active consumer.

mod copier;
mod republisher;
mod rotation;

pub(super) use republisher::Republisher;
pub(super) use rotation::{CHUNK, Rotation};
