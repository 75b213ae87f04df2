//! An in-memory reference implementation of the `aftercommit-core` broker traits, for tests and experiments. Nothing is
//! persisted.
//!
//! - Time is virtual by default ([`Settings::time`]): only [`Clock::advance`](driver::Clock::advance) moves it.
//! - [`MemoryBroker::depth`] and [`messages`](MemoryBroker::messages) expose the broker's state, and
//!   [`observe`](MemoryBroker::observe) reports changes as they happen.
//! - [`cut_connections`](MemoryBroker::cut_connections), [`take_down`](MemoryBroker::take_down),
//!   [`restart`](MemoryBroker::restart) and [`stall`](MemoryBroker::stall) simulate failures of the broker.
//!   [`disconnect`](MemoryBroker::disconnect), [`lose_next`](MemoryBroker::lose_next) and
//!   [`abandon`](MemoryBroker::abandon) affect one [connection](MemoryBroker::connect).
//! - [`Broken`](driver::Broken) injects contract violations. A conformance suite that still passes with one enabled does not test that
//!   part of the contract.
//!
//! # Distribution
//!
//! A [`Distribution`](driver::Distribution) selects which source of a queue receives a message, and which broker a consumer
//! appears to use.
//!
//! ```
//! use aftercommit_memory::driver::Distribution;
//! use aftercommit_memory::{MemoryBroker, Settings, Time};
//!
//! let settings = Settings { time: Time::Real, ..Settings::default() };
//! let broker = MemoryBroker::with_distribution(settings, Distribution::Partitioned(4));
//! broker.observe(|activity| println!("{activity:?}"));
//! let process = broker.connect();
//! process.disconnect(); // Its partitions move to the other processes.
//! ```
//!
//! | | `Competing` (default) | `SingleActive` (RabbitMQ) | `Partitioned` (Kafka) |
//! |---|---|---|---|
//! | Receiver | Any source | The oldest source; standbys are healthy | The partition's owner |
//! | Acknowledgement | `Confirmed` | `Sent` | `Confirmed`, or `Staged` behind an unsettled message |
//! | Release without a delay | Requeued | Held in the client | Held in the client |
//! | Flag after a takeover | `Yes` | `Yes` | `Unknown` |
//! | Retries and replays | End of the queue | End of the queue | The same partition of a tier, with its own offsets |
//! | Lag | Ready and unsettled | Ready | Uncommitted, without tiers |
//! | Progress | Depth | Depth | Offsets of the source and tiers |
//! | Message positions | Yes | No | Yes |
//!
//! When a source joins, closes, is dropped or loses its connection, as few partitions move as an equal share needs. The
//! previous owner's ackers for them are lost, and the new owner starts at the first uncommitted message, so it also
//! receives those whose acknowledgements were staged. A dead-letter queue has one partition.
//!
//! Unlike the real clients, a source does not read ahead of `recv`, enforce a memory budget or reserve slots for
//! partitions that are not stalled. A rebalance is immediate and does not wait for deliveries in flight.
//!
//! # Determinism
//!
//! The broker spawns no task and uses no randomness, so on one thread the same calls give the same results. With
//! [`Time::Real`] it follows tokio's clock, also when that is paused, and sets timers only for due times and deadlines.
//! Sessions never expire: a source that is not polled keeps its messages and partitions until it is disconnected.

mod acker;
mod broker;
mod config;
pub mod driver;
mod message;
mod progress;
mod publisher;
mod server;
mod source;
mod topology;

pub use broker::{MemoryBroker, connect};
pub use config::{Settings, Time};
