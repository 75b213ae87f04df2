//! Looks and acts from outside.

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

/// Looks at Pulsar and acts on it from outside, by its REST API and with none of our clients, also over restarts of
/// the broker. Each answer is the broker's at the time of the question; nothing is remembered.
///
/// A topic is named `TOPIC` (in `public/default`), `TENANT/NAMESPACE/TOPIC`, or with `persistent://` before that;
/// a namespace `TENANT/NAMESPACE`. Every method blocks for a round trip or two (milliseconds; the first topic of a
/// namespace takes a second), and fails at once when the broker is down.
#[derive(Debug)]
pub struct Operator {
    pub(super) admin: RestClient,
}

impl Operator {
    /// One for the REST API at `http://HOST:PORT`, with the token of somebody who may do everything.
    #[must_use]
    pub fn at(admin_url: &str, token: Option<&str>) -> Self {
        Self { admin: RestClient::at(admin_url, token.map(|token| format!("Bearer {token}")), DEADLINE) }
    }

    /// With another deadline than 30 s for every question.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { admin: self.admin.with_deadline(deadline) }
    }

    /// Asks for anything else, such as `admin/v2/clusters`.
    ///
    /// # Errors
    ///
    /// When the broker refuses.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.admin.get(path)
    }

    /// Sets anything else, by `POST`.
    ///
    /// # Errors
    ///
    /// When the broker refuses.
    pub fn set(&self, path: &str, value: &Value) -> Result<()> {
        self.admin.post(path, Some(value)).map(drop)
    }

    /// Removes anything else.
    ///
    /// # Errors
    ///
    /// When the broker refuses.
    pub fn remove(&self, path: &str) -> Result<()> {
        self.admin.delete(path)
    }
}

fn odd(answer: &Value) -> Error {
    Error::new(format!("an odd answer of pulsar: {answer}"))
}

fn strings(answer: &Value) -> Result<Vec<String>> {
    let text = |value: &Value| value.as_str().map(str::to_owned).ok_or_else(|| odd(answer));
    answer.as_array().ok_or_else(|| odd(answer))?.iter().map(text).collect()
}
