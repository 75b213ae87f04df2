#![doc = include_str!("../README.md")]

mod acker;
mod broker;
mod client;
mod config;
mod context;
mod error;
mod letters;
mod link;
mod message;
mod offsets;
mod publisher;
mod rebalance;
mod reservation;
mod source;
mod topology;

pub use broker::{Kafka, connect};
pub use config::{Assignor, Compression, Config, Sasl, Start};
