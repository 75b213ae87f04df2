//! Spans under OpenTelemetry's [messaging conventions](https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/).
//!
//! The spans are `tracing` spans at level INFO. With the feature `otel` and a `tracing-opentelemetry` layer, they continue
//! the W3C trace context in a message's `traceparent` and `tracestate` headers. Without it, those headers pass unchanged.
//!
//! The attributes are `messaging.system`, `messaging.operation.name` and `.type`, `messaging.destination.name`,
//! `messaging.consumer.group.name`, `messaging.message.id` and `.conversation_id`, `messaging.batch.message_count` and `error.type`.

#[cfg(feature = "otel")]
mod w3c;

/// Without the feature `otel`, no context is read or written.
#[cfg(not(feature = "otel"))]
mod w3c {
    use tracing::Span;

    use crate::headers::Headers;

    pub(super) const fn set_parent(_: &Span, _: &Headers) {}
    pub(super) const fn add_link(_: &Span, _: &Headers) {}
    pub(super) const fn inject(_: &Span, _: &mut Headers) {}
    pub(super) const fn with_current(_: &Headers) -> Option<Headers> {
        None
    }
}

use std::borrow::Cow;

use tracing::field::{Empty, display};
use tracing::{Instrument as _, Span};

use crate::envelope::header::TRACEPARENT;
use crate::headers::Headers;
use crate::message::Message;
use crate::publisher::{Outgoing, PublishError, Publisher, Receipt, shortened};
use crate::subscription::Subscription;
use crate::text::inert;

/// Returns the headers with the caller's trace context added, unless they have one. An outbox store calls this in `append`.
#[must_use]
pub fn with_current_context(headers: &Headers) -> Cow<'_, Headers> {
    if headers.get(TRACEPARENT).is_some() {
        return Cow::Borrowed(headers);
    }
    w3c::with_current(headers).map_or(Cow::Borrowed(headers), Cow::Owned)
}

/// Creates the span of one handler call on the broker named `system`. It is a child of a single message's context, and
/// links to the context of each message of a batch.
#[must_use]
pub fn process(system: &'static str, subscription: &Subscription, messages: &[&Message]) -> Span {
    let span = tracing::info_span!(
        "process",
        otel.name = %format_args!("process {}", subscription.source),
        otel.kind = "consumer",
        otel.status_code = Empty,
        messaging.system = system,
        messaging.operation.name = "process",
        "messaging.operation.type" = "process",
        messaging.destination.name = subscription.source.as_str(),
        messaging.consumer.group.name = subscription.consumer.as_str(),
        messaging.message.id = Empty,
        messaging.message.conversation_id = Empty,
        messaging.batch.message_count = Empty,
        "error.type" = Empty,
    );
    match messages {
        _ if span.is_disabled() => {}
        [message] => describe(&span, message),
        _ => {
            span.record("messaging.batch.message_count", i64::try_from(messages.len()).unwrap_or(i64::MAX));
            messages.iter().for_each(|message| w3c::add_link(&span, &message.headers));
        }
    }
    span
}

/// Marks a span of [`process`] as failed. `error_type` must come from a small set.
pub fn record_error(span: &Span, error_type: &'static str) {
    span.record("error.type", error_type).record("otel.status_code", "error");
}

/// Publishes a new message in a span that continues the message's trace. The span becomes the parent of its processing.
///
/// # Errors
/// As [`Publisher::publish`].
///
/// # Cancel safety
/// As [`Publisher::publish`].
pub fn publish(
    system: &'static str,
    publisher: &dyn Publisher,
    mut outgoing: Outgoing,
) -> impl Future<Output = Result<Receipt, PublishError>> {
    let span = begin_publish(system, &mut outgoing);
    send(span, publisher.publish(outgoing))
}

/// Starts the span of [`publish`], for a caller that stores the message itself.
pub fn begin_publish(system: &'static str, outgoing: &mut Outgoing) -> Span {
    let span = publish_span(system, "producer", outgoing);
    if !span.is_disabled() {
        w3c::inject(&span, &mut outgoing.message.headers);
    }
    span
}

/// Like [`publish`], for a retry or dead letter, whose headers stay as they were received.
///
/// # Errors
/// As [`Publisher::publish`].
///
/// # Cancel safety
/// As [`Publisher::publish`].
pub fn publish_copy(
    system: &'static str,
    publisher: &dyn Publisher,
    outgoing: Outgoing,
) -> impl Future<Output = Result<Receipt, PublishError>> {
    // By the conventions, only a span whose context travels with the message is a producer span.
    send(publish_span(system, "client", &outgoing), publisher.publish(outgoing))
}

fn publish_span(system: &'static str, kind: &'static str, outgoing: &Outgoing) -> Span {
    let to = &outgoing.destination;
    // The default exchange has no name and routes to the queue that the routing key names.
    let name = if to.name.is_empty() { &to.routing_key } else { &to.name };
    let span = tracing::info_span!(
        "publish",
        otel.name = %format_args!("publish {}", inert(shortened(name))),
        otel.kind = kind,
        otel.status_code = Empty,
        messaging.system = system,
        messaging.operation.name = "publish",
        "messaging.operation.type" = "send",
        messaging.destination.name = %inert(shortened(name)),
        messaging.message.id = Empty,
        messaging.message.conversation_id = Empty,
        "error.type" = Empty,
    );
    if !span.is_disabled() {
        describe(&span, &outgoing.message);
    }
    span
}

fn describe(span: &Span, message: &Message) {
    // First, because a span that has started cannot change its parent.
    w3c::set_parent(span, &message.headers);
    span.record("messaging.message.id", message.resolved_id().map(|id| display(inert(id))));
    span.record(
        "messaging.message.conversation_id",
        message.correlation_id.as_ref().map(|id| display(inert(id))),
    );
}

/// Takes the publisher's boxed future, so that the relay's future for each event does not grow by the size of a message.
async fn send(
    span: Span,
    publishing: impl Future<Output = Result<Receipt, PublishError>>,
) -> Result<Receipt, PublishError> {
    let result = publishing.instrument(span.clone()).await;
    match &result {
        Ok(_) => {}
        Err(PublishError::Refused { .. }) => record_error(&span, "refused"),
        Err(PublishError::Unroutable { .. }) => record_error(&span, "unroutable"),
        Err(PublishError::TooLarge { .. }) => record_error(&span, "too_large"),
        Err(PublishError::Unknown { .. }) => record_error(&span, "unconfirmed"),
    }
    result
}
