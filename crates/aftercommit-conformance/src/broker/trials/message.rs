//! Bodies, headers and the envelope survive a round trip.

use std::sync::Arc;

use aftercommit_core::driver::dead_letter::HEADER_PREFIX;
use aftercommit_core::{BoxError, HeaderValue, Headers, Message, Origin};
use bytes::Bytes;
use time::OffsetDateTime;

use crate::broker::context::{Case, TestContext, TestResult, ack, ensure};
use crate::broker::fixture::Ability;
use crate::case::cases;

cases! { "message" with TestContext:
    bodies_are_byte_exact,
    absent_body_stays_absent [AbsentBody],
    headers_keep_their_types,
    repeated_headers_keep_their_order [RepeatedHeaders],
    envelope_survives_a_round_trip,
    keys_are_byte_exact,
    bare_message_gains_no_fields,
    native_properties_survive_a_round_trip [NativeProperties],
    commands_are_not_sent,
    origin_matches_the_publish_destination,
}

/// Publishes a message and returns it as delivered.
async fn round_trip(ctx: &TestContext, message: Message) -> Result<Arc<Message>, BoxError> {
    let mut source = ctx.source().await?;
    ctx.send(message).await?;
    let delivery = ctx.take_one(&mut source).await?;
    let received = Arc::clone(&delivery.message);
    ack(delivery).await?;
    ctx.close(source).await?;
    Ok(received)
}

/// Publishes a message and compares the delivery with [`BrokerSandbox::expected`].
async fn expect_round_trip(ctx: &TestContext, message: Message) -> TestResult {
    let expected = ctx.sandbox.expected(&message);
    let received = round_trip(ctx, message).await?;
    expect_equal(&expected, &received)
}

pub(super) fn expect_equal(expected: &Message, received: &Message) -> TestResult {
    macro_rules! compare {
        ($($field:ident),+) => {$(
            ensure!(
                received.$field == expected.$field,
                "{}: expected {:?}, got {:?}", stringify!($field), expected.$field, received.$field
            );
        )+};
    }
    ensure!(
        received.body == expected.body,
        "the body changed: sent {:?} bytes, received {:?}",
        expected.body.as_ref().map(Bytes::len),
        received.body.as_ref().map(Bytes::len)
    );
    compare!(id, event_type, schema_version, aggregate_id, trace_id, correlation_id, occurred_at, key);
    for (name, value) in expected.native.iter() {
        let received = received.native.get(name);
        ensure!(received == Some(value), "native {name}: expected {value:?}, got {received:?}");
    }
    let (expected, received) =
        (sorted_by_name(&expected.headers), sorted_by_name(&without_own_headers(&received.headers)));
    ensure!(received == expected, "headers: expected {expected:?}, got {received:?}");
    Ok(())
}

/// Removes aftercommit's own headers, such as a publisher's nonce.
fn without_own_headers(headers: &Headers) -> Headers {
    let mut headers = headers.clone();
    headers.retain(|name, _| !name.starts_with(HEADER_PREFIX));
    headers
}

/// Sorts by name, because some clients reorder different names. Values of one name keep their order.
fn sorted_by_name(headers: &Headers) -> Vec<(String, HeaderValue)> {
    let mut all: Vec<_> = headers
        .iter()
        .map(|(name, value)| match value {
            HeaderValue::Table(table) => {
                (name.to_owned(), HeaderValue::Table(sorted_by_name(table).into_iter().collect()))
            }
            value => (name.to_owned(), value.clone()),
        })
        .collect();
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    all
}

async fn bodies_are_byte_exact(ctx: TestContext) -> TestResult {
    let every_byte: Vec<u8> = (0..=255).collect();
    let large: Vec<u8> = (0..1_000_003_u32).map(|at| at.to_le_bytes()[at as usize % 3]).collect();
    for body in [Vec::new(), every_byte, vec![0xff, 0xfe, 0], "größer → ∞".into(), large] {
        expect_round_trip(&ctx, Message::new(body)).await?;
    }
    Ok(())
}

async fn absent_body_stays_absent(ctx: TestContext) -> TestResult {
    let mut message = Message::new("").with_id("tombstone");
    message.body = None;
    expect_round_trip(&ctx, message).await
}

