//! Runs the [converters](aftercommit_core::Converter), and chooses the key by which a delivery is ordered.

pub(crate) mod hooks;

use std::sync::Arc;

use aftercommit_core::driver::cloud_events::{self, Attributes};
use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::driver::{chain, inert, key_rule, origin};
use aftercommit_core::{ConsumerName, Delivery, HeaderValue, IdSource, Message};
use sha2::{Digest as _, Sha256};

use crate::panic::catch;
use crate::settings::Settings;

/// A longer key is replaced by its digest, because it has to fit a dead letter's header. Databases store it, so it must not change.
const MAX_DERIVED_KEY: usize = 256;

const KEYLESS: &str = "an ordered subscription has received a message without a key; all such messages of a queue or partition run \
    one at a time, and one dead letter blocks them all. Have the producer set a key, as Event::with_aggregate_id does, derive one \
    with Consumer::key_from, or choose Subscription::ordered_by_key; if this is intended, call Consumer::ordered_keyless";

/// A message after the converters. It is not kept while the delivery waits, because the memory budget counts only the original.
pub(crate) struct Converted {
    pub(crate) message: Arc<Message>,
    /// A dead letter's reason. The message is then converted only in part.
    pub(crate) error: Option<String>,
}

pub(crate) fn convert(delivery: &Delivery, settings: &Settings, consumer: &ConsumerName) -> Converted {
    let mut message = Arc::clone(&delivery.message);
    let converters = &settings.hooks.converters;
    if converters.is_empty() || settings.check_body(&message).is_err() {
        return Converted { message, error: None };
    }
    restore_fields(&mut message, settings, consumer);
    let copy = Arc::make_mut(&mut message);
    let result = catch(|| converters.iter().try_for_each(|it| it.convert(copy)));
    let error = match result {
        Ok(converted) => converted.err().map(|error| chain(&*error)),
        Err(panic) => Some(format!("the converter panicked: {panic}")),
    };
    Converted { message, error }
}

/// Applies [`Consumer::key_from`](crate::Consumer::key_from) and [`Consumer::ordered_keyless`](crate::Consumer::ordered_keyless)
/// to a delivery from the broker.
pub(crate) fn set_ordering_key(delivery: &mut Delivery, settings: &Settings, consumer: &ConsumerName) {
    let derived = settings.hooks.key.as_ref().and_then(|key_of| {
        let message = convert(delivery, settings, consumer).message;
        settings.check_body(&message).ok()?;
        catch(|| key_of(&message)).unwrap_or_else(|panic| {
            tracing::error!(%consumer, panic = %inert(&panic), "the key function panicked; using the message's own key");
            None
        })
    });
    if let Some(key) = derived {
        let is_too_long = key.len() > MAX_DERIVED_KEY && delivery.message.key.as_ref() != Some(&key);
        delivery.set_ordering_key(if is_too_long { hex::encode(Sha256::digest(&key)).into() } else { key });
    } else if settings.orders_keyless() && delivery.message.key.is_none() {
        if let Some(warning) = &settings.keyless_warning {
            warning.call_once(|| tracing::warn!(%consumer, "{KEYLESS}"));
        }
        delivery.set_ordering_key(key_rule::keyless(delivery.partition_hash().unwrap_or(0)));
    }
}

/// Sets the origin of a retry to that of its first delivery, and the type and time of a CloudEvent.
pub(crate) fn restore_fields(message: &mut Arc<Message>, settings: &Settings, consumer: &ConsumerName) {
    // Another consumer's diagnostics, which its handler forwarded, describe another publish.
    let is_own_retry =
        message.headers.get(header::CONSUMER).and_then(HeaderValue::as_str) == Some(consumer.as_str());
    if is_own_retry && let Some(first) = origin::recorded(&message.headers) {
        Arc::make_mut(message).origin = first;
    }
    if let Some(event) = cloud_event(message, settings) {
        let message = Arc::make_mut(message);
        message.event_type.get_or_insert(event.event_type);
        message.occurred_at = message.occurred_at.or(event.time);
    }
}

fn cloud_event(message: &Message, settings: &Settings) -> Option<Attributes> {
    Attributes::from_headers(message).or_else(|| {
        // Without this condition, every JSON body would be parsed twice.
        let is_expected =
            settings.ids.source == IdSource::CloudEvents || cloud_events::is_declared_structured(message);
        (is_expected && settings.check_body(message).is_ok()).then(|| Attributes::from_body(message))?
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing::delivery;

    #[test]
    fn long_derived_keys_are_bounded_and_stay_distinct() {
        let ordering_key = |derived: &str, own: Option<&str>| {
            let mut settings = Settings::default();
            let mut delivery = delivery("1", own);
            let derived = Bytes::from(derived.to_owned());
            settings.hooks.key = Some(Arc::new(move |_| Some(derived.clone())));
            set_ordering_key(&mut delivery, &settings, &ConsumerName::new("billing").unwrap());
            delivery.ordering_key().unwrap().clone()
        };
        let longest = "k".repeat(MAX_DERIVED_KEY);
        let [a, b] = ["a", "b"].map(|end| format!("{longest}{end}"));
        assert_eq!(ordering_key(&longest, None), longest);
        assert_eq!(ordering_key(&a, None).len(), 64);
        assert_ne!(ordering_key(&a, None), ordering_key(&b, None));
        assert_eq!(ordering_key(&a, Some(&a)), a);
    }
}
