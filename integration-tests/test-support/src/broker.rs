//! Publishing, receiving and settling without an inbox.

use aftercommit_core::{
    Broker, BrokerError, Delivery, Destination, Finding, Message, Outgoing, PublishError, Publisher, Receipt,
    SettleError, Settled, Signal, Source, Subscription,
};
use tokio::time::timeout;

pub use crate::until::TIMEOUT;
use crate::until::until;

/// A name that no other test or run uses.
pub fn unique(label: &str) -> String {
    format!("test.{label}.{}", uuid::Uuid::new_v4().simple())
}

/// An undeclared subscription of the consumer `tester` to a source with a [`unique`] name.
pub fn subscription(label: &str) -> Subscription {
    Subscription::new("tester", unique(label)).unwrap().unordered().failures_at_broker()
}

/// The body as text. An absent body is empty.
pub fn body(delivery: &Delivery) -> String {
    String::from_utf8(delivery.message.body.as_deref().unwrap_or_default().to_vec()).unwrap()
}

/// Asserts that a call failed with an error that shows none of the secrets, and returns the error.
pub fn error_without<T>(result: Result<T, BrokerError>, secrets: &[&str]) -> BrokerError {
    let error = result.err().expect("the call should fail");
    let shown = format!("{error} {error:?}");
    assert!(!secrets.iter().any(|secret| shown.contains(secret)), "{shown}");
    error
}

/// Asserts that access was denied permanently.
pub fn assert_denied(error: &BrokerError) {
    assert!(matches!(error, BrokerError::Denied { .. }) && !error.is_retryable(), "{error:?}");
}

/// Publishes one message.
pub async fn send(
    publisher: &dyn Publisher,
    to: Destination,
    message: Message,
) -> Result<Receipt, PublishError> {
    timeout(TIMEOUT, publisher.publish(Outgoing::new(to, message))).await.expect("timed out")
}

/// Asserts that a publish was refused. Returns whether it may succeed later, and the reason.
#[allow(clippy::must_use_candidate, reason = "also used as a plain assertion")]
pub fn refused(result: Result<Receipt, PublishError>) -> (bool, String) {
    match result {
        Err(PublishError::Refused { later, reason, .. }) => (later, reason),
        result => panic!("{result:?}"),
    }
}

/// Receives exactly this many deliveries.
pub async fn take(source: &mut Box<dyn Source>, count: usize) -> Vec<Delivery> {
    let mut taken = Vec::new();
    while taken.len() < count {
        let batch = timeout(TIMEOUT, source.recv(count - taken.len())).await;
        taken.extend(batch.unwrap_or_else(|_| panic!("received {} of {count}", taken.len())).unwrap());
    }
    taken
}

/// Receives the next delivery.
pub async fn take_one(source: &mut Box<dyn Source>) -> Delivery {
    take(source, 1).await.remove(0)
}

/// Acknowledges a delivery.
#[expect(clippy::disallowed_methods, reason = "brokers are tested without an inbox")]
pub async fn ack(delivery: Delivery) -> Result<Settled, SettleError> {
    delivery.into_acker().ack().await
}

/// Acknowledges the deliveries one after another.
pub async fn ack_each(deliveries: impl IntoIterator<Item = Delivery>) {
    for delivery in deliveries {
        ack(delivery).await.unwrap();
    }
}

/// Like [`ack_each`], and asserts that the broker confirms each acknowledgement.
pub async fn ack_confirmed(deliveries: Vec<Delivery>) {
    for delivery in deliveries {
        assert_eq!(ack(delivery).await.unwrap(), Settled::Confirmed);
    }
}

/// Asserts that the startup check has exactly one finding, and returns it.
pub async fn only_finding(broker: &dyn Broker, subscription: &Subscription) -> Finding {
    let findings = broker.check(subscription).await.unwrap();
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    finding.clone()
}

/// Waits until a health signal is up.
pub async fn until_up(health: &Signal) {
    until("health is up", TIMEOUT, async || health.reason().map_or(Ok(()), Err)).await;
}

/// Waits until a health signal is down.
pub async fn until_down(health: &Signal) {
    until("health is down", TIMEOUT, async || !health.is_up()).await;
}

/// Waits until a health signal is down, with a reason that contains `text`.
pub async fn until_down_with(health: &Signal, text: &str) {
    let poll = async || match health.reason() {
        Some(reason) if reason.contains(text) => Ok(()),
        other => Err(format!("found {other:?}")),
    };
    until(&format!("health reports {text:?}"), TIMEOUT, poll).await;
}
