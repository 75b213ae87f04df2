//! What a consumer and the code that its handler calls know about each other.
//!
//! The consumer sets a context around each handler call. An outbox store reads it when it appends events, and records the append. Like a
//! span, the context does not reach a task that the handler spawns.

pub(crate) mod cause;
pub(crate) mod context;

pub use context::{correlation_id, is_rebuilding, record_append};
