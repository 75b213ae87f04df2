#![doc = include_str!("../README.md")]

mod broker;
mod client;
mod config;
mod error;
mod message;
mod publisher;
mod source;
mod topology;

pub use broker::{RabbitMq, connect};
pub use config::{Config, QueueType, Sasl};
