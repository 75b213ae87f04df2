//! The `on_dead_letter` callback.

use std::sync::Arc;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{ConsumerName, Destination, FailureClass};

use crate::panic::catch;

/// A dead-lettered message, as passed to [`Consumer::on_dead_letter`](crate::Consumer::on_dead_letter).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeadLettered {
    /// The consumer that dead-lettered it.
    pub consumer: ConsumerName,
    /// The id that deduplication used, if there was one.
    pub message_id: Option<String>,
    /// The class of the last failure.
    pub class: FailureClass,
    /// How many attempts failed.
    pub attempts: u32,
    /// The last error; may be long.
    pub error: String,
    /// The destination of the dead letter, or `inbox_failures` if it is in the database.
    pub place: Destination,
}

pub(crate) type OnDeadLetter = Arc<dyn Fn(&DeadLettered) + Send + Sync>;

pub(crate) fn notify(on_dead_letter: &OnDeadLetter, diagnostics: &Diagnostics, place: &Destination) {
    let dead_lettered = DeadLettered {
        consumer: diagnostics.consumer.clone(),
        message_id: diagnostics.message_id.clone(),
        class: diagnostics.class,
        attempts: diagnostics.attempts,
        error: diagnostics.error.clone(),
        place: place.clone(),
    };
    if let Err(panic) = catch(|| on_dead_letter(&dead_lettered)) {
        tracing::error!(panic, "on_dead_letter callback panicked");
    }
}
