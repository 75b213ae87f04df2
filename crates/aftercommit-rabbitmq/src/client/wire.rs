//! The socket underneath lapin.
//!
//! A custom stream adds four things that lapin lacks: aborting a connection attempt or a dead connection immediately,
//! disabling Nagle's algorithm, identifying returned publishes, and surviving frames that crash lapin's parser
//! ([`filter`]).

mod filter;
mod runtime;
mod stream;

pub(crate) use filter::{Captured, parse_headers};
pub(crate) use runtime::runtime;
pub(crate) use stream::{Wire, open};
