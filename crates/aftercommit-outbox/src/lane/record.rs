//! Records publish results in the store: marks events as published, schedules their retry or fails them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use aftercommit_core::PublishError;
use aftercommit_core::driver::backoff::delay;
use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::driver::{chain, inert};

use crate::lane::batch::InFlightBatch;
use crate::lane::failed::{Failed, OnFailed};
use crate::relay::settings::Settings;
use crate::sender::outcome::PublishOutcome;
use crate::sender::unroutable;
use crate::store::{Claimed, Unsent, Verdict};

/// The CLI filters on this target.
const LOG_TARGET: &str = "aftercommit_outbox::shipment";

/// The maximum backoff for an event that was unanswered even in isolation. Short, because the cause is usually a broker
/// outage that has ended; not zero, so that other events are tried too.
const MAX_UNANSWERED_DELAY: Duration = Duration::from_secs(30);

impl InFlightBatch {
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
        let store = &self.store.inner;
        let token = &self.token;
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
        let id = &event.id;
        let destination = &event.destination;
        let error = unsent.error.as_deref().unwrap_or_default();
        match unsent.verdict {
            Verdict::Behind => {}
            Verdict::Unanswered { .. } => {
                tracing::debug!(target: LOG_TARGET, id, destination = %inert(&destination), error, "publish not confirmed; the event will be resent")
            }
            Verdict::Refused { .. } => self.sender.log_throttle().log_refusal(event, error),
            Verdict::Failed => {
                tracing::error!(target: LOG_TARGET, id, destination = %inert(&destination), error, "event failed; it stays in the outbox until it is retried or discarded");
                if let Some(on_failed) = self.on_failed.as_ref().filter(|_| written) {
                    call_on_failed(on_failed, event, unsent);
                }
            }
        }
    }
}

fn call_on_failed(on_failed: &OnFailed, event: &Claimed, unsent: &Unsent) {
    let failed = Failed {
        event_id: event.id.clone(),
        destination: event.destination.clone(),
        attempts: event.attempts.saturating_add(1),
        error: unsent.error.clone().unwrap_or_default(),
    };
    if catch_unwind(AssertUnwindSafe(|| on_failed(&failed))).is_err() {
        tracing::error!("on_failed callback panicked");
    }
}

/// Decides what happens to an event after an error. `is_isolated`: no other event in flight can have caused it.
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
    let text = match error {
        PublishError::Unroutable { .. } => format!("{error}; {}", unroutable::ADVICE),
        _ => chain(error),
    };
    // A broker's reason may quote a whole value.
    Unsent::new(&event.id, verdict, readable(&text, MAX_ERROR))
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
    fn refusal_spends_an_attempt_and_a_timeout_does_not() {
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
