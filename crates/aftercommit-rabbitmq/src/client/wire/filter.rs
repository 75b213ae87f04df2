//! Looks at what the broker sends before lapin parses it.
//!
//! Two things are taken from it: the nonces of returned messages, so that a return is known before
//! the confirm that follows it, and ids that are not text. Two things are mended in place, because
//! lapin's parser ends the connection over the first and the process over the second, and the broker
//! would then deliver the same message again for ever: texts that are not UTF-8 (`?` for the bytes
//! that are not) and tables nested so deep that a recursive parser runs out of stack (handed on as
//! bytes).
//!
//! Lengths change in one case. RabbitMQ adds headers such as `x-death` without regard to `frame_max`, and lapin
//! closes the connection on a frame above it. The header table of such a frame is removed and kept in [`Captured`].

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
