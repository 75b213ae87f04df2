//! A job, the deliveries of one message in a batch, and its verdict.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{ConsumerName, Delivery, Failure, FailureClass, Message, MessageId};
use bytes::Bytes;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::Instant;

use crate::early::event::Early;
use crate::environment;
use crate::failures::{RouteWait, stored_rows};
use crate::handler::Handled;
use crate::store::{Failures, InboxRecord};

/// All deliveries of one id and event type in a batch. The first is handled, and its verdict applies to all.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) id: MessageId,
    pub(crate) message: Arc<Message>,
    /// The key by which it is ordered.
    pub(crate) key: Option<Bytes>,
    pub(crate) deliveries: Vec<Delivery>,
    /// For a message without an id: see [`counter_key`](crate::lane::generated_id::counter_key).
    pub(crate) generated_key: Option<MessageId>,
    /// Whether its lease handler has succeeded, so that it must be committed even if its deliveries are lost.
    pub(crate) has_effect: bool,
    /// Whether its lease handler ignores it.
    pub(crate) is_ignored: bool,
    /// Whether it had been handled before a rebuild. All jobs of a transaction agree.
    pub(crate) is_rebuilt: bool,
    /// Why the message has no usable id. `id` is then random, and the job only keeps the dead letter's place in its key's order.
    pub(crate) id_error: Option<String>,
    /// Why a converter refused the message, why it is an [ambiguous batch member](crate::batch_members), or why it is `left`.
    pub(crate) conversion_error: Option<String>,
    /// Set if its type is [left to another deployment](crate::failures::other_routes).
    pub(crate) left: Option<RouteWait>,
    pub(crate) admission: Option<Admission>,
}

/// What an enabled breaker knew when a job started. A slow call says nothing about the time at which it ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admission {
    pub(crate) at: Instant,
    /// Whether another message had succeeded since this one failed.
    pub(crate) follows_success: bool,
    /// Whether the breaker was open.
    pub(crate) is_during_outage: bool,
}

/// The result of a job's transaction.
#[derive(Debug)]
pub(crate) enum Verdict {
    Applied,
    Rejected,
    /// It has an inbox record, which is durable.
    Duplicate,
    /// Claimed, and found by the handler to be a duplicate.
    HandlerDuplicate,
    Failed(Failed),
    /// Conflicted too often: run again later without spending an attempt.
    Busy,
    /// Its claim or lease is held elsewhere: checked again after this time, without spending an attempt.
    InFlight(Duration),
    /// Not handled, because of a shutdown or a lost delivery: released without spending an attempt.
    Stopped,
}

impl From<Handled> for Verdict {
    fn from(handled: Handled) -> Self {
        match handled {
            Handled::Applied => Self::Applied,
            Handled::Rejected => Self::Rejected,
            Handled::Duplicate => Self::HandlerDuplicate,
        }
    }
}

impl Job {
    pub(crate) fn new(id: MessageId, message: Arc<Message>, delivery: Delivery) -> Self {
        Self {
            id,
            message,
            key: delivery.ordering_key().cloned(),
            deliveries: vec![delivery],
            generated_key: None,
            has_effect: false,
            is_ignored: false,
            is_rebuilt: false,
            id_error: None,
            conversion_error: None,
            left: None,
            admission: None,
        }
    }

    /// Whether a record with one of its ids is of its own event type. One from before a converter was added has the producer's type.
    pub(crate) fn has_type_of(&self, record: &InboxRecord) -> bool {
        let unconverted = self.deliveries.first().and_then(|first| first.message.event_type.as_deref());
        record.matches(self.message.event_type.as_deref())
            || (unconverted.is_some() && record.matches(unconverted))
    }

    /// The inbox record that its claim writes.
    pub(crate) fn record(&self) -> InboxRecord {
        InboxRecord::new(self.id.clone(), self.message.event_type.as_deref())
    }

