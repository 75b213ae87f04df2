//! Input from other producers: headers that resemble aftercommit's, and undecodable bodies.

use std::collections::BTreeMap;
use std::sync::Arc;

use aftercommit_core::dead_letter::header;
use aftercommit_core::{HeaderValue, Message};
use aftercommit_inbox::{Handled, InboxStore, Outcome, typed};
use bytes::Bytes;
use serde_json::Value;

use super::retry::{has_tiers, with_tiers};
use crate::faults::Script;
use crate::inbox::books::Effect;
use crate::inbox::case::cases;
use crate::inbox::context::{CONSUMER, TestContext, TestResult, ensure, id, ids, message, text, until};
use crate::inbox::probe::Step;

cases! { "foreign" where InboxStore:
    h19_odd_attempt_headers_never_stretch_the_budget,
    h30_bodies_that_nobody_can_read_are_parked_as_they_came,
}

/// Valid and invalid encodings of an attempt count.
fn odd_counts() -> [(&'static str, HeaderValue); 17] {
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
        ("most", HeaderValue::I64(i64::MAX)),
        ("least", HeaderValue::I64(i64::MIN)),
        ("no text", HeaderValue::Text(Bytes::from_static(b"\xff\xfe"))),
        ("void", HeaderValue::Null),
        ("list", HeaderValue::List(vec![HeaderValue::I32(2)])),
        ("table", table(HeaderValue::I32(2))),
        ("deep", deep),
    ]
}

/// Attempts are counted in the database. An incoming attempts header is ignored and replaced.
async fn h19_odd_attempt_headers_never_stretch_the_budget<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let subscription = with_tiers(&ctx, &[ctx.delay() / 4; 2]).await?;
    let probe = ctx.probe(|call| if call.id.starts_with("evt") { Step::Apply } else { Step::Fail });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_on(setup, ctx.stage.connect().await?, subscription.clone()).await?;
    let odd = odd_counts();
    for (name, value) in &odd {
        let mut sent = message(name);
        sent.headers.append(header::ATTEMPTS, value.clone());
        ctx.send(sent).await?;
    }
    ctx.send_ids(0..5).await?;
    let count = u64::try_from(odd.len())?;
    let parked = || consumer.metrics.outcome(Outcome::Parked) == count;
    ctx.within("all messages to be dead-lettered", until(parked)).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Retried, 2 * count)?;
    ctx.stop(consumer).await?;
    for (name, _) in &odd {
        let given = probe.given(name);
        ensure!(given.len() == 3, "{name}: {} attempts", given.len());
        // The broker suite checks the header's type.
        ensure!(given[0].1.headers.get(header::ATTEMPTS).is_some(), "{name}: the header is missing");
        if has_tiers(&ctx, &subscription) {
            ensure!(ctx.attempts(&given[2].1, 2), "{name}: {:?}", given[2].1.headers.get(header::ATTEMPTS));
        }
    }
    for letter in ctx.letters(odd.len()).await? {
        let reported = letter.headers.iter().filter(|(name, _)| *name == header::ATTEMPTS).count();
        ensure!(reported == 1 && ctx.attempts(&letter, 3), "{reported} headers: {:?}", letter.headers);
    }
    ctx.each_once(ids(0..5)).await
}

/// A nesting depth that overflows the stack of an unbounded recursive parser.
const DEEP: usize = 100_000;

async fn h30_bodies_that_nobody_can_read_are_parked_as_they_came<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let bad: [(&str, Vec<u8>); 7] = [
        ("no utf-8", b"{\"orderId\": \"\xff\xfe\"}".to_vec()),
        ("cut off", b"{\"orderId\": ".to_vec()),
        ("another form", b"[7]".to_vec()),
        ("empty", Vec::new()),
        ("avro of an unknown schema", b"\x00\x00\x00\x00\x07avro".to_vec()),
        ("compressed", b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03".to_vec()),
        ("deep", [&b"{\"orderId\": "[..], &[b'['; DEEP]].concat()),
    ];
    let ledger = Arc::clone(&ctx.ledger);
    let handler = typed(move |db: &mut S::Connection, order: &BTreeMap<String, Value>, message: &Message| {
        let (ledger, id) = (Arc::clone(&ledger), message.id.as_deref().unwrap_or_default().to_vec());
        let effect = Effect { consumer: CONSUMER.to_owned(), id, note: format!("{order:?}") };
        Box::pin(async move {
            ledger.record(db, &effect).await?;
            Ok(Handled::Applied)
        })
    });
    let consumer = ctx.start(ctx.consumer_of(handler, &Script::record()).await?).await?;
    for (number, (name, body)) in bad.iter().enumerate() {
        ctx.send(Message::new(body.clone()).with_id(*name)).await?;
        ctx.send(Message::new("{\"orderId\": \"o-1\"}").with_id(id(number))).await?;
    }
    ctx.until_empty().await?;
    consumer.counted(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    let letters = ctx.letters(bad.len()).await?;
    for (name, body) in bad {
        let letter = letters.iter().find(|letter| letter.id.as_deref() == Some(name.as_bytes()));
        let letter = letter.ok_or_else(|| format!("no dead letter for {name}"))?;
        ensure!(letter.body.as_deref() == Some(&*body), "{name}: the body changed");
        ensure!(text(letter, header::CLASS) == "poison", "{name}: {:?}", letter.headers);
        ensure!(ctx.attempts(letter, 1), "{name}: {:?}", letter.headers.get(header::ATTEMPTS));
    }
    ctx.each_once(ids(0..7)).await
}
