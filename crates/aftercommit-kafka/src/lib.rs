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
pub use config::{Assignor, Compression, Config, Sasl, Start};
