//! Id policies, and ids that are missing, unusual or too long.

use std::collections::BTreeSet;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::driver::identity::Field;
use aftercommit_core::{HeaderValue, IdPolicy, IdSource, Message, MissingId, PublishError};
use aftercommit_inbox::{InboxStore, Outcome};

use crate::inbox::case::cases;
use crate::inbox::context::{TOPIC, TestContext, TestResult, ensure, id, ids, message, text};
use crate::inbox::probe::Step;

cases! { "ids" where InboxStore:
    ids_differing_by_case_accent_or_spaces_are_distinct,
    consumer_names_are_case_sensitive [Copies],
    overlong_id_is_dead_lettered_and_never_truncated,
    messages_without_an_id_are_dead_lettered,
    messages_with_generated_ids_are_all_applied,
    binary_ids_are_deduplicated_in_hexadecimal,
    nul_is_kept_in_body_and_header_and_escaped_in_the_error,
    json_field_is_the_id,
    cloud_event_source_and_id_form_the_id,
    several_fields_form_the_id,
    function_extracts_the_id_and_its_panic_dead_letters,
}

const SIMILAR_IDS: [&str; 8] = [
    "evt-4qD329Bz",
    "evt-4qd329bz",
    "caf\u{e9}-1",
    "cafe\u{301}-1",
    "cafe-1",
    "stra\u{df}e",
    "strasse",
    "\u{1f980}'; DROP TABLE effects; --",
];

async fn ids_differing_by_case_accent_or_spaces_are_distinct<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    let spaced = ["evt 1", "evt 1 ", " evt 1"];
    for id in SIMILAR_IDS.iter().chain(&spaced).chain(&SIMILAR_IDS) {
        ctx.send(message(id)).await?;
    }
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 11)?;
    consumer.expect_count(Outcome::Duplicate, 8)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(SIMILAR_IDS.into_iter().chain(spaced)).await?;
    let handled: BTreeSet<_> = ctx.database.handled().await?.into_iter().map(|(_, id)| id).collect();
    let sent: BTreeSet<_> = SIMILAR_IDS.into_iter().chain(spaced).map(str::to_owned).collect();
    ensure!(handled == sent, "the inbox holds {handled:?}");
    Ok(())
}

async fn consumer_names_are_case_sensitive<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut consumers = Vec::new();
    let names = ["billing", "Billing"];
    for name in names {
        let subscription = ctx.subscription_of(name, TOPIC)?.confirm_new_consumer();
        ctx.broker.declare(&subscription).await?;
        let setup = ctx.consumer(&ctx.probe_of(name, |_| Step::Apply)).await?;
        consumers.push(ctx.start_as(setup, subscription).await?);
    }
    ctx.send_ids(0..5).await?;
    ctx.until_effects(10).await?;
    for consumer in consumers {
        ctx.stop(consumer).await?;
    }
    for name in names {
        ctx.expect_each_once_of(name, ids(0..5)).await?;
    }
    Ok(())
}

async fn overlong_id_is_dead_lettered_and_never_truncated<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    let (longest, emoji) = ("a".repeat(255), "\u{1f980}".repeat(63));
    ctx.send(message(&longest)).await?;
    ctx.send(message(&emoji)).await?;
    let mut too_long = 0;
    let long = |end: &str| format!("{}{end}", "a".repeat(255));
    for id in [long("1"), long("2"), "b".repeat(300), "\u{1f980}".repeat(64), "c".repeat(10_000)] {
        match ctx.try_send(Message::new("too long").with_id(id)).await? {
            Ok(()) => too_long += 1,
            // The broker has its own limit on ids.
            Err(PublishError::Refused { later: false, .. } | PublishError::TooLarge { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::DeadLettered, too_long)?;
    ctx.stop(consumer).await?;
    for dead_letter in ctx.dead_letters(usize::try_from(too_long)?).await? {
        let error = text(&dead_letter, header::ERROR);
        ensure!(error.starts_with("message id too long: "), "the reason is {error:?}");
        ctx.expect_attempts(&dead_letter, 1)?;
    }
    ctx.expect_each_once([longest, emoji, id(1)]).await
}

/// Sent in pairs with equal bodies, because distinct messages can look identical.
const MISSING_IDS: [Option<&str>; 6] = [None, None, Some(""), Some(""), Some("   "), Some("\t")];

async fn send_without_ids<S: InboxStore>(ctx: &TestContext<S>) -> TestResult {
    for (number, missing) in MISSING_IDS.into_iter().enumerate() {
        let mut without_id = Message::new(format!("body {}", number / 2));
        without_id.id = missing.map(|id| id.as_bytes().into());
        ctx.send(without_id).await?;
        ctx.send(message(&id(number))).await?;
    }
    Ok(())
}

async fn messages_without_an_id_are_dead_lettered<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    send_without_ids(&ctx).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::DeadLettered, 6)?;
    consumer.expect_count(Outcome::Duplicate, 0)?;
    ctx.stop(consumer).await?;
    for dead_letter in ctx.dead_letters(6).await? {
        let error = text(&dead_letter, header::ERROR);
        ensure!(error.starts_with("no message id; "), "the reason is {error:?}");
        for choice in ["IdPolicy::json", "IdSource::CloudEvents", "IdPolicy::from_fn", "IdPolicy::position"] {
            ensure!(error.contains(choice), "the reason does not offer {choice}: {error:?}");
        }
    }
    ctx.expect_each_once(ids(0..6)).await
}

async fn messages_with_generated_ids_are_all_applied<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    send_without_ids(&ctx).await?;
    let policy = IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() };
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.ids(policy))).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 12)?;
    ctx.stop(consumer).await?;
    let effects = ctx.database.effects().await?;
    ensure!(effects.len() == 12, "{} effects of 12 messages", effects.len());
    ctx.expect_no_dead_letters().await
}

