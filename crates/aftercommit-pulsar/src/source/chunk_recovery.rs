//! Reads a chunked message directly from the topic when the subscription does not deliver all of it.
//!
//! A Shared subscription reserves a message for the consumer that got its first chunk, even after that consumer has left.
//! Key_Shared withholds the remaining chunks if the key moves. Neither redelivers chunks that were acknowledged just before a
//! crash. In each case the first chunk ends up as the oldest unacknowledged entry, so delivering its message cannot overtake
//! another.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;

use aftercommit_core::{BoxError, BrokerError, Redelivered};
use futures_util::StreamExt as _;
use pulsar::proto::MessageIdData;
use pulsar::{ConsumerOptions, SubType};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::arrival::Arrival;
use super::buffer::DeliveryBuffer;
use super::chunks::{ChunkKey, Chunks};
use super::generation::Generation;
use super::health::SourceHealth;
use super::session::Client;
use super::spec::SubscriptionSpec;
use crate::client::{self, ReconnectGuard};
use crate::config::SubscriptionType;
use crate::entry_id::EntryId;
use crate::message::{Origins, unreadable};
use crate::{error, topology};

/// How often the subscription's position is read per chunk timeout.
const POLLS: u32 = 3;

/// The reader's permits. Few, because each can be a chunk of the maximum size.
const PERMITS: u32 = 2;

/// Runs alongside one session.
pub(super) struct ChunkRecovery<'a> {
    pub(super) spec: &'a SubscriptionSpec,
    pub(super) buffer: &'a DeliveryBuffer,
    pub(super) health: &'a SourceHealth,
    pub(super) generation: Arc<Generation>,
    pub(super) chunks: Arc<Chunks>,
}

impl ChunkRecovery<'_> {
    pub(super) async fn run(self) -> Infallible {
        let mut oldest = None;
        loop {
            oldest = tokio::select! {
                moved = self.until_moved(oldest) => moved,
                never = self.recover_after_timeout(), if oldest.is_some() => match never {},
            };
            self.health.set_incomplete(&self.spec.topic, None);
        }
    }

    async fn until_moved(&self, from: Option<EntryId>) -> Option<EntryId> {
        loop {
            sleep(self.spec.config.chunk_timeout / POLLS).await;
            match self.oldest().await {
                Ok(oldest) if oldest != from => return oldest,
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(topic = %self.spec.topic, %error, "failed to read the subscription's position");
                }
            }
        }
    }

    /// Where the unacknowledged entries begin, if one of them may need recovery.
    async fn oldest(&self) -> Result<Option<EntryId>, BrokerError> {
        let SubscriptionSpec { config, topic, subscription, kind, .. } = self.spec;
        // Only a Shared subscription withholds all chunks of a message.
        if !topic.is_persistent() || *kind != SubscriptionType::Shared && !self.chunks.has_incomplete() {
            return Ok(None);
        }
        let Some(cursor) = topology::cursor(config, topic, subscription).await? else { return Ok(None) };
        self.chunks.forget_before(cursor.acknowledged);
        Ok((!cursor.has_acknowledged(cursor.read)).then_some(cursor.acknowledged))
    }

    async fn recover_after_timeout(&self) -> Infallible {
        let SubscriptionSpec { config, topic, subscription, .. } = self.spec;
        loop {
            sleep(config.chunk_timeout).await;
            let error = match topology::oldest_chunk(config, topic, subscription).await {
                Ok(None) => break,
                Ok(Some(first)) => match self.recover(first).await {
                    Ok(()) => break,
                    Err(error) => error,
                },
                Err(error) if self.chunks.has_incomplete() => error.into(),
                Err(error) => {
                    tracing::debug!(%topic, %error, "failed to peek at the oldest unacknowledged entry");
                    continue;
                }
            };
            self.report(&format!(
                "failed to read the missing chunks of a message: {error}. Allow this role to peek at messages and to \
                 create readers, or run `pulsar-admin topics unload {topic}`"
            ));
        }
        self.health.set_incomplete(topic, None);
        pending().await
    }

    /// Reads from `first` until its message is complete. A timeout is only reported, because the producer may still resume.
    async fn recover(&self, first: EntryId) -> Result<(), BoxError> {
        let SubscriptionSpec { config, source, topic, .. } = self.spec;
        let mut reader =
            timeout(config.connect_timeout + config.request_timeout, self.reader(first)).await??;
        let (mut wanted, mut deadline) = (None, Instant::now() + config.chunk_timeout);
        loop {
            if Instant::now() >= deadline {
                self.report_incomplete(first);
                deadline = Instant::now() + config.chunk_timeout;
            }
            let Ok(next) = timeout_at(deadline, reader.next()).await else { continue };
            // An entry that the library cannot decode is reported by the session that receives it.
            let Ok(message) = next.ok_or("the reader was closed")? else { continue };
            let key = ChunkKey::of(message.metadata()).filter(|_| unreadable(message.metadata()).is_none());
            if EntryId::of(message.message_id()) == first {
                if key.is_none() {
                    return Ok(());
                }
                wanted.clone_from(&key);
            }
            let Some(key) = key.filter(|key| wanted.as_ref() == Some(key)) else { continue };
            if let Some(whole) = self.chunks.assemble(message, self.buffer.budget())? {
                tracing::info!(%topic, first.ledger, first.entry, "read a chunked message directly from the topic");
                let origins = Origins::new(source, topic);
                self.buffer.put(&self.generation, Arrival::new(&origins, whole, Redelivered::Unknown));
            }
            if !self.chunks.is_incomplete(&key) {
                return Ok(());
            }
            deadline = Instant::now() + config.chunk_timeout;
        }
    }

    /// Opens a non-durable subscription, which the broker removes when it is dropped.
    async fn reader(&self, first: EntryId) -> Result<Client, BoxError> {
        let SubscriptionSpec { config, topic, subscription, .. } = self.spec;
        let guard = ReconnectGuard::default();
        let client = client::open(config, guard.clone(), client::NEVER).await?;
        // With a batch index, the start is inclusive.
        let start = MessageIdData {
            ledger_id: first.ledger,
            entry_id: first.entry,
            batch_index: Some(0),
            ..Default::default()
        };
        let options = ConsumerOptions::default()
            .durable(false)
            .starting_on_message(start)
            .with_receiver_queue_size(PERMITS);
        let reader = client
            .consumer()
            .with_topic(topic.to_string())
            // Keeps the prefix, by which brokers can authorise subscriptions.
            .with_subscription(format!("{subscription}-chunks-{:016x}", rand::random::<u64>()))
            .with_subscription_type(SubType::Exclusive)
            .with_batch_size(PERMITS)
            .with_options(options)
            .build()
            .await
            .map_err(|error| error::reason(&error))?;
        guard.arm();
        Ok(reader)
    }

    fn report_incomplete(&self, EntryId { ledger, entry }: EntryId) {
        let SubscriptionSpec { topic, subscription, .. } = self.spec;
        self.report(&format!(
            "the chunked message at {ledger}:{entry} is incomplete: its other chunks were not found within chunk_timeout. \
             If its producer has stopped, drop this chunk with `pulsar-admin topics skip -s {subscription} -n 1 {topic}`"
        ));
    }

    fn report(&self, reason: &str) {
        let topic = &self.spec.topic;
        tracing::error!(%topic, reason, "a chunked message cannot be reassembled; it is left at the broker");
        self.health.set_incomplete(topic, Some(format!("{}: {reason}", topic.place())));
    }
}

impl Drop for ChunkRecovery<'_> {
    fn drop(&mut self) {
        self.health.set_incomplete(&self.spec.topic, None);
    }
}
