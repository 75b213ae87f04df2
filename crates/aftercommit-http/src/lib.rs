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
//! and separated by a colon. With [`max_batch`](aftercommit_inbox::Consumer::max_batch), it is a batch of CloudEvents instead. In the
//! repository, `docs/guides/http.md` describes the application's side.
//!
//! | Response | Result |
//! |---|---|
//! | 2xx | Success |
//! | 400, 413, 415, 422 | A dead letter, unless a series of them opens the circuit breaker |
//! | 429 | A retry that spends no attempt |
//! | 502, 504, a timeout or a lost connection | A transient failure, unless the inbox record exists |
//! | Any other status | A transient failure |
//! | No connection | The instance leaves its source until there is one |

mod batch;
mod client;
mod endpoint;
mod event;
mod html;
mod redact;
mod request;
mod response;
mod signature;
mod transport;

pub use endpoint::Endpoint;
