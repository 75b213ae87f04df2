//! Inspects and sanitises incoming frames before lapin parses them.
//!
//! The filter captures the nonces of returned messages, so that a return is known before the confirm that follows it,
//! and message ids that are not UTF-8.
//!
//! It rewrites two things in place, because the broker would otherwise redeliver the offending message forever:
//! - Invalid UTF-8 in a short string, which makes lapin close the connection, is replaced with `?`.
//! - Deeply nested tables, which overflow the stack of lapin's recursive parser, become byte arrays.
//!
//! Lengths change in two cases. lapin buffers every delivery that the prefetch allows, so with a memory budget, large bodies
//! are taken out and kept in [`Captured`]. And RabbitMQ adds headers such as `x-death` without regard to `frame_max`, and lapin closes
//! the connection on a frame above it. The header table of such a frame is removed and kept in [`Captured`].
//!
//! The broker itself rejects unknown value types and truncated tables. A test in `tests/broker/unusual_frames.rs` fails once lapin
//! can read the frames that are rewritten here.

mod body;
mod captured;
mod content;
mod cursor;
mod frame;
mod table;

pub(crate) use captured::Captured;
pub(crate) use frame::Filter;
pub(crate) use table::parse_headers;

#[cfg(test)]
mod tests;
