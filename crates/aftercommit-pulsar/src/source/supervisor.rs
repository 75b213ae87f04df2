use std::sync::Arc;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::buffer::Shelf;
use super::health::Condition;
use super::session::{End, Session, Subscribed};
use super::unreadable::Unreadable;
use super::watermark::Frontier;
use crate::backoff::Backoff;

/// Keeps the subscription to one partition alive: generation after generation, for ever.
pub(super) struct Supervisor {
    pub(super) wanted: Subscribed,
    pub(super) shelf: Arc<Shelf>,
    pub(super) condition: Arc<Condition>,
    pub(super) stop: CancellationToken,
}

impl Supervisor {
    /// Until it is told to stop. `Err`: what was settled last could not be told to the broker.
    pub(super) async fn run(self, first: Option<Session>) -> Result<(), String> {
        let unreadable = Unreadable::default();
        let flushed = tokio::select! {
            flushed = self.generations(first, &unreadable) => flushed,
            never = unreadable.watch(&self.wanted, &self.condition) => match never {},
        };
        // It is none of ours any more.
        self.condition.set_unreadable(&self.wanted.topic, None);
        self.condition.set_up(&self.wanted.topic);
        flushed
    }

    async fn generations(&self, first: Option<Session>, unreadable: &Unreadable) -> Result<(), String> {
        let mut backoff = Backoff::new();
        let mut session = first;
        let mut frontier = Frontier::default();
        loop {
            let mut open = match session.take() {
                Some(open) => open,
                None => match self.open(&mut backoff, frontier).await {
                    Some(open) => open,
                    None => return Ok(()),
                },
            };
            backoff.opened();
            if let Some(last) = self.generation(&mut open, unreadable).await {
                return last;
            }
            frontier = open.frontier();
        }
    }

    /// One generation from up to down. `Some`: it was the last.
    async fn generation(&self, session: &mut Session, unreadable: &Unreadable) -> Option<Result<(), String>> {
        let topic = &self.wanted.topic;
        self.condition.set_up(topic);
        info!(%topic, "subscribed");
        let last = match session.serve(&self.shelf, unreadable, &self.stop).await {
            End::Stopped => Some(session.flush(&self.shelf, self.wanted.config.close_within).await),
            End::Lost(reason) => {
                warn!(%topic, reason, "subscription lost");
                self.condition.set_down(topic, format!("{}: {reason}", topic.place()));
                self.stop.is_cancelled().then_some(Err(reason))
            }
        };
        self.shelf.end(session.line());
        if matches!(last, Some(Ok(()))) {
            session.close().await;
        }
        // Else the connection is gone, or nobody answers: the broker notices when it is dropped.
        last
    }

    /// Tries until it succeeds; `None` if told to stop.
    async fn open(&self, backoff: &mut Backoff, frontier: Frontier) -> Option<Session> {
        let trying = async {
            loop {
                sleep(backoff.pause()).await;
                match Session::open(&self.wanted, &self.shelf, frontier).await {
                    Ok(session) => return session,
                    Err(error) => self.condition.set_down(&self.wanted.topic, error.to_string()),
                }
            }
        };
        self.stop.run_until_cancelled(trying).await
    }
}
