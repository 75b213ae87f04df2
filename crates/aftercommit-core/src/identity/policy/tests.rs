use proptest::prelude::*;

use super::*;
use crate::headers::Headers;

fn resolve(policy: &IdPolicy, message: &Message) -> Result<String, IdError> {
    policy.resolve(message).map(|resolved| match resolved {
        Resolved::Own(id) => id.as_str().to_owned(),
        Resolved::Generate => "generated".to_owned(),
    })
}

#[test]
fn default_policy_reads_only_the_native_id() {
    let policy = IdPolicy::default();
    assert_eq!(resolve(&policy, &Message::new("{\"id\":1}")), Err(IdError::Missing));
    assert_eq!(resolve(&policy, &Message::new("").with_id("evt-1")), Ok("evt-1".into()));
    assert_eq!(resolve(&policy, &Message::new("").with_id("")), Err(IdError::Missing));
    assert_eq!(resolve(&policy, &Message::new("").with_id("   ")), Err(IdError::Missing));
    assert_eq!(resolve(&policy, &Message::new("").with_id(&b"\xff\xfe"[..])), Ok("hex:fffe".into()));
}

#[test]
fn keys_and_headers_may_be_binary() {
    let mut message = Message::new("").with_key(258_u64.to_be_bytes().to_vec());
    message.headers.append("uuid", HeaderValue::Bytes(vec![0xff, 1].into()));
    let fields = |fields| IdPolicy::new(IdSource::Fields(fields));
    assert_eq!(resolve(&fields(vec![Field::Key]), &message), Ok("hex:0000000000000102".into()));
    let both = fields(vec![Field::Header("uuid".into()), Field::Key]);
    assert_eq!(resolve(&both, &message), Ok(r"hex\:ff01:hex\:0000000000000102".into()));
}

#[test]
fn id_function_may_return_text_or_bytes() {
    let policy = IdPolicy::from_fn(|message| message.body.clone());
    assert_eq!(resolve(&policy, &Message::new("o-1")), Ok("o-1".into()));
    assert_eq!(resolve(&policy, &Message::new(&b"\0"[..])), Ok("hex:00".into()));
    assert_eq!(resolve(&policy, &Message::default()), Err(IdError::Missing));
    assert_eq!(policy, policy.clone());
    assert_ne!(policy, IdPolicy::from_fn(|message| message.key.clone()));
}

#[test]
fn only_a_missing_id_is_generated() {
    let policy = IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() };
    assert_eq!(resolve(&policy, &Message::new("")), Ok("generated".into()));
    let long = Message::new("").with_id("x".repeat(256));
    assert_eq!(resolve(&policy, &long), Err(IdError::TooLong { found: 256, max: 255 }));
}

#[test]
fn json_id_must_be_a_string_or_an_integer() {
    let policy = IdPolicy::json("/order/id");
    assert_eq!(resolve(&policy, &Message::new(r#"{"order":{"id":"o-1"}}"#)), Ok("o-1".into()));
    assert_eq!(resolve(&policy, &Message::new(r#"{"order":{"id":17}}"#)), Ok("17".into()));
    assert_eq!(resolve(&policy, &Message::new(r#"{"order":{"id":1.5}}"#)), Err(IdError::NotText));
    assert_eq!(resolve(&policy, &Message::new(r#"{"order":{}}"#)), Err(IdError::Missing));
    assert_eq!(resolve(&policy, &Message::new("{")), Err(IdError::NotJson));
    assert_eq!(resolve(&policy, &Message::new("[".repeat(100_000))), Err(IdError::TooDeep));
    for prefix in ["\u{feff}", "\0\0\0\0\u{1}"] {
        assert_eq!(
            resolve(&policy, &Message::new(format!(r#"{prefix}{{"order":{{"id":17}}}}"#))),
            Ok("17".into())
        );
    }
}

#[test]
fn cloud_events_are_found_in_both_modes() {
    let policy = IdPolicy { source: IdSource::CloudEvents, ..IdPolicy::default() };
    let mut binary = Message::new("");
    binary.headers.append("cloudEvents:source", "/orders");
    binary.headers.append("cloudEvents:id", "1");
    assert_eq!(resolve(&policy, &binary), Ok("/orders:1".into()));

    let undeclared = Message::new(r#"{"specversion":"1.0","source":"/orders","id":"1"}"#);
    assert_eq!(resolve(&policy, &undeclared), Ok("/orders:1".into()));

    let mut structured = Message::new(r#"{"source":"/orders","id":"1"}"#);
    assert_eq!(
        resolve(&policy, &structured),
        Err(IdError::Missing),
        "neither a version nor the content type"
    );
    structured.native = Headers::from_iter([(
        "content_type".to_owned(),
        HeaderValue::text("application/cloudevents+json; charset=utf-8"),
    )]);
    assert_eq!(resolve(&policy, &structured), Ok("/orders:1".into()));
}

proptest! {
    #[test]
    fn no_header_or_body_makes_a_parser_panic(
        headers in prop::collection::vec(
            (
                "(ce_|ce-|cloudEvents:)(id|source|type|time|specversion)|traceparent|occurredAt|schemaVersion|aftercommit-(position-id|original-(destination|position))",
                prop_oneof![
                    "[-0-9a-fTZ:+.é]{0,60}".prop_map(HeaderValue::text),
                    any::<Vec<u8>>().prop_map(|bytes| HeaderValue::Text(bytes.into())),
                    any::<i64>().prop_map(HeaderValue::I64),
                    any::<u64>().prop_map(HeaderValue::Timestamp),
                ],
            ),
            0..8,
        ),
        body in prop::collection::vec(prop_oneof![prop::sample::select(&b"\0\xff\xfe\xef\xbb\xbf{}[]\":"[..]), any::<u8>()], 0..30),
    ) {
        let mut message = Message::new(body);
        message.headers = Headers::from_iter(headers);
        crate::envelope::read(&mut message);
        let _ = (crate::origin::recorded(&message.headers), cloud_events::Attributes::from_headers(&message));
        let fields = IdSource::Fields(vec![Field::Header("ce_id".into()), Field::Json("/id".into())]);
        for source in [IdSource::CloudEvents, IdSource::Position, fields] {
            let id = resolve(&IdPolicy::new(source), &message);
            prop_assert!(id.ok().is_none_or(|id| id.len() <= 255 && !id.contains('\0')));
        }
    }

    #[test]
    fn joined_parts_are_never_merged(
        a in prop::collection::vec("[ab:\\\\]{1,6}", 2..4),
        b in prop::collection::vec("[ab:\\\\]{1,6}", 2..4),
    ) {
        prop_assert_eq!(join(&a) == join(&b), a == b);
    }

    #[test]
    fn resolving_never_panics(body in prop::collection::vec(any::<u8>(), 0..64), id in prop::option::of(prop::collection::vec(any::<u8>(), 0..300))) {
        let mut message = Message::new(body);
        message.id = id.map(Into::into);
        for policy in [IdPolicy::default(), IdPolicy::json("/id"), IdPolicy { source: IdSource::CloudEvents, ..IdPolicy::default() }] {
            if let Ok(Resolved::Own(id)) = policy.resolve(&message) {
                prop_assert!(id.as_str().len() <= 255 && !id.as_str().contains('\0'));
            }
        }
    }
}
