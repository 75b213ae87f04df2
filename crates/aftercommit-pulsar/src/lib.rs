#![doc = include_str!("../README.md")]

mod acker;
mod broker;
mod client;
mod config;
mod entry_id;
mod error;
mod message;
mod publisher;
mod source;
mod topic;
mod topology;

pub use broker::{Pulsar, connect};
#[cfg(feature = "oauth")]
pub use config::oauth::OAuth2;
pub use config::{Compression, Config, SubscriptionType};
