//! Input from other producers: headers that resemble aftercommit's, and undecodable bodies.

use std::collections::BTreeMap;
use std::sync::Arc;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{HeaderValue, Message};
use aftercommit_inbox::{Handled, InboxStore, Outcome, typed};
use bytes::Bytes;
use serde_json::Value;

use super::retry::{has_tiers, with_tiers};
use crate::faults::Script;
use crate::inbox::case::cases;
use crate::inbox::context::{CONSUMER, TestContext, TestResult, ensure, id, ids, message, text};
use crate::inbox::fixture::Effect;
use crate::inbox::probe::Step;

cases! { "foreign" where InboxStore:
    incoming_attempts_header_does_not_change_the_retry_limit,
    undecodable_bodies_are_dead_lettered_unchanged,
}

/// Valid and invalid encodings of an attempt count.
fn attempt_headers() -> [(&'static str, HeaderValue); 17] {
    let table = |value| HeaderValue::Table([("attempts".to_owned(), value)].into_iter().collect());
    let deep = (0..4).fold(table(HeaderValue::I32(2)), |inner, _| table(inner));
    [
        ("i8", HeaderValue::I8(2)),
        ("i16", HeaderValue::I16(2)),
        ("i32", HeaderValue::I32(2)),
        ("i64", HeaderValue::I64(2)),
        ("u32", HeaderValue::U32(2)),
        ("float", HeaderValue::F64(2.0)),
        ("text", HeaderValue::text("2")),
        ("bytes", HeaderValue::Bytes(Bytes::from_static(b"2"))),
        ("negative", HeaderValue::I64(-1)),
        ("zero", HeaderValue::I64(0)),
        ("maximum", HeaderValue::I64(i64::MAX)),
        ("minimum", HeaderValue::I64(i64::MIN)),
        ("invalid text", HeaderValue::Text(Bytes::from_static(b"\xff\xfe"))),
        ("null", HeaderValue::Null),
        ("list", HeaderValue::List(vec![HeaderValue::I32(2)])),
        ("table", table(HeaderValue::I32(2))),
        ("deep", deep),
    ]
}

/// Attempts are counted in the database. An incoming attempts header is ignored and replaced.
async fn incoming_attempts_header_does_not_change_the_retry_limit<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let subscription = with_tiers(&ctx, &[ctx.delay() / 4; 2]).await?;
    let probe = ctx.probe(|call| if call.id.starts_with("evt") { Step::Apply } else { Step::Fail });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_as(setup, subscription.clone()).await?;
    let headers = attempt_headers();
    for (name, value) in &headers {
        let mut sent = message(name);
        sent.headers.append(header::ATTEMPTS, value.clone());
        ctx.send(sent).await?;
    }
    ctx.send_ids(0..5).await?;
    let count = u64::try_from(headers.len())?;
    ctx.until_outcome(&consumer, Outcome::DeadLettered, count..=count).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 2 * count)?;
    ctx.stop(consumer).await?;
    for (name, _) in &headers {
        let calls = probe.calls_with_messages(name);
        ensure!(calls.len() == 3, "{name}: {} attempts", calls.len());
        // The broker suite checks the header's type.
        ensure!(calls[0].1.headers.get(header::ATTEMPTS).is_some(), "{name}: the header is missing");
        if has_tiers(&ctx, &subscription) {
            ctx.expect_attempts(&calls[2].1, 2)?;
        }
    }
    for dead_letter in ctx.dead_letters(headers.len()).await? {
        let reported = dead_letter.headers.iter().filter(|(name, _)| *name == header::ATTEMPTS).count();
        ensure!(
            reported == 1 && ctx.has_attempts(&dead_letter, 3),
            "{reported} headers: {:?}",
            dead_letter.headers
        );
    }
    ctx.expect_each_once(ids(0..5)).await
}

/// A nesting depth that overflows the stack of an unbounded recursive parser.
const DEEP: usize = 100_000;

async fn undecodable_bodies_are_dead_lettered_unchanged<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let bad: [(&str, Vec<u8>); 7] = [
        ("invalid utf-8", b"{\"orderId\": \"\xff\xfe\"}".to_vec()),
        ("truncated", b"{\"orderId\": ".to_vec()),
        ("wrong type", b"[7]".to_vec()),
        ("empty", Vec::new()),
        ("avro of an unknown schema", b"\x00\x00\x00\x00\x07avro".to_vec()),
        ("compressed", b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03".to_vec()),
        ("deep", [&b"{\"orderId\": "[..], &[b'['; DEEP]].concat()),
    ];
    let database = Arc::clone(&ctx.database);
    let handler = typed(move |db: &mut S::Connection, order: &BTreeMap<String, Value>, message: &Message| {
        let (database, id) = (Arc::clone(&database), message.id.as_deref().unwrap_or_default().to_vec());
        let effect = Effect { consumer: CONSUMER.to_owned(), id, note: format!("{order:?}") };
        Box::pin(async move {
            database.record(db, &effect).await?;
            Ok(Handled::Applied)
        })
    });
    let consumer = ctx.start(ctx.consumer_of(handler, &Script::record()).await?).await?;
    for (number, (name, body)) in bad.iter().enumerate() {
        ctx.send(Message::new(body.clone()).with_id(*name)).await?;
        ctx.send(Message::new("{\"orderId\": \"o-1\"}").with_id(id(number))).await?;
    }
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    let dead_letters = ctx.dead_letters(bad.len()).await?;
    for (name, body) in bad {
        let dead_letter =
            dead_letters.iter().find(|dead_letter| dead_letter.id.as_deref() == Some(name.as_bytes()));
        let dead_letter = dead_letter.ok_or_else(|| format!("no dead letter for {name}"))?;
        ensure!(dead_letter.body.as_deref() == Some(&*body), "{name}: the body changed");
        ensure!(text(dead_letter, header::CLASS) == "poison", "{name}: {:?}", dead_letter.headers);
        ctx.expect_attempts(dead_letter, 1)?;
    }
    ctx.expect_each_once(ids(0..7)).await
}
