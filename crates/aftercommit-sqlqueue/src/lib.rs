#![doc = include_str!("../README.md")]

mod acker;
mod broker;
mod client;
mod config;
mod error;
mod leases;
mod message;
mod publisher;
mod source;
mod topology;

pub use broker::{SqlQueue, connect};
pub use client::table::Depth;
pub use config::Config;
