//! Waits for a classic queue that another consumer excludes this one from.
//!
//! Unlike a single active consumer, an exclusive one has no waiting list at the broker. A standby therefore polls the queue's number of
//! consumers, and the broker decides between standbys that then subscribe together.

use std::time::Duration;

use aftercommit_core::BrokerError;
use lapin::Channel;
use lapin::options::BasicConsumeOptions;
use lapin::types::{AMQPValue, FieldTable};
use tokio::time::{sleep, timeout};

use super::session::BacklogQueries;
use super::spec::SubscriptionSpec;
use crate::client::Client;
use crate::error::{code, operation_failed, reply_code};
use crate::topology::declare_passive;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval between attempts to subscribe for a user who may not count consumers. The broker logs an error for each.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Fails if the queue is missing or the user may not read it. It takes no message.
///
/// The broker has one reply code for a missing permission and for a queue in exclusive use. It validates a consumer's arguments after
/// the first and before the second, so an invalid one tells them apart.
pub(super) async fn confirm_read_access(client: &Client, spec: &SubscriptionSpec) -> Result<(), BrokerError> {
    let SubscriptionSpec { config, queue, .. } = spec;
    let mut invalid = FieldTable::default();
    invalid.insert("x-priority".into(), AMQPValue::LongString("access check".into()));
    let attempt = client.on_channel(config, async |channel| {
        channel
            .basic_consume(queue.clone(), "".into(), BasicConsumeOptions::default(), invalid)
            .await
            .map(drop)
    });
    match attempt.await? {
        Err(error) if reply_code(&error) != Some(code::PRECONDITION_FAILED) => {
            Err(operation_failed(&config.address(), || format!("queue {queue}"), "subscribe", error))
        }
        _ => Ok(()),
    }
}

/// A connection that waits for the queue.
pub(super) struct Standby {
    client: Client,
    channel: Channel,
}

impl Standby {
    pub(super) async fn open(client: Client, spec: &SubscriptionSpec) -> Result<Self, BrokerError> {
        let channel = client.channel(&spec.config).await?;
        Ok(Self { client, channel })
    }

    /// Returns when subscribing may succeed, or would report why the queue is unavailable. Cancel safe.
    pub(super) async fn wait(&self, spec: &SubscriptionSpec, queries: &mut BacklogQueries) {
        // A query without a reply means that messages remain, and a standby has received none.
        let decline_queries = async {
            while queries.recv().await.is_some() {}
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = self.until_unused(spec) => {}
            () = decline_queries => {}
        }
    }

    async fn until_unused(&self, spec: &SubscriptionSpec) {
        loop {
            sleep(POLL_INTERVAL).await;
            match timeout(spec.config.connect_timeout, declare_passive(&self.channel, &spec.queue)).await {
                Ok(Ok(queue)) if queue.consumer_count() > 0 => {}
                // RabbitMQ 4.2.6 denies a passive declare without the configure permission.
                Ok(Err(error)) if reply_code(&error) == Some(code::ACCESS_REFUSED) => break,
                _ => return,
            }
        }
        sleep(RETRY_INTERVAL).await;
    }

    pub(super) async fn close(self) {
        self.client.close(Some(&self.channel)).await;
    }
}