async fn binary_ids_are_deduplicated_in_hexadecimal<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let mut expected = BTreeSet::from_iter(ids(0..6));
    ctx.send_ids(0..3).await?;
    for (binary, stored) in [(&b"a\0b"[..], "hex:610062"), (b"\xff\xfe", "hex:fffe")].repeat(2) {
        match ctx.try_send(Message::new("binary").with_id(binary)).await? {
            Ok(()) => drop(expected.insert(stored.to_owned())),
            Err(PublishError::Refused { later: false, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    ctx.send_ids(3..6).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, expected.len().try_into()?)?;
    ctx.stop(consumer).await?;
    let handled: BTreeSet<_> = ctx.database.handled().await?.into_iter().map(|(_, id)| id).collect();
    ensure!(handled == expected, "the inbox holds {handled:?}");
    ctx.expect_no_dead_letters().await
}

async fn nul_is_kept_in_body_and_header_and_escaped_in_the_error<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    // The probe's error text contains a NUL.
    let probe = ctx.probe(|_| Step::Fail);
    let body: &[u8] = b"{\"text\":\"a\\u0000b\"}\0\xff";
    let mut with_nul = Message::new(body).with_id(id(1));
    with_nul.headers.append("raw", HeaderValue::Text((&b"a\0b"[..]).into()));
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send(with_nul.clone()).await?;
    ctx.stop_when_empty(consumer).await?;
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    ensure!(dead_letter.body == with_nul.body, "the body is {:?}", dead_letter.body);
    ensure!(
        dead_letter.headers.get("raw") == with_nul.headers.get("raw"),
        "the header is {:?}",
        dead_letter.headers
    );
    let error = text(&dead_letter, header::ERROR);
    ensure!(error == "downstream\\u{0} said 503", "the error is {error:?}");
    Ok(())
}

async fn json_field_is_the_id<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let bodies =
        [r#"{"order":{"id":"o-1"},"n":1}"#, r#"{"n":2,"order":{"id":"o-1"}}"#, r#"{"order":{"id":7}}"#];
    let sent = bodies.map(Message::new).into_iter().collect();
    let reasons = ["cannot read the message id: the body is not JSON", "no message id"];
    let broken = ["{", r#"{"order":{}}"#].map(Message::new).into_iter().collect();
    expect_outcomes(&ctx, IdPolicy::json("/order/id"), sent, (2, 1), broken, &reasons).await
}

async fn cloud_event_source_and_id_form_the_id<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let event = |source: &str, id: &str| {
        let mut message = Message::new(format!("{source} {id}"));
        message.headers.append("cloudEvents:source", source);
        message.headers.append("cloudEvents:id", id);
        message
    };
    let sent = vec![event("/shop", "1"), event("/shop", "1"), event("/store", "1"), event("/shop:1", "1")];
    let broken = vec![event("", "1"), Message::new("no event").with_id("native")];
    let policy = IdPolicy { source: IdSource::CloudEvents, ..IdPolicy::default() };
    expect_outcomes(&ctx, policy, sent, (3, 1), broken, &["no message id"]).await
}

async fn several_fields_form_the_id<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let event = |order: &str, action: &str| {
        let mut message = Message::new(format!("{order} {action}"));
        message.headers.append("order", order);
        message.headers.append("action", action);
        message
    };
    // Without escaping, the last two would have the same id.
    let sent =
        vec![event("1", "pay"), event("1", "ship"), event("1", "pay"), event("a:b", "c"), event("a", "b:c")];
    let mut half = Message::new("half");
    half.headers.append("order", "1");
    let fields = ["order", "action"].map(|name| Field::Header(name.into())).to_vec();
    let policy = IdPolicy { source: IdSource::Fields(fields), ..IdPolicy::default() };
    expect_outcomes(&ctx, policy, sent, (4, 1), vec![half], &["no message id"]).await
}

async fn function_extracts_the_id_and_its_panic_dead_letters<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let policy = IdPolicy::from_fn(|message| match message.body.as_deref()? {
        b"panic" => std::panic::resume_unwind(Box::new("no comma")),
        line => line.split(|byte| *byte == b',').next().map(<[u8]>::to_vec),
    });
    let sent = ["1,pay", "1,pay again", "2,pay"].map(Message::new).to_vec();
    let broken = ["panic", ",pay"].map(Message::new).to_vec();
    expect_outcomes(
        &ctx,
        policy,
        sent,
        (2, 1),
        broken,
        &["the id function panicked: no comma", "no message id"],
    )
    .await
}

/// Publishes valid and broken messages and checks their outcomes.
async fn expect_outcomes<S: InboxStore>(
    ctx: &TestContext<S>,
    policy: IdPolicy,
    sent: Vec<Message>,
    (applied, duplicates): (u64, u64),
    broken: Vec<Message>,
    reasons: &[&str],
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.ids(policy))).await?;
    let dead_letter_count = broken.len();
    for message in sent.into_iter().chain(broken) {
        ctx.send(message).await?;
    }
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, applied)?;
    consumer.expect_count(Outcome::Duplicate, duplicates)?;
    ctx.stop(consumer).await?;
    let effects = ctx.database.effects().await?.len();
    ensure!(u64::try_from(effects)? == applied, "{effects} effects");
    let without_advice =
        |dead_letter: &Message| text(dead_letter, header::ERROR).split("; ").take(1).collect::<String>();
    let found: BTreeSet<_> = ctx.dead_letters(dead_letter_count).await?.iter().map(without_advice).collect();
    let expected: BTreeSet<_> = reasons.iter().map(|&reason| reason.to_owned()).collect();
    ensure!(found == expected, "the reasons are {found:?}");
    Ok(())
}
