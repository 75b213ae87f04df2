//! Calls a handler with a deadline, and catches its panics.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::trace;
use aftercommit_core::{Failure, Message, RouteSummary, erased_trait};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tracing::{Instrument as _, Span};

use crate::erase::{Erased, with_downcast};
use crate::handler::{BatchHandler, Handled, Handler};
use crate::panic::panic_text;
use crate::store::{Fault, InboxStore, StoreError};

/// A type-erased handler of either kind.
pub(crate) enum AnyHandler {
    Single(Box<dyn AnySingleHandler>),
    Batch(Box<dyn AnyBatchHandler>),
}

pub(crate) type HandlerCall<'a, T> = BoxFuture<'a, Result<T, Failure>>;

erased_trait! {
    /// A [`Handler`] without the type of its store.
    trait AnySingleHandler: Send + Sync;
    impl<S: InboxStore> for Arc<dyn Handler<S>> {
        fn ignores(&self, message: &Message) -> bool { (**self).ignores(message) }
        fn decode(&self, message: &Message) -> Result<(), Failure> { (**self).decode(message) }
        fn routes(&self) -> Option<Vec<RouteSummary>> { (**self).routes() }
        fn check_routes(&self) -> Result<(), aftercommit_core::ConfigError> { (**self).check_routes() }
        fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
            (**self).has_route(event_type, version)
        }
        fn handle<'a>(&'a self, db: &'a mut Erased, message: &'a Message) -> HandlerCall<'a, Handled> {
            with_downcast(db, |db| (**self).handle(db, message))
        }
    }
}

erased_trait! {
    /// A [`BatchHandler`] without the type of its store.
    trait AnyBatchHandler: Send + Sync;
    impl<S: InboxStore> for Arc<dyn BatchHandler<S>> {
        fn ignores(&self, message: &Message) -> bool { (**self).ignores(message) }
        fn decode(&self, message: &Message) -> Result<(), Failure> { (**self).decode(message) }
        fn routes(&self) -> Option<Vec<RouteSummary>> { (**self).routes() }
        fn check_routes(&self) -> Result<(), aftercommit_core::ConfigError> { (**self).check_routes() }
        fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
            (**self).has_route(event_type, version)
        }
        fn may_stop_early(&self) -> bool { (**self).may_stop_early() }
        fn handle<'a>(&'a self, db: &'a mut Erased, messages: &'a [&'a Message]) -> HandlerCall<'a, Vec<Handled>> {
            with_downcast(db, |db| (**self).handle(db, messages))
        }
    }
}

/// The reason that a handler call failed.
pub(crate) enum CallError {
    /// The handler returned an error; the connection is in a known state.
    Failed(Failure),
    /// The handler panicked or exceeded its deadline, possibly during a statement: the connection must be closed.
    Interrupted(String),
}

impl AnyHandler {
    /// Whether one call takes many messages, so that a failing call is halved.
    pub(crate) const fn is_batch(&self) -> bool {
        matches!(self, Self::Batch(_))
    }

    /// Whether one call may handle only the first of its messages.
    pub(crate) fn may_stop_early(&self) -> bool {
        matches!(self, Self::Batch(handler) if handler.may_stop_early())
    }

    /// Handles the messages in order, and returns a result for each that was handled.
    pub(crate) async fn call(
        &self,
        db: &mut Erased,
        messages: &[&Message],
        deadline: Option<Duration>,
    ) -> Result<Vec<Handled>, CallError> {
        match self {
            Self::Batch(handler) => {
                let handled = call_with_deadline(handler.handle(db, messages), deadline).await?;
                let least = if handler.may_stop_early() { 1 } else { messages.len() };
                if (least..=messages.len()).contains(&handled.len()) {
                    return Ok(handled);
                }
                let failure = Failure::transient(format!(
                    "the batch handler returned {} results for {} messages; it must return one for each",
                    handled.len(),
                    messages.len()
                ));
                Err(CallError::Failed(failure))
            }
            Self::Single(handler) => {
                let mut handled = Vec::with_capacity(messages.len());
                for message in messages {
                    handled.push(call_with_deadline(handler.handle(db, message), deadline).await?);
                }
                Ok(handled)
            }
        }
    }
}

/// Runs a call in its span, and records a failure there.
pub(crate) async fn in_span<T>(
    span: &Span,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let result = call.instrument(span.clone()).await;
    match &result {
        Ok(_) => {}
        Err(CallError::Failed(failure)) => trace::record_error(span, failure.class().as_str()),
        Err(CallError::Interrupted(_)) => trace::record_error(span, "interrupted"),
    }
    result
}

/// The deadline covers only the handler call. On expiry the caller closes the connection, so a transaction in an
/// unknown state is never reused.
pub(crate) async fn call_with_deadline<T>(
    call: HandlerCall<'_, T>,
    deadline: Option<Duration>,
) -> Result<T, CallError> {
    let caught = AssertUnwindSafe(call).catch_unwind();
    let ended = match deadline {
        Some(limit) => tokio::time::timeout(limit, caught)
            .await
            .map_err(|_| CallError::Interrupted(format!("the handler exceeded its deadline of {limit:?}")))?,
        None => caught.await,
    };
    match ended {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(failure)) => Err(CallError::Failed(failure)),
        Err(panic) => Err(CallError::Interrupted(format!("the handler panicked: {}", panic_text(&*panic)))),
    }
}

/// The failure for a statement of the store that runs as part of a handler. A missing table or privilege affects every message,
/// so it pauses consumption instead of dead-lettering them. The store classifies all other errors.
pub(crate) fn store_failure(error: StoreError) -> Failure {
    match error.fault() {
        Fault::Schema | Fault::Refused => {
            Failure::infrastructure("the database refused an inbox statement").with_source(error)
        }
        _ => error.into(),
    }
}

/// Returns the outage that a handler's I/O error amounts to, given the error of the rollback after it.
///
/// A transparent wrapper hides the driver's error and leaves an I/O error that could be any service's. It counts as the database's
/// only if the connection is in fact lost.
pub(crate) fn lost_connection(failure: &Failure, rollback: &StoreError) -> Option<StoreError> {
    let is_io_error = !failure.is_stated() && failure.find::<std::io::Error>().is_some();
    let is_lost = rollback.fault() == Fault::Unavailable;
    (is_io_error && is_lost).then(|| StoreError::new(Fault::Unavailable, failure.chain()))
}
