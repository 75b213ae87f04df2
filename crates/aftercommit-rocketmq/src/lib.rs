#![doc = include_str!("../README.md")]
//!
//! # Design
//!
//! This crate has its own gRPC client, on tonic with hand-declared messages, so the build needs no `protoc`. Neither published
//! crate fits. `rocketmq` 5.0.0 never reconnects after a proxy restart and cannot change the invisible time.
//! `rocketmq-client-rust` 1.0.0 has a synchronous listener, and confirms acknowledgements only through an interface meant for
//! its own proxy.
//!
//! Under `src/`:
//!
//! - `client/` is that client, and the only module that a library would replace.
//! - `source/` has one supervisor per topic, one feed per master broker, and one lease task per message.
//! - `topology/` declares and checks topics and groups. With a name server, it sends the few requests that gRPC lacks in the
//!   remoting protocol.

mod broker;
mod client;
mod config;
mod error;
mod message;
mod name;
mod publisher;
mod source;
mod topology;

pub use broker::{RocketMq, connect};
pub use config::{Config, IdFrom};

/// The clients, for aftercommit's own lab, benchmark and tests. **This module is exempt from semver.**
pub mod driver {
    pub use crate::client::{BrokerRoute, Client, Member, Route, Session, proto};
    pub use crate::error::ClientError;
    pub use crate::topology::{Admin, Names, Subscribed};
}
