//! What is known about a queue's settings, from the management API, its declaration and the configuration.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::BrokerError;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::timeout;

use super::admin::queue_json;
use super::declaration::{Declaration, Unreadable};
use super::delivery_limit::DeliveryLimit;
use super::findings::Queue;
use super::order::OrderMode;
use super::{declare_passive, name};
use crate::client::Client;
use crate::config::Config;
use crate::error::{code, reply_code};

/// How long a denied lookup is not repeated. The broker and lapin log an error for each, and a relay looks up other services' queues
/// several times a minute.
const DENIAL_LIFETIME: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
struct Remembered {
    /// The first attempt of the next read, because the broker logs an error for each correction.
    declaration: Option<Declaration>,
    expects_order: bool,
    is_denied: bool,
    denied_lookup: Option<(Instant, lapin::Error)>,
    /// Applies while the management API is unavailable.
    limit: Option<DeliveryLimit>,
    /// Applies while the queue's arguments cannot be read.
    order_mode: Option<OrderMode>,
}

/// Reads the settings of queues. Clones share what has been read.
#[derive(Clone, Debug)]
pub(crate) struct QueueSettings {
    pub(crate) config: Arc<Config>,
    queues: Arc<Mutex<HashMap<String, Remembered>>>,
}

impl QueueSettings {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        Self { config, queues: Arc::default() }
    }

    /// Declares the queue passively, unless that was denied recently.
    pub(super) async fn look_up(
        &self,
        client: &Client,
        queue: &str,
    ) -> Result<lapin::Result<lapin::Queue>, BrokerError> {
        if let Some((at, error)) = self.remembered(queue, |known| known.denied_lookup.clone())
            && at.elapsed() < DENIAL_LIFETIME
        {
            return Ok(Err(error));
        }
        let name = name(queue, "the queue's name")?;
        let declared =
            client.on_channel(&self.config, async |channel| declare_passive(channel, &name).await).await?;
        if let Err(error) = &declared
            && reply_code(error) == Some(code::ACCESS_REFUSED)
        {
            self.remembered(queue, |known| known.denied_lookup = Some((Instant::now(), error.clone())));
        }
        Ok(declared)
    }

    /// Sets whether the first read of the queue begins with a single active consumer.
    pub(super) fn expect_order(&self, queue: &str, is_ordered: bool) {
        self.remembered(queue, |known| known.expects_order = is_ordered);
    }

    /// The queue's type, flags and arguments in the management API's format, or null if they cannot be read.
    pub(crate) async fn declared(&self, queue: &str) -> Value {
        self.read(queue).await.map_or(Value::Null, |declaration| declaration.to_json())
    }

    /// Whether the broker has denied the user the queue's declaration.
    pub(super) fn is_denied(&self, queue: &str) -> bool {
        self.remembered(queue, |known| known.is_denied)
    }

    /// Looks up what the queue offers an ordered subscription. The queue may have been replaced since the last call.
    pub(crate) async fn order_mode(&self, queue: &str) -> OrderMode {
        self.expect_order(queue, true);
        let mut mode = OrderMode::of(&self.declared(queue).await);
        if mode == OrderMode::Unknown {
            mode = OrderMode::of(&queue_json(&self.config, queue).await.unwrap_or_default());
        }
        let known_mode = self.remembered(queue, |known| {
            if mode != OrderMode::Unknown {
                known.order_mode = Some(mode);
            }
            known.order_mode
        });
        known_mode.unwrap_or(OrderMode::Unknown).or_stated(&self.config)
    }

    /// Whether it is a quorum queue without a length limit. Only the management API shows a limit that a policy sets.
    pub(crate) async fn is_unbounded_quorum(&self, queue: &str) -> bool {
        let json = match &self.config.management {
            Some(_) => queue_json(&self.config, queue).await.unwrap_or_default(),
            None => self.declared(queue).await,
        };
        let is_unset = |key| {
            json["arguments"][format!("x-{key}")].is_null()
                && json["effective_policy_definition"][key].is_null()
        };
        json["type"] == "quorum" && is_unset("max-length") && is_unset("max-length-bytes")
    }

    async fn read(&self, queue: &str) -> Option<Declaration> {
        let last = self.remembered(queue, |known| (!known.is_denied).then(|| known.declaration.clone()))?;
        let name = name(queue, "the queue's name").ok()?;
        let Ok(client) = Client::open(&self.config, "queue settings").await else { return last };
        let is_ordered = self.remembered(queue, |known| known.expects_order);
        let first = last.unwrap_or_else(|| Declaration::usual(client.captured().server_major(), is_ordered));
        let read = first.read(&self.config, &client, &name).await;
        client.close(None).await;
        self.remembered(queue, |known| {
            known.is_denied = matches!(read, Err(Unreadable::Denied));
            known.declaration = read.ok().or(known.declaration.take());
            known.declaration.clone()
        })
    }

    /// Looks up the current limit. `major` is the server's major version.
    pub(crate) async fn delivery_limit(&self, queue: &str, major: Option<u32>) -> DeliveryLimit {
        // Redeliveries wait for this, so an unresponsive API does not get its whole timeout.
        match timeout(self.config.connect_timeout / 2, queue_json(&self.config, queue)).await {
            Ok(Some(json)) => {
                let limit = self.limit_of(queue, &json, major);
                self.remembered(queue, |known| *known.limit.insert(limit))
            }
            _ => self.known_delivery_limit(queue, &self.declared(queue).await, major),
        }
    }

    /// The limit that the management API showed last, or else that of the [`declared`](Self::declared) queue.
    pub(super) fn known_delivery_limit(
        &self,
        queue: &str,
        declared: &Value,
        major: Option<u32>,
    ) -> DeliveryLimit {
        self.remembered(queue, |known| known.limit).unwrap_or_else(|| self.limit_of(queue, declared, major))
    }

    fn limit_of(&self, queue: &str, json: &Value, major: Option<u32>) -> DeliveryLimit {
        match self.config.assume_no_delivery_limit {
            true => DeliveryLimit::NONE,
            false => {
                Queue::new(queue, json).effective_delivery_limit(major, self.config.assumed_delivery_limit)
            }
        }
    }

    fn remembered<T>(&self, queue: &str, access: impl FnOnce(&mut Remembered) -> T) -> T {
        access(self.queues.lock().entry(queue.to_owned()).or_default())
    }
}
