//! Administers the shared server. Each function panics on failure, except for cleanup.

use serde_json::{Value, json};
use test_servers::services::rabbitmq::Operator;

use crate::support::unique;

fn operator() -> Operator {
    test_servers::services::rabbitmq::operator().unwrap()
}

pub(crate) fn major_version() -> u32 {
    operator().major_version().unwrap()
}

pub(crate) fn put(path: &str, body: &Value) {
    operator().put(path, body).unwrap();
}

pub(crate) fn delete(path: &str) {
    operator().delete(path).unwrap();
}

pub(crate) fn queue(name: &str, arguments: &Value) {
    operator().create_queue(name, arguments).unwrap();
}

pub(crate) fn delete_queue(name: &str) {
    operator().delete_queue(name).unwrap();
}

/// Deletes resources at the end of a test, ignoring errors.
pub(crate) fn delete_all(paths: Vec<String>) {
    // The client blocks, so it must not run on a thread of the runtime.
    let cleanup = std::thread::spawn(move || {
        for path in paths {
            let _ = operator().delete(&path);
        }
    });
    let _ = cleanup.join();
}

pub(crate) fn bind(queue: &str, exchange: &str, key: &str) {
    operator().bind(queue, exchange, key).unwrap();
}

pub(crate) fn arguments(queue: &str) -> Value {
    operator().queue(queue).unwrap()["arguments"].take()
}

pub(crate) fn unbind(queue: &str, exchange: &str, key: &str) {
    operator().unbind(queue, exchange, key).unwrap();
}

/// A policy for one queue, removed when dropped.
pub(crate) struct Policy(String);

impl Policy {
    /// Waits until the queue has applied this key of the policy.
    pub(crate) fn await_key(&self, key: &str) {
        operator().await_policy(&self.0, key).unwrap();
    }

    pub(crate) fn on(queue: &str, definition: &Value) -> Self {
        operator().set_policy(queue, definition).unwrap();
        Self(queue.to_owned())
    }
}

impl Drop for Policy {
    fn drop(&mut self) {
        let _ = operator().delete_policy(&self.0);
    }
}

/// A user with the password `p`, deleted when dropped.
pub(crate) struct User(pub(crate) String);

impl User {
    pub(crate) fn new(tags: &str, permissions: &Value) -> Self {
        let user = Self(unique("user"));
        put(&format!("users/{}", user.0), &json!({ "password": "p", "tags": tags }));
        user.allow(permissions);
        user
    }

    /// Replaces the user's permissions.
    pub(crate) fn allow(&self, permissions: &Value) {
        put(&format!("permissions/%2f/{}", self.0), permissions);
    }
}

impl Drop for User {
    fn drop(&mut self) {
        delete_all(vec![format!("users/{}", self.0)]);
    }
}
