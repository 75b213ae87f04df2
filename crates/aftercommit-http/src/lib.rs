//! Posts each message to an HTTP endpoint, so that its handler can be in any language.
//!
//! An [`Endpoint`] is a lease handler. With [`Consumer::verified`](aftercommit_inbox::Consumer::verified), **each message takes effect
//! once**: the application inserts the inbox record in the transaction of its work, and the consumer acknowledges only after it has
//! seen that record. With [`Consumer::leased`](aftercommit_inbox::Consumer::leased), delivery is at least once, for an endpoint that
//! does not share the database.
//!
//! ```
//! # fn example(store: impl aftercommit_inbox::driver::LeaseStore) -> Result<(), aftercommit_core::ConfigError> {
//! use aftercommit_http::Endpoint;
//! use aftercommit_inbox::{Consumer, LeaseRouter};
//!
//! let orders = Endpoint::new("http://localhost:3000/orders")?;
//! let router = LeaseRouter::new().on_type("order.placed", orders).ignore_others();
//! let consumer = Consumer::verified(store, router).circuit_breaker();
//! # Ok(()) }
//! ```
//!
//! The request is a CloudEvent in binary mode. Its header `webhook-id` has the consumer name and the message id, each percent-encoded,
//! and separated by a colon. In the repository, `docs/guides/http.md` describes the application's side.
//!
//! | Response | Result |
//! |---|---|
//! | 2xx | Success |
//! | 400, 413, 415, 422 | A dead letter |
//! | 429 | A retry that spends no attempt |
//! | Any other status, a timeout or a lost connection | A transient failure |
//! | No connection | Consumption pauses until there is one |

mod client;
mod endpoint;
mod redact;
mod request;
mod response;
mod signature;
mod transport;

pub use endpoint::Endpoint;
