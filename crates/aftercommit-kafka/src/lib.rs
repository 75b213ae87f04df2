#![doc = include_str!("../README.md")]

mod acker;
mod broker;
mod client;
mod config;
mod dead_letters;
mod error;
mod message;
mod publisher;
mod source;
mod topology;

pub use broker::{Kafka, connect};
#[cfg(feature = "oauth")]
pub use config::oauth::OAuthToken;
pub use config::{Assignor, Compression, Config, Sasl, Start};