async fn headers_keep_their_types(ctx: TestContext) -> TestResult {
    let mut message = Message::new("with headers");
    message.headers = every_type();
    let nested = HeaderValue::Table(message.headers.clone());
    let deep = (0..4).fold(nested, |inner, level| {
        HeaderValue::Table([(format!("level {level}"), inner)].into_iter().collect())
    });
    message.headers.append("list", HeaderValue::List(vec![HeaderValue::U8(1), HeaderValue::text("two")]));
    message.headers.append("empty list", HeaderValue::List(Vec::new()));
    message.headers.append("table", deep);
    expect_round_trip(&ctx, message).await
}

/// One header of each scalar type.
pub(super) fn every_type() -> Headers {
    [
        ("null", HeaderValue::Null),
        ("bool", HeaderValue::Bool(true)),
        ("i8", HeaderValue::I8(-8)),
        ("u8", HeaderValue::U8(200)),
        ("i16", HeaderValue::I16(-1600)),
        ("u16", HeaderValue::U16(60_000)),
        ("i32", HeaderValue::I32(-320_000)),
        ("u32", HeaderValue::U32(4_000_000_000)),
        ("i64", HeaderValue::I64(i64::MIN)),
        ("f32", HeaderValue::F32(0.5)),
        ("f64", HeaderValue::F64(-0.1)),
        ("decimal", HeaderValue::Decimal { scale: 2, value: 1999 }),
        ("text", HeaderValue::text("grün")),
        ("no text", HeaderValue::Text(Bytes::from_static(b"\xff\xfe"))),
        ("empty text", HeaderValue::text("")),
        ("short", HeaderValue::ShortText("short".into())),
        ("bytes", HeaderValue::Bytes(Bytes::from_static(b"\x00\x01\xff"))),
        ("timestamp", HeaderValue::Timestamp(1_700_000_000)),
    ]
    .into_iter()
    .map(|(name, value)| (name.to_owned(), value))
    .collect()
}

async fn repeated_headers_keep_their_order(ctx: TestContext) -> TestResult {
    let mut message = Message::new("repeated");
    for value in ["1", "2", "1"] {
        message.headers.append("again", value);
    }
    expect_round_trip(&ctx, message).await
}

async fn envelope_survives_a_round_trip(ctx: TestContext) -> TestResult {
    let mut message =
        Message::new("all fields").with_id(" Evt-4qD329Bz é ").with_type("order.created").with_key("k");
    message.schema_version = Some("3".into());
    message.aggregate_id = Some("order-17".into());
    message.trace_id = Some("4bf92f3577b34da6a3ce929d0e0e4736".into());
    message.correlation_id = Some("conversation-5".into());
    message.occurred_at = Some(OffsetDateTime::from_unix_timestamp(1_700_000_000)?);
    expect_round_trip(&ctx, message).await
}

async fn keys_are_byte_exact(ctx: TestContext) -> TestResult {
    for key in [&b"order-1"[..], "schlüssel".as_bytes(), b"\x00\xff\xfe"] {
        expect_round_trip(&ctx, Message::new("keyed").with_key(Bytes::from_static(key))).await?;
    }
    Ok(())
}

async fn bare_message_gains_no_fields(ctx: TestContext) -> TestResult {
    expect_round_trip(&ctx, Message::new("bare")).await
}

async fn native_properties_survive_a_round_trip(ctx: TestContext) -> TestResult {
    let mut message = Message::new("native");
    message.native = ctx.sandbox.native();
    ensure!(!message.native.is_empty(), "BrokerSandbox::native is empty: declare the ability absent");
    expect_round_trip(&ctx, message).await
}

async fn commands_are_not_sent(ctx: TestContext) -> TestResult {
    let mut message = Message::new("commanding");
    message.commands.append("x-death", "orders");
    message.commands.append("expiration", "1");
    message.origin = Origin { destination: "forged".into(), ..Origin::default() };
    let received = round_trip(&ctx, message).await?;
    ensure!(received.commands.is_empty(), "commands were sent: {:?}", received.commands);
    let headers = without_own_headers(&received.headers);
    ensure!(headers.is_empty(), "commands were sent as headers: {headers:?}");
    Ok(())
}

async fn origin_matches_the_publish_destination(ctx: TestContext) -> TestResult {
    let origin = round_trip(&ctx, Message::new("from where")).await?.origin.clone();
    ensure!(origin.destination == ctx.to.name, "published to {}, but the origin is {origin:?}", ctx.to);
    let key = origin.routing_key.unwrap_or_default();
    ensure!(key == ctx.to.routing_key, "published with key {}, but the origin has {key}", ctx.to.routing_key);
    Ok(())
}
