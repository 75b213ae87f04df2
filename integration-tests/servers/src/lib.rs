//! Development tasks for this workspace, and real servers for its tests.
//!
//! The program (`cargo xtask`) installs tools, starts servers, and runs tests and checks. The library starts private
//! nodes that a test can restart, kill and configure: [`services::postgres::Node`], [`services::mysql::Node`],
//! [`services::rabbitmq::Node`], [`services::kafka::Node`], [`services::pulsar::Node`] and [`services::rocketmq::Node`].
//! Each of those modules also has the URL of the server that all tests share, such as [`services::postgres::url`].
//!
//! ```no_run
//! use xtask::services::rabbitmq::{Node, NodeOptions};
//!
//! let node = Node::start(NodeOptions { extra_config: "channel_tick_interval = 1000" })?;
//! println!("{}", node.amqp_url());
//! node.kill()?;
//! node.start_again()?;
//! # Ok::<(), xtask::Error>(())
//! ```
//!
//! All functions block. In async code, call them through `spawn_blocking`.

pub mod browser;
pub mod conda;
mod error;
pub mod ports;
mod process;
pub mod programs;
pub mod python;
pub mod services;
mod wait;

pub use error::{Error, Result};
