//! Fixtures shared by the workspace's tests. Those of a broker, those of the databases and the compiled suites each need
//! the feature with their module's name.
//!
//! Functions here fail or panic when a server does. Their futures are not cancel safe.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]
#![allow(clippy::must_use_candidate, reason = "only tests call this crate")]

pub mod broker;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod lease;
pub mod logs;
pub mod losses;
#[cfg(feature = "memory")]
pub mod memory;
pub mod message;
#[cfg(feature = "model")]
pub mod model;
mod modules;
#[cfg(feature = "pgqueue")]
pub mod pgqueue;
pub mod proxy;
#[cfg(feature = "pulsar")]
pub mod pulsar;
#[cfg(feature = "rabbitmq")]
pub mod rabbitmq;
#[cfg(feature = "rocketmq")]
pub mod rocketmq;
pub mod server;
#[cfg(feature = "sql")]
pub mod sql;
#[cfg(feature = "sqlqueue")]
pub mod sqlqueue;
#[cfg(feature = "suites")]
pub mod suites;
pub mod until;