    /// The error that a retry copy carries.
    pub(crate) fn recorded_error(&self) -> Option<&str> {
        self.message.headers.get(header::ERROR)?.as_str()
    }

    /// When this consumer's retry copy is due.
    pub(crate) fn not_before(&self, consumer: &ConsumerName) -> Option<OffsetDateTime> {
        let text = |name| self.message.headers.get(name)?.as_str();
        let due = OffsetDateTime::parse(text(header::NOT_BEFORE)?, &Rfc3339).ok()?;
        (text(header::CONSUMER)? == consumer.as_str() && stored_rows(&self.deliveries).next().is_none())
            .then_some(due)
    }

    /// Whether it is a retry copy whose failure named its delay.
    pub(crate) fn has_retry_after(&self) -> bool {
        self.message.headers.get(header::RETRY_AFTER).is_some()
    }

    /// The id under which its failures and starts are counted.
    pub(crate) fn counter_key(&self) -> &MessageId {
        self.generated_key.as_ref().unwrap_or(&self.id)
    }

    /// Whether all its deliveries are lost, so that the broker will redeliver the message.
    pub(crate) fn is_lost(&self) -> bool {
        self.deliveries.iter().all(Delivery::is_lost)
    }
}

pub(crate) fn is_retry_copy(message: &Message) -> bool {
    message.headers.get(header::CONSUMER).is_some()
}

/// For a message that has no counter in the database, so the local clock is used.
pub(crate) fn unrecorded(count: u32) -> Failures {
    let now = environment::now_utc();
    Failures::new(count, now, now)
}

/// A failure that may spend an attempt.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) class: FailureClass,
    pub(crate) error: String,
    /// The handler ended or aborted its transaction, and may have committed its own claim.
    pub(crate) broke_transaction: bool,
    /// Set if the event is only ahead of its sequence. It spends an attempt only if the gap does not close.
    pub(crate) early: Option<Box<Early>>,
    /// It is dead-lettered whatever attempts remain, because a retry would repeat a successful call.
    pub(crate) is_final: bool,
    /// What the handler returned, if that is the cause.
    pub(crate) returned: Option<Box<Failure>>,
    /// Set if its attempt is already counted.
    pub(crate) recorded: Option<Box<Failures>>,
    /// It spends an attempt only because the source is quiet.
    pub(crate) is_provisional: bool,
    /// It is a [refusal](crate::lease::Refused) that no success has confirmed.
    pub(crate) is_unconfirmed_refusal: bool,
}

impl Failed {
    pub(crate) fn new(class: FailureClass, error: impl Into<String>) -> Self {
        Self {
            class,
            error: error.into(),
            broke_transaction: false,
            early: None,
            is_final: false,
            returned: None,
            recorded: None,
            is_provisional: false,
            is_unconfirmed_refusal: false,
        }
    }

    pub(crate) fn is_caused_by<E: std::error::Error + 'static>(&self) -> bool {
        self.returned.as_ref().and_then(|failure| failure.source()).is_some_and(|source| source.is::<E>())
    }

    pub(crate) fn transient(error: impl Into<String>) -> Self {
        Self::new(FailureClass::Transient, error)
    }
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Self {
        let early = failure.source().and_then(|source| source.downcast_ref()).cloned().map(Box::new);
        let failed = Self::new(failure.class(), failure.chain());
        Self { early, returned: Some(Box::new(failure)), ..failed }
    }
}

/// What the inbox has for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    No,
    Yes,
    /// See [`PartlyApplied`].
    Partly,
}

/// A batch whose ids are resolved and not yet claimed.
#[derive(Debug, Default)]
pub(crate) struct PreparedBatch {
    /// One job per distinct id and event type.
    pub(crate) jobs: Vec<Job>,
    /// The ids that are registered as in flight.
    pub(crate) ids: Vec<MessageId>,
    /// The number of lost deliveries that were dropped.
    pub(crate) lost: usize,
    /// The number of jobs with a generated id.
    pub(crate) generated_ids: usize,
}
