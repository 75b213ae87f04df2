//! Real servers for the workspace's tests.
//!
//! `cargo xtask` uses this crate to install tools and to start the servers that all tests share. Tests use it to start private
//! nodes that a test can restart, kill and configure: [`services::postgres::Node`], [`services::mysql::Node`],
//! [`services::rabbitmq::Node`], [`services::kafka::Node`], [`services::pulsar::Node`] and [`services::rocketmq::Node`].
//! Each of those modules also has the URL of its shared server, such as [`services::postgres::url`].
//!
//! ```no_run
//! use test_servers::services::rabbitmq::{Node, NodeOptions};
//!
//! let node = Node::start(NodeOptions { extra_config: "channel_tick_interval = 1000" })?;
//! println!("{}", node.amqp_url());
//! node.kill()?;
//! node.start_again()?;
//! # Ok::<(), test_servers::Error>(())
//! ```
//!
//! All functions block. In async code, call them through `spawn_blocking`.

pub mod browser;
pub mod conda;
mod error;
mod files;
pub mod node;
pub mod ports;
mod process;
pub mod programs;
pub mod python;
pub mod services;
pub mod until;
mod wait;

pub use error::{Error, Result};
