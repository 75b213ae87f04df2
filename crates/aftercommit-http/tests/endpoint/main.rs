//! An endpoint against a server on the loopback interface.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod requests;
mod responses;
mod server;

use aftercommit_core::{ConsumerName, Failure, Message};
use aftercommit_http::Endpoint;

async fn post(endpoint: &Endpoint, message: &Message, id: &str) -> Result<(), Failure> {
    endpoint.post(message, &ConsumerName::new("billing.eu").unwrap(), id).await
}
