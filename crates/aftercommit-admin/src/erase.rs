//! Deletes the messages of one key from all tables.
//!
//! The tables are searched in the order in which a message passes through them, so one that moves meanwhile is found in the next.

use aftercommit_core::{Broker, BrokerError, StoreError};
use aftercommit_inbox::dead_letters::{Bulk, Query, State};
use aftercommit_inbox::driver::audit::Discarded;
use aftercommit_inbox::driver::dead_letters::{Incomplete, retry_conflicts};
use aftercommit_outbox::admin::{Batch, OutboxFilter};
use tokio_util::sync::CancellationToken;

use crate::Admin;
use crate::events::EventAction;
use crate::recording::Recording;

/// Small enough to keep row locks short.
const EVENTS_PER_DELETE: usize = 500;

/// A discard skips a stored message that changes meanwhile, so it is repeated.
const MAX_DISCARD_ROUNDS: usize = 5;

/// What an erasure has found or deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Erasure {
    /// The scheduled events.
    pub scheduled: u64,
    /// The ids of the events that are still to be published, or have failed.
    pub unpublished: Vec<String>,
    /// The ids of the published events.
    pub published: Vec<String>,
    /// The messages in the broker's queues. `None` without a broker that can delete single messages.
    pub queued: Option<u64>,
    /// The dead letters and waiting messages in the database.
    pub stored: u64,
    /// The error texts that do not show whose message they are about.
    pub error_texts: u64,
}

impl Erasure {
    /// The number of messages that would never be handled.
    #[must_use]
    pub fn unhandled(&self) -> u64 {
        self.scheduled + self.unpublished.len() as u64 + self.queued.unwrap_or(0) + self.stored
    }
}

/// Why an erasure has not finished. Repeating it continues.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// It was asked to stop.
    #[error("it was stopped before its end")]
    Stopped,
    /// Consumers keep storing messages of the key.
    #[error(
        "messages of this key are still arriving or failing; stop their producer, or pause their consumer"
    )]
    StillInUse,
    /// A statement failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Stored messages could not be discarded.
    #[error(transparent)]
    Discard(#[from] Box<Incomplete>),
    /// The broker failed.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

/// The erasure of every message that has one text as its key or as its aggregate id. Inbox records stay, so nothing is handled twice.
///
/// # Errors
/// Each method returns an [`EraseError`] if the database or the broker fails.
///
/// # Cancel safety
/// If cancelled, some of the messages may remain; another erasure deletes those.
#[derive(Clone, Copy)]
pub struct Eraser<'a> {
    /// The database.
    pub admin: &'a Admin,
    /// The broker whose queues are searched too.
    pub broker: Option<&'a dyn Broker>,
    /// The key or aggregate id.
    pub key: &'a str,
    /// Gets the number of outbox events that have been searched so far.
    pub progress: &'a (dyn Fn(u64) + Sync),
}

impl Eraser<'_> {
    /// Finds the messages, and changes nothing.
    pub async fn plan(&self, stop: &CancellationToken) -> Result<Erasure, EraseError> {
        self.visit(true, &Recording::disabled(stop.clone())).await
    }

    /// Deletes the published events of a [plan](Self::plan) and the error texts, and completes the recording.
    pub async fn erase_handled(
        &self,
        mut plan: Erasure,
        recording: Recording,
    ) -> Result<Erasure, EraseError> {
        let erase = async {
            self.delete_events(&plan.published, &recording).await?;
            plan.error_texts = retry_conflicts(|| self.admin.control.erase_errors(false)).await?;
            Ok(plan)
        };
        recording.run(erase).await
    }

    /// Deletes all of the key's messages, and completes the recording. That lists the unhandled ones of the database.
    pub async fn erase_all(&self, recording: Recording) -> Result<Erasure, EraseError> {
        recording.run(self.visit(false, &recording)).await
    }

    async fn visit(&self, is_dry_run: bool, recording: &Recording) -> Result<Erasure, EraseError> {
        let mut erasure = Erasure::default();
        let mut filter = OutboxFilter::default();
        filter.key_or_aggregate = Some(self.key.to_owned());
        let scheduled = Batch { dry_run: is_dry_run, ..Batch::new(filter, usize::MAX) };
        self.admin
            .change_events(EventAction::Cancel, scheduled, recording, |_| erasure.scheduled += 1)
            .await?;

        self.search_outbox(&mut erasure, recording).await?;
        if !is_dry_run {
            for ids in erasure.unpublished.chunks(EVENTS_PER_DELETE) {
                recording.discards.add(ids.iter().map(|id| Discarded::event(id)).collect()).await?;
                self.delete_events(ids, recording).await?;
            }
            self.delete_events(&erasure.published, recording).await?;
        }

        if let Some(broker) = self.broker {
            erasure.queued = broker.erase(self.key, is_dry_run).await?;
            recording.add_changed(erasure.queued.unwrap_or(0));
        }

        erasure.stored = if is_dry_run {
            self.discard(true, recording).await?
        } else {
            self.discard_all(recording).await?
        };
        erasure.error_texts = retry_conflicts(|| self.admin.control.erase_errors(is_dry_run)).await?;
        check_stop(recording)?;
        Ok(erasure)
    }

    async fn search_outbox(&self, erasure: &mut Erasure, recording: &Recording) -> Result<(), EraseError> {
        let mut searched = 0;
        let mut next = Some(String::new());
        while let Some(after) = next {
            check_stop(recording)?;
            let part = retry_conflicts(|| self.admin.outbox.search(self.key, &after)).await?;
            erasure.published.extend(part.published);
            erasure.unpublished.extend(part.unpublished);
            searched += part.searched;
            (self.progress)(searched);
            next = part.next;
        }
        Ok(())
    }

    async fn delete_events(&self, ids: &[String], recording: &Recording) -> Result<(), EraseError> {
        for ids in ids.chunks(EVENTS_PER_DELETE) {
            check_stop(recording)?;
            recording.add_changed(retry_conflicts(|| self.admin.outbox.erase(ids)).await?);
        }
        Ok(())
    }

    async fn discard_all(&self, recording: &Recording) -> Result<u64, EraseError> {
        let mut discarded = 0;
        for _ in 0..MAX_DISCARD_ROUNDS {
            discarded += self.discard(false, recording).await?;
            if self.discard(true, recording).await? == 0 {
                return Ok(discarded);
            }
        }
        Err(EraseError::StillInUse)
    }

    /// The dead letters are last, because discarding one lets the messages behind it run.
    async fn discard(&self, is_dry_run: bool, recording: &Recording) -> Result<u64, EraseError> {
        let bulk = recording.attach(Bulk::discard().dry_run(is_dry_run));
        let mut count = 0;
        for state in [State::Waiting, State::Early, State::Retrying, State::Dead] {
            let mut query = Query::default().state(state);
            query.key_or_aggregate = Some(self.key.to_owned());
            self.admin.failures.run(&query, &bulk, |_, _, _| count += 1).await.map_err(Box::new)?;
        }
        if !is_dry_run {
            recording.add_changed(count);
        }
        check_stop(recording)?;
        Ok(count)
    }
}

fn check_stop(recording: &Recording) -> Result<(), EraseError> {
    if recording.stop().is_cancelled() { Err(EraseError::Stopped) } else { Ok(()) }
}

impl std::fmt::Debug for Eraser<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Eraser").finish_non_exhaustive()
    }
}
