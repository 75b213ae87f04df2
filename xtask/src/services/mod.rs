//! Natively started servers: long-running shared ones, and private nodes for a single test.

pub mod apicurio;
mod certificates;
mod distribution;
pub(crate) mod jars;
pub mod kafka;
pub mod mariadb;
pub mod mysql;
mod place;
pub mod postgres;
mod private;
mod proxied;
pub mod pulsar;
pub mod rabbitmq;
mod rest;
pub mod rocketmq;
mod server;
mod shared;

pub use certificates::Certificates;
pub use distribution::Distribution;
pub use place::Place;
pub use private::PrivateNode;
pub use server::Server;
pub use shared::{ALL, Service, down, for_tier, in_parallel, named, status, up, variables};
