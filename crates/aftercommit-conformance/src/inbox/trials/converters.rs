//! Converters, and ordering keys that are derived from the converted message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{BoxError, Converter, IdPolicy, Message, RetryPolicy};
use aftercommit_inbox::{InboxStore, Outcome};
use async_trait::async_trait;

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message, short_retries, text};
use crate::inbox::probe::Step;

cases! { "converters" where InboxStore:
    derived_keys_keep_their_order_across_retries [Order],
    dead_letters_are_replayed_in_the_order_of_their_derived_key,
    converter_outage_pauses_without_spending_attempts,
    handler_gets_the_conversion_and_the_dead_letter_keeps_the_original,
    message_with_a_former_id_stays_a_duplicate,
}

/// Converts the body to upper case, and refuses `invalid`.
#[derive(Clone, Default)]
struct UpperCase {
    is_unavailable: Arc<AtomicBool>,
}

#[async_trait]
impl Converter for UpperCase {
    async fn load(&self, _: &[&Message]) -> Result<(), BoxError> {
        if self.is_unavailable.load(Ordering::SeqCst) { Err("connection refused".into()) } else { Ok(()) }
    }

    fn convert(&self, message: &mut Message) -> Result<(), BoxError> {
        message.event_type = Some("converted".to_owned());
        ensure!(message.body.as_deref() != Some(b"invalid"), "the body has no upper case");
        message.body = message.body.as_deref().map(|body| body.to_ascii_uppercase().into());
        Ok(())
    }
}

async fn derived_keys_keep_their_order_across_retries<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    const KEYS: usize = 3;
    let number = |message: &Message| {
        std::str::from_utf8(message.body.as_deref()?).ok()?.strip_prefix("EVT-")?.parse::<usize>().ok()
    };
    // One key at the broker, so that they arrive in order.
    ctx.send_keyed(0..30, 1).await?;
    let probe =
        ctx.probe(|call| if call.id.ends_with('4') && call.nth <= 3 { Step::Fail } else { Step::Apply });
    let committed = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&committed);
    let setup = ctx.consumer(&probe).await?.set(move |consumer| {
        consumer
            .converter(UpperCase::default())
            .key_from(move |message| Some((number(message)? % KEYS).to_string()))
            .on_committed(move |_| _ = count.fetch_add(1, Ordering::SeqCst))
    });
    let retry = RetryPolicy::new([Duration::from_millis(100); 5])?.blocking_keys();
    let consumer = ctx.start_with(setup, retry).await?;
    ctx.until_effects(30).await?;
    ctx.stop_when_empty(consumer).await?;
    ctx.expect_key_order(KEYS).await?;
    let changed = probe.calls().into_iter().find(|call| call.key.as_deref() != Some("key-0"));
    ensure!(changed.is_none(), "the handler did not get the message's own key: {changed:?}");
    let committed = committed.load(Ordering::SeqCst);
    ensure!(committed == 30, "on_committed ran {committed} times for 30 messages");
    Ok(())
}

async fn dead_letters_are_replayed_in_the_order_of_their_derived_key<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    const COUNT: usize = 12;
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Poison } else { Step::Apply });
    let start = async || {
        // Not text, which some brokers' headers need.
        let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.key_from(|_| Some(&b"\xff\0"[..])));
        ctx.start_with(setup, short_retries().blocking_keys()).await
    };
    let consumer = start().await?;
    // One at a time, because their own keys spread them over the partitions.
    for number in 0..COUNT {
        ctx.send(message(&id(number)).with_key(id(number))).await?;
        ctx.poll("the first attempt", || async { Ok(probe.calls().len() > number) }).await?;
    }
    ctx.stop_when_empty(consumer).await?;
    ctx.replay(&ctx.subscription, COUNT).await?;
    let consumer = start().await?;
    ctx.until_effects(COUNT).await?;
    ctx.stop(consumer).await?;
    let changed = probe.calls().into_iter().find(|call| call.key.as_ref() != Some(&call.id));
    ensure!(changed.is_none(), "the handler did not get the message's own key: {changed:?}");
    ctx.expect_key_order(1).await
}

async fn converter_outage_pauses_without_spending_attempts<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let (converter, probe) = (UpperCase::default(), ctx.probe(|_| Step::Apply));
    converter.is_unavailable.store(true, Ordering::SeqCst);
    ctx.send_ids(0..5).await?;
    for recovers in [false, true] {
        let own = converter.clone();
        let setup = ctx.consumer(&probe).await?.set(move |consumer| consumer.converter(own));
        let subscription = ctx.subscription.clone().with_retry(short_retries());
        let consumer = ctx.spawn(setup, ctx.sandbox.connect().await?, subscription).await?;
        ctx.until_not_ready(&consumer, "converter").await?;
        ensure!(probe.calls().is_empty(), "a message was handled during the outage");
        if recovers {
            converter.is_unavailable.store(false, Ordering::SeqCst);
            ctx.until_effects(5).await?;
            ctx.until_ready(&consumer).await?;
        }
        ctx.stop(consumer).await?;
    }
    ctx.expect_each_once(ids(0..5)).await?;
    ctx.expect_no_dead_letters().await
}

async fn handler_gets_the_conversion_and_the_dead_letter_keeps_the_original<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|call| if call.id == "poison" { Step::Poison } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.converter(UpperCase::default()));
    let consumer = ctx.start(setup).await?;
    for name in ["invalid", "poison", "valid"] {
        ctx.send(message(name)).await?;
    }
    ctx.until_effects(1).await?;
    ctx.stop_when_empty(consumer).await?;
    ensure!(ctx.database.effects().await?[0].note == "VALID", "the handler got the original body");
    ensure!(probe.calls_of("invalid") == 0, "the handler got a message that the converter refused");
    for dead_letter in ctx.dead_letters(2).await? {
        let (name, error) = (text(&dead_letter, header::MESSAGE_ID), text(&dead_letter, header::ERROR));
        ensure!(
            dead_letter.body.as_deref() == Some(name.as_bytes()),
            "the dead letter of {name:?} was converted"
        );
        ensure!(error.contains("no upper case") == (name == "invalid"), "{name}: {error}");
    }
    Ok(())
}

async fn message_with_a_former_id_stays_a_duplicate<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let old = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send(message(&id(0))).await?;
    ctx.until_effects(1).await?;
    ctx.stop_when_empty(old).await?;
    let policy = IdPolicy::from_fn(|message| message.body.as_deref().map(<[u8]>::to_ascii_uppercase));
    let setup =
        ctx.consumer(&probe).await?.set(|consumer| consumer.ids(policy).former_ids(IdPolicy::default()));
    let new = ctx.start(setup).await?;
    ctx.send_ids(0..2).await?;
    ctx.until_effects(2).await?;
    ctx.until_empty().await?;
    ensure!(new.metrics.outcome(Outcome::Duplicate) > 0, "the former id was not found");
    ctx.stop(new).await?;
    ctx.expect_each_once(ids(0..2)).await
}
