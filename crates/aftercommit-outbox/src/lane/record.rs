//! What follows when an event was not published.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::backoff::delay;
use aftercommit_core::{Destination, PublishError, chain};

use crate::lane::batch::InFlightBatch;
use crate::relay::settings::Settings;
use crate::sender::outcome::PublishOutcome;
use crate::store::{Claimed, OutboxStore, Unsent, Verdict};

/// The CLI filters on this target.
const LOG_TARGET: &str = "aftercommit_outbox::shipment";

/// The longest that an event waits which had no answer though it was sent alone. Short, since usually the broker was away
/// and is back now; not zero, since others are to be tried as well.
const MAX_UNANSWERED_DELAY: Duration = Duration::from_secs(30);

impl<S: OutboxStore> InFlightBatch<S> {
    pub(super) async fn record_results(&self, outcomes: &[PublishOutcome], is_isolated: bool) {
        let mut published = Vec::with_capacity(outcomes.len());
        let mut unsent = Vec::new();
        for outcome in outcomes {
            let event = &self.events[outcome.index];
            match &outcome.result {
                Some(Ok(())) => published.push(event.id.as_str()),
                Some(Err(error)) => unsent.push((event, classify(event, error, is_isolated, &self.settings))),
                None => unsent.push((event, Unsent::behind(&event.id))),
            }
        }
        let (store, token) = (&self.store.inner, &self.token);
        if !published.is_empty() {
            self.store.metrics.published(published.len());
            self.store.retry_write(published.len(), || store.complete(token, &published)).await;
        }
        if !unsent.is_empty() {
            let rows: Vec<Unsent> = unsent.iter().map(|(_, unsent)| unsent.clone()).collect();
            let written = self.store.retry_write(rows.len(), || store.put_back(token, &rows)).await;
            unsent.iter().for_each(|(event, unsent)| self.report(event, unsent, written));
        }
        if unsent.iter().any(|(_, unsent)| matches!(unsent.verdict, Verdict::Refused { .. })) {
            self.refusals.notify_one();
        }
        let is_due_again = |unsent: &Unsent| unsent.verdict == Verdict::Unanswered { after: Duration::ZERO };
        if unsent.iter().any(|(_, unsent)| is_due_again(unsent)) {
            self.rescan.raise();
        }
    }

    fn report(&self, event: &Claimed, unsent: &Unsent, written: bool) {
        self.store.metrics.unsent(unsent.verdict);
        let (id, destination) = (&event.id, &event.destination);
        let error = unsent.error.as_deref().unwrap_or_default();
        match unsent.verdict {
            Verdict::Behind => {}
            Verdict::Unanswered { .. } => {
                tracing::debug!(target: LOG_TARGET, id, %destination, error, "no answer; it is sent again")
            }
            Verdict::Refused { .. } => self.sender.log_throttle().log_refusal(event, error),
            Verdict::Failed => {
                tracing::error!(target: LOG_TARGET, id, %destination, error, "an event failed and stays in the outbox");
                if let Some(on_failed) = self.on_failed.as_ref().filter(|_| written) {
                    call_on_failed(on_failed, event, unsent);
                }
            }
        }
    }
}

/// An event that was given up: it stays in the outbox, with this error.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failed {
    /// Its id.
    pub event_id: String,
    /// Where it was to go.
    pub destination: Destination,
    /// How many attempts failed.
    pub attempts: u32,
    /// The last error; may be long.
    pub error: String,
}

pub(crate) type OnFailed = Arc<dyn Fn(&Failed) + Send + Sync>;

fn call_on_failed(on_failed: &OnFailed, event: &Claimed, unsent: &Unsent) {
    let failed = Failed {
        event_id: event.id.clone(),
        destination: event.destination.clone(),
        attempts: event.attempts.saturating_add(1),
        error: unsent.error.clone().unwrap_or_default(),
    };
    if catch_unwind(AssertUnwindSafe(|| on_failed(&failed))).is_err() {
        tracing::error!("whoever is told of failed events panicked");
    }
}

/// Judges one event by its error. `is_isolated`: nothing else was under way, or nothing that could be to blame.
fn classify(event: &Claimed, error: &PublishError, is_isolated: bool, settings: &Settings) -> Unsent {
    let verdict = match error {
        PublishError::Unknown { .. } if is_isolated => {
            let after = delay(event.claims.saturating_sub(1), settings.first_delay, MAX_UNANSWERED_DELAY);
            Verdict::Unanswered { after }
        }
        PublishError::Unknown { .. } => Verdict::Unanswered { after: Duration::ZERO },
        error if error.is_retryable() && event.attempts + 1 < settings.attempts => {
            Verdict::Refused { after: delay(event.attempts, settings.first_delay, settings.max_delay) }
        }
        _ => Verdict::Failed,
    };
    Unsent { id: event.id.clone(), verdict, error: Some(chain(error)) }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::{Destination, Message};

    use super::*;

    fn verdict(attempts: u32, error: &PublishError, is_isolated: bool) -> Verdict {
        let mut event = Claimed::new("1", Destination::new("orders"), Message::new("{}"));
        event.attempts = attempts;
        let settings = Settings { attempts: 3, ..Settings::default() };
        classify(&event, error, is_isolated, &settings).verdict
    }

    #[test]
    fn a_refusal_costs_an_attempt_and_a_timeout_does_not() {
        let destination = || Destination::new("orders");
        let unroutable = PublishError::Unroutable { destination: destination() };
        assert!(matches!(verdict(1, &unroutable, false), Verdict::Refused { .. }));
        assert_eq!(verdict(2, &unroutable, false), Verdict::Failed);
        let large = PublishError::TooLarge { destination: destination(), reason: String::new() };
        assert_eq!(verdict(0, &large, false), Verdict::Failed);
        let unknown =
            PublishError::Unknown { destination: destination(), reason: String::new(), source: None };
        assert_eq!(verdict(99, &unknown, false), Verdict::Unanswered { after: Duration::ZERO });
        assert!(matches!(verdict(99, &unknown, true), Verdict::Unanswered { after } if !after.is_zero()));
    }
}
