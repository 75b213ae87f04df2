//! Resolves a delivery's id, and builds the message that its handler sees.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use aftercommit_core::cloud_events::{self, Attributes};
use aftercommit_core::dead_letter::header;
use aftercommit_core::identity::{Field, IdError, Resolved, position};
use aftercommit_core::{ConsumerName, Delivery, HeaderValue, IdSource, Message, MessageId, origin};

use super::generated_id;
use super::job::panic_text;
use crate::consumer::settings::Settings;
use crate::failures::StoredRow;

const CHOICES: &str = "choose where it is with Consumer::ids: IdPolicy::json(pointer), IdSource::CloudEvents, \
    IdSource::Fields (headers, key), IdPolicy::from_fn, or IdPolicy::position() if the broker has positions; \
    for `aftercommit consume`, set `id` in the config file";

/// Returns the id to claim and, if that is generated, the key of the message's counters. The error is a dead letter's reason.
pub(crate) fn identify(
    delivery: &Delivery,
    settings: &Settings,
) -> Result<(MessageId, Option<MessageId>), String> {
    let message = &*delivery.message;
    if StoredRow::of(delivery).is_some_and(|row| row.is_corrupt) {
        return Err("the row's envelope column is not valid; correct it and replay the message".to_owned());
    }
    // The other sources may parse the body.
    if !matches!(settings.ids.source, IdSource::Native | IdSource::Position) {
        settings.check_body(message)?;
    }
    let resolved = catch_unwind(AssertUnwindSafe(|| settings.ids.resolve(message)))
        .map_err(|panic| format!("the id function panicked: {}", panic_text(&*panic)))?;
    let ids = resolved.and_then(|resolved| match resolved {
        Resolved::Own(id) => Ok((id, None)),
        Resolved::MakeUp => {
            Ok((generated_id::random_id()?, Some(generated_id::counter_key(message, delivery.redelivered)?)))
        }
    });
    ids.map_err(|error| match (&error, &settings.ids.source) {
        (IdError::Missing | IdError::NotText, IdSource::Fields(fields)) => {
            format!(
                "{error}; it is read from {}",
                fields.iter().map(field_name).collect::<Vec<_>>().join(" and ")
            )
        }
        (IdError::Missing, _) => format!("{error}; {CHOICES}"),
        _ => error.to_string(),
    })
}

fn field_name(field: &Field) -> String {
    match field {
        Field::Json(pointer) => format!("the field {pointer}"),
        Field::Header(name) => format!("the header {name}"),
        Field::EventType => "the event type".to_owned(),
        Field::AggregateId => "the aggregate id".to_owned(),
        Field::Key => "the key".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Returns the message for the handler. Retries and dead letters are copied from the delivery, so they lack these changes.
pub(super) fn for_handler(
    delivered: &Arc<Message>,
    (id, is_generated): (&MessageId, bool),
    settings: &Settings,
    consumer: &ConsumerName,
) -> Arc<Message> {
    // Cloned only if something changes.
    let mut message = Arc::clone(delivered);
    if is_generated || settings.ids.source != IdSource::Native {
        let mut copy = Message::clone(delivered).with_resolved_id(id.clone());
        if (copy.id.is_none() || position::is_substituted(&copy)) && !is_generated {
            copy.id = Some(id.to_string().into());
        }
        message = Arc::new(copy);
    }
    // If the handler forwarded this header with several messages, their consumer would take them for duplicates.
    if delivered.headers.get(position::HEADER).is_some() {
        Arc::make_mut(&mut message).headers.remove(position::HEADER);
    }
    // Another consumer's diagnostics, which its handler forwarded, describe another publish.
    let is_own_retry =
        delivered.headers.get(header::CONSUMER).and_then(HeaderValue::as_str) == Some(consumer.as_str());
    if let Some(first) = is_own_retry.then(|| origin::recorded(&delivered.headers)).flatten() {
        Arc::make_mut(&mut message).origin = first;
    }
    if let Some(event) = cloud_event(delivered, settings) {
        let message = Arc::make_mut(&mut message);
        message.event_type.get_or_insert(event.event_type);
        message.occurred_at = message.occurred_at.or(event.time);
    }
    message
}

fn cloud_event(message: &Message, settings: &Settings) -> Option<Attributes> {
    Attributes::from_headers(message).or_else(|| {
        // Without this condition, every JSON body would be parsed twice.
        let is_expected =
            settings.ids.source == IdSource::CloudEvents || cloud_events::is_declared_structured(message);
        (is_expected && settings.check_body(message).is_ok()).then(|| Attributes::from_body(message))?
    })
}
