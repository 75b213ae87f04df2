//! The record of what is deployed, with which each start compares itself.
//!
//! A subscription is recorded in two steps. [`announce`] adds its record before its source is declared, and decides what only a
//! first start can know: whether the consumer is new, and which others have used its source. The consumer completes the record when
//! it has opened the source, before it handles a message.

mod announce;
mod broker_move;
mod changes;
mod declare;
pub(crate) mod rebuild;
mod record;
mod replacement;
pub(crate) mod start;

pub(crate) use announce::has_inbox;
pub use announce::{Queues, announce};
pub use broker_move::BrokerMove;
pub use declare::declare;
pub use record::{Deployment, Stage};
