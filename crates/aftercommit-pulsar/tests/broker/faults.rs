//! Server, network and access failures.

mod access;
mod expiring;
mod node;
mod secured;
