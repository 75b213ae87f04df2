//! A client for RabbitMQ's management HTTP API.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::services::rest::RestClient;
use crate::wait;

const DEADLINE: Duration = Duration::from_secs(120);

/// Inspects and administers RabbitMQ through the management API, independently of the code under test.
///
/// Paths are relative to `/api/`. Queues and exchanges are in the default virtual host, and names are not
/// percent-encoded. Every method blocks, and fails if the server is unreachable or the status is not 2xx.
#[derive(Debug)]
pub struct Operator {
    api: RestClient,
    user: String,
}

impl Operator {
    /// Creates an operator for `http://USER:PASSWORD@HOST:PORT`. The default credentials are `guest:guest`.
    #[must_use]
    pub fn at(management_url: &str) -> Self {
        let url = management_url.trim_end_matches('/');
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (login, address) = rest.rsplit_once('@').unwrap_or(("guest:guest", rest));
        let authorization = format!("Basic {}", BASE64_STANDARD.encode(login));
        let api = RestClient::at(&format!("{scheme}://{address}/api"), Some(authorization), DEADLINE);
        Self { api, user: login.split_once(':').map_or(login, |(user, _)| user).to_owned() }
    }

    /// Reads any resource, such as `queues/VHOST`.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.api.get(path)
    }

    /// Creates or replaces any resource, such as `users/NAME`.
    pub fn put(&self, path: &str, body: &Value) -> Result<()> {
        self.api.put(path, Some(body))
    }

    /// Deletes any resource.
    pub fn delete(&self, path: &str) -> Result<()> {
        self.api.delete(path)
    }

    /// The server's major version.
    pub fn major_version(&self) -> Result<u32> {
        let version = self.get("overview")?["rabbitmq_version"].take();
        let major = version.as_str().and_then(|version| version.split('.').next()?.parse().ok());
        major.ok_or_else(|| Error::new(format!("unexpected RabbitMQ version {version}")))
    }

    /// Creates a virtual host and grants the operator's user all permissions on it.
    pub fn create_vhost(&self, name: &str) -> Result<()> {
        self.put(&format!("vhosts/{name}"), &json!({}))?;
        let permissions = json!({ "configure": ".*", "write": ".*", "read": ".*" });
        self.put(&format!("permissions/{name}/{}", self.user), &permissions)
    }

    /// Deletes a virtual host and its contents.
    pub fn delete_vhost(&self, name: &str) -> Result<()> {
        self.delete(&format!("vhosts/{name}"))
    }

    /// Declares a durable queue.
    pub fn create_queue(&self, name: &str, arguments: &Value) -> Result<()> {
        self.put(&format!("queues/%2f/{name}"), &json!({ "durable": true, "arguments": arguments }))
    }

    /// A queue's details, such as `arguments`.
    pub fn queue(&self, name: &str) -> Result<Value> {
        self.get(&format!("queues/%2f/{name}"))
    }

    /// Deletes a queue.
    pub fn delete_queue(&self, name: &str) -> Result<()> {
        self.delete(&format!("queues/%2f/{name}"))
    }

    /// Binds a queue to an exchange.
    pub fn bind(&self, queue: &str, exchange: &str, key: &str) -> Result<()> {
        let path = format!("bindings/%2f/e/{exchange}/q/{queue}");
        self.api.post(&path, Some(&json!({ "routing_key": key }))).map(drop)
    }

    /// Removes a binding.
    pub fn unbind(&self, queue: &str, exchange: &str, key: &str) -> Result<()> {
        self.delete(&format!("bindings/%2f/e/{exchange}/q/{queue}/{key}"))
    }

    /// Sets a policy that matches only this queue and has the queue's name.
    pub fn set_policy(&self, queue: &str, definition: &Value) -> Result<()> {
        let pattern = format!("^{}$", queue.replace('.', "\\."));
        let policy = json!({ "pattern": pattern, "apply-to": "queues", "definition": definition });
        self.put(&format!("policies/%2f/{queue}"), &policy)
    }

    /// Waits until the queue's effective policy contains `key`. The API reports it only with the next statistics.
    pub fn await_policy(&self, queue: &str, key: &str) -> Result<()> {
        let applied = || Ok(!self.queue(queue)?["effective_policy_definition"][key].is_null());
        wait::until(&format!("policy key {key} on queue {queue}"), DEADLINE, wait::NO_PROGRESS, applied)
    }

    /// Deletes the policy created by [`set_policy`](Self::set_policy).
    pub fn delete_policy(&self, queue: &str) -> Result<()> {
        self.delete(&format!("policies/%2f/{queue}"))
    }
}
