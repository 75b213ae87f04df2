//! Decoders for message bodies.

use std::sync::Arc;

use aftercommit_core::driver::body::{MAX_JSON_DEPTH, is_too_deep, json_text};
use aftercommit_core::driver::cloud_events::{self, Attributes};
use aftercommit_core::{Failure, Message};
use base64::Engine as _;
use serde::de::DeserializeOwned;

/// Decodes a JSON body, which may have a byte order mark or Schema Registry framing. The schema is not consulted.
///
/// # Errors
/// A poison [`Failure`] if the body is absent, empty, nested more than 127 levels deep, or not a `T`. A parse error gives
/// its position in the body.
pub fn json<T: DeserializeOwned>(message: &Message) -> Result<T, Failure> {
    parse(message.body.as_deref().ok_or_else(|| Failure::poison("the message has no body"))?)
}

/// Decodes the JSON data of a CloudEvent: the body in binary mode, and its `data` or `data_base64` in structured mode.
///
/// ```
/// # use aftercommit_core::Failure;
/// # struct PgConnection;
/// # #[derive(serde::Deserialize)]
/// # struct Order {}
/// # async fn bill(db: &mut PgConnection, order: &Order) -> Result<Handled, Failure> { Ok(Handled::Applied) }
/// # fn example(inbox: impl aftercommit_inbox::InboxStore<Connection = PgConnection>) {
/// use aftercommit_inbox::{Consumer, Router, cloud_event_data, typed_with_fn};
///
/// let router = Router::new().on_type("order.placed", typed_with_fn(cloud_event_data::<Order>, bill));
/// let consumer = Consumer::new(inbox, router);
/// # }
/// # use aftercommit_inbox::Handled;
/// ```
///
/// # Errors
/// As [`json`].
pub fn cloud_event_data<T: DeserializeOwned>(message: &Message) -> Result<T, Failure> {
    // The data of an event in binary mode may itself be an event.
    let may_be_structured =
        Attributes::from_headers(message).is_none() || cloud_events::is_declared_structured(message);
    let Some(event) = may_be_structured.then(|| cloud_events::structured(message)).flatten() else {
        return json(message);
    };
    let invalid = Failure::poison("the event's data does not decode");
    match event["data_base64"].as_str().map(|data| base64::prelude::BASE64_STANDARD.decode(data)) {
        Some(data) => parse(&data.map_err(|error| invalid.with_source(error))?),
        None => T::deserialize(&event["data"]).map_err(|error| invalid.with_source(error)),
    }
}

/// Runs an application's decoder once per message.
pub(crate) fn decode_with<T: Send + Sync + 'static>(
    decode: &impl Fn(&Message) -> Result<T, Failure>,
    message: &Message,
) -> Result<Arc<T>, Failure> {
    // `?` in a decoder would otherwise retry a body that can never decode.
    message.decode_once(decode).map_err(|failure| match failure.is_stated() {
        true => failure,
        false => Failure::poison(format!("the body does not decode: {}", failure.chain())),
    })
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    if body.is_empty() {
        return Err(Failure::poison("the body is empty"));
    }
    let text = json_text(body);
    serde_json::from_slice(&text).map_err(|error| {
        let reason = if error.is_syntax() && is_too_deep(&text) {
            format!("the JSON body nests deeper than {MAX_JSON_DEPTH} levels")
        } else {
            "the body does not decode".to_owned()
        };
        Failure::poison(reason).with_source(error)
    })
}

#[cfg(test)]
mod tests {
    use aftercommit_core::FailureClass;
    use serde_json::Value;

    use super::*;

    #[test]
    fn byte_order_mark_and_schema_registry_framing_are_skipped() {
        for body in ["[7]", "\u{feff}[7]", "\0\0\0\0\u{1}[7]"] {
            assert_eq!(json::<[u8; 1]>(&Message::new(body)).unwrap(), [7], "{body:?}");
        }
    }

    #[test]
    fn excessive_nesting_is_poison_with_the_limit_as_its_reason() {
        let nested = |depth| Message::new(format!("{}{}", "[".repeat(depth), "]".repeat(depth)));
        assert!(json::<Value>(&nested(127)).is_ok());
        let failure = json::<Value>(&nested(100_000)).unwrap_err();
        assert_eq!(failure.class(), FailureClass::Poison);
        assert_eq!(failure.reason(), "the JSON body nests deeper than 127 levels");
    }

    #[test]
    fn cloud_event_data_is_the_same_in_both_modes() {
        let mut binary = Message::new("[7]");
        binary.headers.append("ce_type", "order.created");
        let structured = |data| Message::new(format!(r#"{{"specversion":"1.0",{data}}}"#));
        for event in [binary, structured(r#""data":[7]"#), structured(r#""data_base64":"Wzdd""#)] {
            assert_eq!(cloud_event_data::<[u8; 1]>(&event).unwrap(), [7]);
        }
        for data in [r#""id":"no data""#, r#""data_base64":"!""#] {
            assert_eq!(
                cloud_event_data::<[u8; 1]>(&structured(data)).unwrap_err().class(),
                FailureClass::Poison
            );
        }
    }
}
