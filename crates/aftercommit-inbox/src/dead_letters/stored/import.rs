//! Moves dead letters from a broker to the database.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_core::driver::dead_letter::{header, ordering_key, remove_diagnostics};
use aftercommit_core::driver::origin;
use aftercommit_core::{Message, MessageId};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::StoredFailures;
use super::bulk::retry_conflicts;
use crate::dead_letters::{DeadLetter, DeadLetterError, DeadLetterFilter, DeadLetters, End, Seen};
use crate::failures::{Record, Scope};
use crate::lane::generated_id;

/// The totals of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Imported {
    /// The number of new rows.
    pub imported: u64,
    /// The number of dead letters that already had a row.
    pub duplicates: u64,
    /// Why the scan ended. `None` while it runs, and if it was stopped.
    pub end: Option<End>,
    /// Whether the broker confirmed that every dead letter was read.
    pub complete: bool,
}

impl StoredFailures {
    /// Moves the matching dead letters from a broker, until `stop` is cancelled. Each is acknowledged after its row has committed, and
    /// `progress` receives the totals after each commit. They are replayed before the dead letters that the consumer has stored.
    ///
    /// # Errors
    /// [`DeadLetterError`] if the broker or the database fails, or if commits are not durable. Nothing is lost.
    ///
    /// # Cancel safety
    /// Cancel safe. A dead letter that was stored and not acknowledged gets no second row, unless it has no id, failure time or position.
    pub async fn import(
        &self,
        dead_letters: &DeadLetters,
        filter: &DeadLetterFilter,
        stop: &CancellationToken,
        progress: impl Fn(&Imported),
    ) -> Result<Imported, DeadLetterError> {
        self.store.check_import().await?;
        let Some(mut taking) = stop.run_until_cancelled(dead_letters.take(filter)).await.transpose()? else {
            return Ok(Imported::default());
        };
        let scope = &Scope::of(&dead_letters.subscription);
        let progress = &progress;
        let imported = &AtomicU64::new(0);
        let duplicates = &AtomicU64::new(0);
        let totals = &|| Imported {
            imported: imported.load(Ordering::Relaxed),
            duplicates: duplicates.load(Ordering::Relaxed),
            ..Imported::default()
        };
        let transferred = taking.transfer(|batch| async move {
            let batch = Vec::from_iter(batch.into_iter().map(|seen| (record(scope, &seen), seen.letter)));
            let new = retry_conflicts(|| self.store.import(scope, &batch)).await?;
            imported.fetch_add(new, Ordering::Relaxed);
            duplicates.fetch_add(batch.len() as u64 - new, Ordering::Relaxed);
            progress(&totals());
            Ok::<_, DeadLetterError>(())
        });
        let transferred = stop.run_until_cancelled(transferred).await.transpose();
        let finished = Imported { end: taking.end(), complete: taking.is_complete(), ..totals() };
        let closed = taking.close().await;
        let is_finished = transferred?.is_some();
        closed.map(|()| if is_finished { finished } else { totals() })
    }
}

/// Restores the message as a replay through the broker would deliver it.
fn record(scope: &Scope, Seen { letter: dead_letter, message: original }: &Seen) -> Record {
    let mut message = Message::clone(original);
    remove_diagnostics(&mut message.headers);
    // The only diagnostic that has no column.
    if let Some(commands) = &dead_letter.commands {
        message.headers.set(header::COMMANDS, commands.as_str());
    }
    if let Some(first) = origin::recorded(&original.headers) {
        // Its delivery then also restores the origin from which a position id is derived.
        origin::carry(&first, &mut message.headers);
        message.origin = first;
    }
    // Different messages can share a generated id.
    let own_id = dead_letter.message_id.clone().filter(|id| !id.as_str().starts_with(generated_id::PREFIX));
    let identity = own_id.or_else(|| failure_id(dead_letter, &message));
    Record {
        message_id: dead_letter.message_id.clone(),
        ..Record::with_type(scope, Arc::new(message), identity, dead_letter.event_type.clone())
    }
    .ordered_by(scope, ordering_key::recorded(&original.headers))
}

/// Identifies a dead letter without an id by where and when it failed. Returns `None` if neither is known, because equal messages
/// must not share a row.
fn failure_id(dead_letter: &DeadLetter, message: &Message) -> Option<MessageId> {
    let failed_at = dead_letter.last_failed_at.or(dead_letter.first_failed_at);
    let origin = &message.origin;
    if failed_at.is_none() && origin.position.is_none() {
        return None;
    }
    let at =
        failed_at.or(message.published_at).map(OffsetDateTime::unix_timestamp_nanos).map(|at| at.to_string());
    let id = dead_letter.message_id.as_ref().map(MessageId::as_str);
    let hash = Sha256::digest(
        serde_json::json!([id, at, dead_letter.attempts, origin.destination, origin.position]).to_string(),
    );
    MessageId::new(Uuid::from_bytes(std::array::from_fn(|index| hash[index])).to_string()).ok()
}
