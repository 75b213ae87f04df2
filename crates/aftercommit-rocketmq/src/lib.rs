#![doc = include_str!("../README.md")]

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

/// The clients, for aftercommit's own lab, benchmark and tests. They are not part of the stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::client::{BrokerRoute, Client, Member, Route, Session, proto};
    pub use crate::error::ClientError;
    pub use crate::topology::{Admin, Names, Subscribed};
}
