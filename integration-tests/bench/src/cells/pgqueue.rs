//! The cells of the PostgreSQL broker. Each side has a database of its own, and messages have no keys.

pub(super) mod backlog;
pub(super) mod held;
pub(super) mod latency;
pub(super) mod throughput;
