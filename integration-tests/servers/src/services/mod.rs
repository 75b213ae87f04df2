//! Natively started servers: long-running shared ones, and private nodes for a single test.

pub mod apicurio;
mod certificates;
pub mod connect;
mod distribution;
pub(crate) mod jars;
pub mod kafka;
pub mod mariadb;
pub mod mysql;
pub mod postgres;
mod private;
mod probe;
mod proxied;
pub mod pulsar;
pub mod rabbitmq;
mod rest;
pub mod rocketmq;
mod server;
mod server_set;
mod shared;

pub use certificates::Certificates;
pub use distribution::Distribution;
pub use private::PrivateNode;
pub use server::{Identity, Server};
pub use server_set::ServerSet;
pub use shared::{ALL, Service, down, for_tier, in_parallel, named, status, up, variables};
