//! A blocking JSON-over-HTTP client for the administration APIs of the brokers.

use std::fmt;
use std::time::Duration;

use serde_json::Value;
use ureq::http::Response;
use ureq::{Agent, Body};

use crate::error::{Context, Error, Result};

pub(crate) struct RestClient {
    base: String,
    /// The value of the `Authorization` header.
    authorization: Option<String>,
    agent: Agent,
}

impl RestClient {
    pub(crate) fn at(base: &str, authorization: Option<String>, deadline: Duration) -> Self {
        let config = Agent::config_builder().timeout_global(Some(deadline)).http_status_as_error(false);
        Self { base: base.trim_end_matches('/').to_owned(), authorization, agent: config.build().new_agent() }
    }

    pub(crate) fn with_deadline(self, deadline: Duration) -> Self {
        Self::at(&self.base, self.authorization, deadline)
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        json(&self.text("GET", path, None)?)
    }

    pub(crate) fn post(&self, path: &str, body: Option<&Value>) -> Result<Value> {
        json(&self.text("POST", path, body)?)
    }

    pub(crate) fn put(&self, path: &str, body: Option<&Value>) -> Result<()> {
        self.text("PUT", path, body).map(drop)
    }

    pub(crate) fn delete(&self, path: &str) -> Result<()> {
        self.text("DELETE", path, None).map(drop)
    }

    fn text(&self, method: &str, path: &str, body: Option<&Value>) -> Result<String> {
        let mut response = self.send(method, path, body)?;
        let what = || format!("{method} {}/{path}", self.base);
        let text = response.body_mut().read_to_string().with_context(what)?;
        if response.status().is_success() {
            return Ok(text);
        }
        let reason = serde_json::from_str::<Value>(&text).ok();
        let reason = reason.and_then(|error| error["reason"].as_str().map(str::to_owned)).unwrap_or(text);
        Err(Error::new(format!("{}: {} {}", what(), response.status().as_u16(), reason.trim())))
    }

    /// Returns the response regardless of its status.
    pub(crate) fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Response<Body>> {
        let mut request = ureq::http::Request::builder().method(method).uri(format!("{}/{path}", self.base));
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let what = || format!("{method} {}/{path}", self.base);
        let text = body.map(Value::to_string).unwrap_or_default();
        if body.is_some() {
            request = request.header("content-type", "application/json");
        }
        self.agent.run(request.body(text).with_context(what)?).with_context(what)
    }
}

/// Requests that only change something have an empty response, which becomes `null`.
fn json(text: &str) -> Result<Value> {
    if text.trim().is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_str(text).with_context(|| format!("parsing the response {text}"))
}

impl fmt::Debug for RestClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RestClient").field("base", &self.base).finish_non_exhaustive()
    }
}
