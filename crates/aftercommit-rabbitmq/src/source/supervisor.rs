//! Reconnects a source. lapin's automatic recovery is not used, because a consumer must know exactly when old deliveries become
//! invalid, notice cancellations by the broker, and be able to abort an unresponsive connection.
//!
//! Any failure ends the whole generation before the next one opens. That costs more round trips than reopening a channel, but
//! is rare.

use std::sync::Arc;

use aftercommit_core::Signal;
use aftercommit_core::driver::backoff::ReconnectBackoff;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::buffer::DeliveryBuffer;
use super::session::{BacklogQueries, End, Opened, Session};
use super::spec::SubscriptionSpec;
use super::standby::Standby;
use super::{health, shutdown};

/// Keeps one subscription alive, opening a new session whenever one is lost.
pub(super) struct Supervisor {
    pub(super) spec: SubscriptionSpec,
    pub(super) buffer: Arc<DeliveryBuffer>,
    pub(super) signal: Signal,
    pub(super) stop: CancellationToken,
}

impl Supervisor {
    pub(super) async fn run(self, first: Opened, mut queries: BacklogQueries) {
        let mut backoff = ReconnectBackoff::default();
        let mut next = Some(first);
        let mut was_waiting = false;
        while let Some(opened) = next {
            let is_waiting = matches!(opened, Opened::Waiting(_));
            if is_waiting && !was_waiting {
                info!(queue = %self.spec.queue, "another consumer is reading the queue; waiting to take over");
            }
            was_waiting = is_waiting;
            match opened {
                Opened::Subscribed(session) => {
                    let since = Instant::now();
                    if !self.generation(*session, &mut queries).await {
                        return;
                    }
                    backoff.disconnected(since.elapsed());
                }
                Opened::Waiting(standby) => {
                    self.stand_by(*standby, &mut queries).await;
                    backoff = ReconnectBackoff::default();
                }
            }
            next = self.reopen(&mut backoff).await;
        }
        self.signal.set_down("closed");
    }

    /// Waits for the queue or the shutdown. A standby is healthy, as behind a single active consumer.
    async fn stand_by(&self, standby: Standby, queries: &mut BacklogQueries) {
        self.signal.set_up();
        self.stop.run_until_cancelled(standby.wait(&self.spec, queries)).await;
        standby.close().await;
    }

    /// Runs one session to its end. Returns whether to reconnect.
    async fn generation(&self, mut session: Session, queries: &mut BacklogQueries) -> bool {
        self.signal.set_up();
        info!(queue = %self.spec.queue, "subscribed");
        let generation = Arc::clone(session.generation());
        let end = tokio::select! {
            biased;
            end = session.serve(&self.buffer, queries, &self.stop) => end,
            never = health::watch(&self.spec, generation, &self.signal) => match never {},
        };
        let reason = match &end {
            End::Stopped => "closed",
            End::Lost(reason) => reason,
        };
        self.signal.set_down(reason);
        self.buffer.end(session.generation());
        match &end {
            End::Stopped => shutdown::finish(&mut session).await,
            End::Lost(reason) => warn!(queue = %self.spec.queue, reason, "subscription lost"),
        }
        session.close().await;
        matches!(end, End::Lost(_))
    }

    /// Retries until it has subscribed or must wait for another consumer. Returns `None` on shutdown.
    async fn reopen(&self, backoff: &mut ReconnectBackoff) -> Option<Opened> {
        let attempts = async {
            loop {
                sleep(backoff.next_delay()).await;
                match Session::open(&self.spec, self.buffer.budget()).await {
                    Ok(opened) => return opened,
                    Err(error) => {
                        let reason = error.to_string();
                        if self.signal.reason().as_ref() != Some(&reason) {
                            warn!(queue = %self.spec.queue, reason, "failed to resubscribe; retrying");
                            self.signal.set_down(reason);
                        }
                    }
                }
            }
        };
        self.stop.run_until_cancelled(attempts).await
    }
}
