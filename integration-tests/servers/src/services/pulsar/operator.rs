//! A client for Pulsar's REST API.

mod names;
mod policies;
mod subscriptions;
mod topics;

use std::time::Duration;

use serde_json::Value;

use crate::error::{Error, Result};
use crate::services::rest::RestClient;

pub use subscriptions::{Backlog, Peeked, Start, Subscriber};

const DEADLINE: Duration = Duration::from_secs(30);

/// Inspects and administers Pulsar through its REST API, independently of the code under test. It caches nothing and
/// keeps working across broker restarts.
///
/// Topics are named `TOPIC` (in `public/default`) or `[persistent://]TENANT/NAMESPACE/TOPIC`, and namespaces
/// `TENANT/NAMESPACE`. Every method blocks for one or two round trips: milliseconds, or a second for the first topic of
/// a namespace.
///
/// # Errors
///
/// Every method fails immediately if the broker is down, and if it rejects the request, for example because a topic or
/// subscription is missing or already exists.
#[derive(Debug)]
pub struct Operator {
    pub(super) admin: RestClient,
}

impl Operator {
    /// Creates an operator for the REST API at `http://HOST:PORT`, optionally with a superuser's token.
    #[must_use]
    pub fn at(admin_url: &str, token: Option<&str>) -> Self {
        Self { admin: RestClient::at(admin_url, token.map(|token| format!("Bearer {token}")), DEADLINE) }
    }

    /// Sets the timeout of each request (default 30 s).
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { admin: self.admin.with_deadline(deadline) }
    }

    /// Reads any resource, such as `admin/v2/clusters`.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.admin.get(path)
    }

    /// Sets any resource with `POST`.
    pub fn set(&self, path: &str, value: &Value) -> Result<()> {
        self.admin.post(path, Some(value)).map(drop)
    }

    /// Deletes any resource.
    pub fn remove(&self, path: &str) -> Result<()> {
        self.admin.delete(path)
    }
}

fn unexpected(response: &Value) -> Error {
    Error::new(format!("unexpected response from pulsar: {response}"))
}

fn strings(response: &Value) -> Result<Vec<String>> {
    let text = |value: &Value| value.as_str().map(str::to_owned).ok_or_else(|| unexpected(response));
    response.as_array().ok_or_else(|| unexpected(response))?.iter().map(text).collect()
}
