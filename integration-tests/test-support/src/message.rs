//! Generated messages, and what a round trip must preserve of them.

use aftercommit_core::{HeaderValue, Headers, Message};
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

/// Any value but a list, a table or short text, which AMQP headers lack.
pub fn scalar() -> BoxedStrategy<HeaderValue> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..20);
    prop_oneof![
        Just(HeaderValue::Null),
        any::<bool>().prop_map(HeaderValue::Bool),
        any::<i8>().prop_map(HeaderValue::I8),
        any::<u8>().prop_map(HeaderValue::U8),
        any::<i16>().prop_map(HeaderValue::I16),
        any::<u16>().prop_map(HeaderValue::U16),
        any::<i32>().prop_map(HeaderValue::I32),
        any::<u32>().prop_map(HeaderValue::U32),
        any::<i64>().prop_map(HeaderValue::I64),
        any::<f32>().prop_map(HeaderValue::F32),
        any::<f64>().prop_map(HeaderValue::F64),
        (any::<u8>(), any::<u32>()).prop_map(|(scale, value)| HeaderValue::Decimal { scale, value }),
        bytes().prop_map(|bytes| HeaderValue::Text(bytes.into())),
        bytes().prop_map(|bytes| HeaderValue::Bytes(bytes.into())),
        any::<u64>().prop_map(HeaderValue::Timestamp),
    ]
    .boxed()
}

/// A leaf, or lists and tables of leaves.
pub fn nested(
    leaf: BoxedStrategy<HeaderValue>,
    table: fn(BoxedStrategy<HeaderValue>) -> BoxedStrategy<Headers>,
) -> BoxedStrategy<HeaderValue> {
    let branch = move |inner: BoxedStrategy<HeaderValue>| {
        let list = prop::collection::vec(inner.clone(), 0..4);
        prop_oneof![list.prop_map(HeaderValue::List), table(inner).prop_map(HeaderValue::Table)]
    };
    leaf.prop_recursive(4, 24, 4, branch).boxed()
}

/// Any header value.
pub fn value() -> BoxedStrategy<HeaderValue> {
    nested(prop_oneof![10 => scalar(), 1 => ".{0,10}".prop_map(HeaderValue::ShortText)].boxed(), header_list)
}

/// Headers whose names start with `h-` and may repeat.
pub fn header_list(value: BoxedStrategy<HeaderValue>) -> BoxedStrategy<Headers> {
    prop::collection::vec(("h-[^\0]{0,3}", value), 0..5).prop_map(Headers::from_iter).boxed()
}

/// An id, a key or a body.
pub fn optional_bytes() -> impl Strategy<Value = Option<Vec<u8>>> {
    prop::option::of(prop::collection::vec(any::<u8>(), 0..40))
}

prop_compose! {
    /// A message without a time or headers, whose text fields and content type match the pattern `text`.
    pub fn envelope(text: &'static str)(
        raw in [(); 3].map(|()| optional_bytes()),
        fields in [text; 5].map(prop::option::of),
        content_type in prop::option::of(text),
    ) -> Message {
        let mut it = Message::default();
        [it.id, it.key, it.body] = raw.map(|bytes| bytes.map(Into::into));
        [it.event_type, it.schema_version, it.aggregate_id, it.trace_id, it.correlation_id] = fields;
        if let Some(text) = content_type {
            it.native.append("content_type", HeaderValue::ShortText(text));
        }
        it
    }
}

/// Checks that `decoded` has the fields, the body and at least the native properties of `expected`.
pub fn check_envelope(decoded: &Message, expected: &Message) -> TestCaseResult {
    prop_assert_eq!(&decoded.id, &expected.id);
    prop_assert_eq!(&decoded.key, &expected.key);
    prop_assert_eq!(&decoded.body, &expected.body);
    prop_assert_eq!(&decoded.event_type, &expected.event_type);
    prop_assert_eq!(&decoded.schema_version, &expected.schema_version);
    prop_assert_eq!(&decoded.aggregate_id, &expected.aggregate_id);
    prop_assert_eq!(&decoded.trace_id, &expected.trace_id);
    prop_assert_eq!(&decoded.correlation_id, &expected.correlation_id);
    prop_assert_eq!(decoded.occurred_at, expected.occurred_at);
    for (name, value) in expected.native.iter() {
        prop_assert_eq!(decoded.native.get(name), Some(value));
    }
    Ok(())
}

/// Sets the headers that carry the envelope of `sent` on a broker without such fields.
pub fn set_envelope_headers(headers: &mut Headers, sent: &Message, occurred_at: Option<&str>) {
    if let Some(id) = &sent.id {
        headers.set("messageId", HeaderValue::Text(id.clone()));
    }
    for (name, field) in [
        ("eventType", sent.event_type.as_deref()),
        ("schemaVersion", sent.schema_version.as_deref()),
        ("aggregateId", sent.aggregate_id.as_deref()),
        ("traceId", sent.trace_id.as_deref()),
        ("correlationId", sent.correlation_id.as_deref()),
        ("occurredAt", occurred_at),
        ("content-type", sent.native.get("content_type").and_then(HeaderValue::as_str)),
    ] {
        field.into_iter().for_each(|text| headers.set(name, text));
    }
}
