#![doc = include_str!("../README.md")]

mod broker;
mod client;
mod config;
mod error;
mod message;
mod readers;
mod storage;

pub use broker::{SqlQueue, connect};
pub use client::table::Depth;
pub use config::Config;
