use std::sync::Arc;

use aftercommit_core::driver::backoff::ReconnectBackoff;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::buffer::DeliveryBuffer;
use super::chunk_recovery::ChunkRecovery;
use super::health::SourceHealth;
use super::session::{End, Session};
use super::spec::SubscriptionSpec;
use super::standby::until_superseded;
use super::unreadable::Unreadable;
use super::watermark::Watermark;

/// Keeps the subscription to one partition alive, opening a new session whenever one is lost.
pub(super) struct Supervisor {
    pub(super) spec: SubscriptionSpec,
    pub(super) buffer: Arc<DeliveryBuffer>,
    pub(super) health: Arc<SourceHealth>,
    pub(super) stop: CancellationToken,
}

impl Supervisor {
    /// Runs until shutdown. Fails if the last acknowledgements were not confirmed.
    pub(super) async fn run(self, first: Option<Session>) -> Result<(), String> {
        let unreadable = Unreadable::default();
        let flushed = tokio::select! {
            flushed = self.generations(first, &unreadable) => flushed,
            never = unreadable.watch(&self.spec, &self.health) => match never {},
        };
        // The partition no longer affects the source's health.
        self.health.set_unreadable(&self.spec.topic, None);
        self.health.set_up(&self.spec.topic);
        flushed
    }

    async fn generations(&self, first: Option<Session>, unreadable: &Unreadable) -> Result<(), String> {
        let mut backoff = ReconnectBackoff::default();
        let (mut session, mut spec) = (first, self.spec.clone());
        let mut watermark = Watermark::default();
        loop {
            let mut open = match session.take() {
                Some(open) => open,
                None => match self.open(&spec, &mut backoff, watermark).await {
                    Some(open) => open,
                    None => return Ok(()),
                },
            };
            let opened = Instant::now();
            if let Some(last) = self.generation(&mut open, &mut spec, unreadable).await {
                return last;
            }
            backoff.disconnected(opened.elapsed());
            watermark = open.watermark();
        }
    }

    /// Runs one session to its end. Returns `Some` on shutdown, with the result of the last flush.
    async fn generation(
        &self,
        session: &mut Session,
        next: &mut SubscriptionSpec,
        unreadable: &Unreadable,
    ) -> Option<Result<(), String>> {
        let topic = &self.spec.topic;
        self.health.set_up(topic);
        info!(%topic, "subscribed");
        let recovery = ChunkRecovery {
            spec: &self.spec,
            buffer: &self.buffer,
            health: &self.health,
            generation: Arc::clone(&session.generation),
            chunks: Arc::clone(&session.chunks),
        };
        let generation = Arc::clone(&session.generation);
        let end = tokio::select! {
            end = session.serve(&self.buffer, unreadable, &self.stop) => end,
            () = Box::pin(until_superseded(&self.spec, &self.buffer, &generation)) => End::Superseded,
            never = Box::pin(recovery.run()) => match never {},
        };
        let last = match end {
            End::Stopped => Some(session.flush(&self.buffer, self.spec.config.close_within).await),
            End::Resized(permits) => {
                info!(%topic, permits, "resubscribing to fit the message size into the memory budget");
                next.permits = permits;
                None
            }
            End::Superseded => {
                info!(%topic, "another consumer is active; resubscribing as a standby consumer");
                None
            }
            End::Lost(reason) => {
                warn!(%topic, reason, "subscription lost");
                if !self.spec.is_optional {
                    self.health.set_down(topic, format!("{}: {reason}", topic.place()));
                }
                self.stop.is_cancelled().then_some(Err(reason))
            }
        };
        self.buffer.end(session.generation());
        if matches!(last, Some(Ok(()))) {
            session.close().await;
        }
        // Otherwise the connection is lost or unresponsive, and dropping the session closes it.
        last
    }

    /// Retries until a session opens. Returns `None` on shutdown.
    async fn open(
        &self,
        spec: &SubscriptionSpec,
        backoff: &mut ReconnectBackoff,
        watermark: Watermark,
    ) -> Option<Session> {
        let attempts = async {
            loop {
                sleep(backoff.next_delay()).await;
                match Session::open(spec, &self.buffer, watermark).await {
                    Ok(session) => return session,
                    Err(error) if spec.is_optional => {
                        debug!(topic = %spec.topic, %error, "not draining the retry topic");
                        if !error.is_retryable() {
                            sleep(spec.config.partitions_refresh).await;
                        }
                    }
                    Err(error) => self.health.set_down(&self.spec.topic, error.to_string()),
                }
            }
        };
        self.stop.run_until_cancelled(attempts).await
    }
}
