//! Resolves a delivery's id, and builds the message that its handler sees.

use std::sync::Arc;

use aftercommit_core::driver::identity::{Field, Resolved, position};
use aftercommit_core::{ConsumerName, Delivery, IdError, IdPolicy, IdSource, Message, MessageId};

use super::generated_id;
use crate::convert::{Converted, restore_fields};
use crate::failures::StoredRow;
use crate::panic::catch;
use crate::settings::Settings;

const CHOICES: &str = "choose where it is with Consumer::ids: IdPolicy::json(pointer), IdSource::CloudEvents, \
    IdSource::Fields (headers, key), IdPolicy::from_fn, or IdPolicy::position() if the broker has positions; \
    for `aftercommit consume`, set `id` in the config file";

/// Returns the id to claim and, if that is generated, the key of the message's counters. The error is a dead letter's reason.
pub(crate) fn identify(
    delivery: &Delivery,
    converted: &Converted,
    settings: &Settings,
) -> Result<(MessageId, Option<MessageId>), String> {
    let message = &*delivery.message;
    if StoredRow::of(delivery).is_some_and(|row| row.is_corrupt) {
        return Err("the row's envelope column is not valid; correct it and replay the message".to_owned());
    }
    let resolved = if matches!(settings.ids.source, IdSource::Native | IdSource::Position) {
        resolve(&settings.ids, message)?
    } else {
        // These sources may parse the body.
        settings.check_body(&converted.message)?;
        let resolved = resolve(&settings.ids, &converted.message)?;
        match (&resolved, &converted.error) {
            (Err(_), Some(error)) => return Err(error.clone()),
            _ => resolved,
        }
    };
    let ids = resolved.and_then(|resolved| match resolved {
        Resolved::Own(id) => Ok((id, None)),
        Resolved::Generate => {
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

/// The outer error is a panic.
pub(super) fn resolve(policy: &IdPolicy, message: &Message) -> Result<Result<Resolved, IdError>, String> {
    catch(|| policy.resolve(message)).map_err(|panic| format!("the id function panicked: {panic}"))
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
    mut message: Arc<Message>,
    (id, is_generated): (&MessageId, bool),
    settings: &Settings,
    consumer: &ConsumerName,
) -> Arc<Message> {
    // Cloned only if something changes.
    if is_generated || settings.ids.source != IdSource::Native {
        let mut copy = Arc::unwrap_or_clone(message).with_resolved_id(id.clone());
        let lacks_own_id = copy.id.is_none() || position::is_substituted(&copy);
        if lacks_own_id && !is_generated {
            copy.id = Some(id.to_string().into());
        }
        message = Arc::new(copy);
    }
    // If the handler forwarded this header with several messages, their consumer would take them for duplicates.
    if message.headers.get(position::HEADER).is_some() {
        Arc::make_mut(&mut message).headers.remove(position::HEADER);
    }
    restore_fields(&mut message, settings, consumer);
    message
}
