//! Id policies, and ids that are missing, unusual or too long.

use std::collections::BTreeSet;

use aftercommit_core::dead_letter::header;
use aftercommit_core::identity::Field;
use aftercommit_core::{HeaderValue, IdPolicy, IdSource, Message, MissingId, PublishError};
use aftercommit_inbox::{InboxStore, Outcome};

use crate::inbox::case::cases;
use crate::inbox::context::{TOPIC, TestContext, TestResult, ensure, id, ids, message, text};
use crate::inbox::probe::Step;

cases! { "ids" where InboxStore:
    h01_ids_that_differ_by_case_or_accent_are_different,
    h01_consumers_that_differ_by_case_are_different [Copies],
    h02_too_long_is_a_dead_letter_and_never_cut,
    h03_without_an_id_each_is_a_dead_letter,
    h03_made_up_ids_run_all,
    h12_nul_in_an_id_harms_nobody_else,
    h12_nul_in_body_header_and_error_is_kept_or_shown,
    a_field_of_the_json_body,
    source_and_id_of_a_cloud_event,
    several_fields_together,
    a_function_extracts_the_id_and_its_panic_is_a_dead_letter,
}

const ODD: [&str; 8] = [
    "evt-4qD329Bz",
    "evt-4qd329bz",
    "caf\u{e9}-1",
    "cafe\u{301}-1",
    "cafe-1",
    "stra\u{df}e",
    "strasse",
    "\u{1f980}'; DROP TABLE effects; --",
];

async fn h01_ids_that_differ_by_case_or_accent_are_different<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    let spaced = ["evt 1", "evt 1 ", " evt 1"];
    for id in ODD.iter().chain(&spaced).chain(&ODD) {
        ctx.send(message(id)).await?;
    }
    ctx.until_empty().await?;
    consumer.counted(Outcome::Applied, 11)?;
    consumer.counted(Outcome::Duplicate, 8)?;
    ctx.stop(consumer).await?;
    ctx.each_once(ODD.into_iter().chain(spaced)).await?;
    let handled: BTreeSet<_> = ctx.ledger.handled().await?.into_iter().map(|(_, id)| id).collect();
    let sent: BTreeSet<_> = ODD.into_iter().chain(spaced).map(str::to_owned).collect();
    ensure!(handled == sent, "the inbox holds {handled:?}");
    Ok(())
}

async fn h01_consumers_that_differ_by_case_are_different<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut consumers = Vec::new();
    let names = ["billing", "Billing"];
    for name in names {
        let subscription = ctx.subscription_of(name, TOPIC)?;
        ctx.broker.declare(&subscription).await?;
        let setup = ctx.consumer(&ctx.probe_of(name, |_| Step::Apply)).await?;
        consumers.push(ctx.start_on(setup, ctx.stage.connect().await?, subscription).await?);
    }
    ctx.send_ids(0..5).await?;
    ctx.until_effects(10).await?;
    for consumer in consumers {
        ctx.stop(consumer).await?;
    }
    for name in names {
        ctx.each_once_of(name, ids(0..5)).await?;
    }
    Ok(())
}

async fn h02_too_long_is_a_dead_letter_and_never_cut<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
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
    consumer.counted(Outcome::Parked, too_long)?;
    ctx.stop(consumer).await?;
    for letter in ctx.letters(usize::try_from(too_long)?).await? {
        let error = text(&letter, header::ERROR);
        ensure!(error.starts_with("message id too long: "), "the reason is {error:?}");
        ensure!(ctx.attempts(&letter, 1), "{:?} attempts", letter.headers.get(header::ATTEMPTS));
    }
    ctx.each_once([longest, emoji, id(1)]).await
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

async fn h03_without_an_id_each_is_a_dead_letter<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    send_without_ids(&ctx).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Parked, 6)?;
    consumer.counted(Outcome::Duplicate, 0)?;
    ctx.stop(consumer).await?;
    for letter in ctx.letters(6).await? {
        let error = text(&letter, header::ERROR);
        ensure!(error.starts_with("no message id; "), "the reason is {error:?}");
        for choice in ["IdPolicy::json", "IdSource::CloudEvents", "IdPolicy::from_fn", "IdPolicy::position"] {
            ensure!(error.contains(choice), "the reason does not offer {choice}: {error:?}");
        }
    }
    ctx.each_once(ids(0..6)).await
}

async fn h03_made_up_ids_run_all<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    send_without_ids(&ctx).await?;
    let policy = IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() };
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.ids(policy))).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Applied, 12)?;
    ctx.stop(consumer).await?;
    let effects = ctx.ledger.effects().await?;
    ensure!(effects.len() == 12, "{} effects of 12 messages", effects.len());
    ctx.expect_no_letters().await
}

async fn h12_nul_in_an_id_harms_nobody_else<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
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
    consumer.counted(Outcome::Applied, expected.len().try_into()?)?;
    ctx.stop(consumer).await?;
    let handled: BTreeSet<_> = ctx.ledger.handled().await?.into_iter().map(|(_, id)| id).collect();
    ensure!(handled == expected, "the inbox holds {handled:?}");
    ctx.expect_no_letters().await
}

async fn h12_nul_in_body_header_and_error_is_kept_or_shown<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    // The probe's error text contains a NUL.
    let probe = ctx.probe(|_| Step::Fail);
    let body: &[u8] = b"{\"text\":\"a\\u0000b\"}\0\xff";
    let mut odd = Message::new(body).with_id(id(1));
    odd.headers.append("raw", HeaderValue::Text((&b"a\0b"[..]).into()));
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send(odd.clone()).await?;
    ctx.until_empty().await?;
    ctx.stop(consumer).await?;
    let letter = ctx.letters(1).await?.remove(0);
    ensure!(letter.body == odd.body, "the body is {:?}", letter.body);
    ensure!(letter.headers.get("raw") == odd.headers.get("raw"), "the header is {:?}", letter.headers);
    let error = text(&letter, header::ERROR);
    ensure!(error == "downstream\\u{0} said 503", "the error is {error:?}");
    Ok(())
}

async fn a_field_of_the_json_body<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let bodies =
        [r#"{"order":{"id":"o-1"},"n":1}"#, r#"{"n":2,"order":{"id":"o-1"}}"#, r#"{"order":{"id":7}}"#];
    let sent = bodies.map(Message::new).into_iter().collect();
    let reasons = ["cannot read the message id: the body is not JSON", "no message id"];
    let broken = ["{", r#"{"order":{}}"#].map(Message::new).into_iter().collect();
    by_policy(&ctx, IdPolicy::json("/order/id"), sent, (2, 1), broken, &reasons).await
}

async fn source_and_id_of_a_cloud_event<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let event = |source: &str, id: &str| {
        let mut message = Message::new(format!("{source} {id}"));
        message.headers.append("cloudEvents:source", source);
        message.headers.append("cloudEvents:id", id);
        message
    };
    let sent = vec![event("/shop", "1"), event("/shop", "1"), event("/store", "1"), event("/shop:1", "1")];
    let broken = vec![event("", "1"), Message::new("no event").with_id("native")];
    let policy = IdPolicy { source: IdSource::CloudEvents, ..IdPolicy::default() };
    by_policy(&ctx, policy, sent, (3, 1), broken, &["no message id"]).await
}

async fn several_fields_together<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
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
    by_policy(&ctx, policy, sent, (4, 1), vec![half], &["no message id"]).await
}

async fn a_function_extracts_the_id_and_its_panic_is_a_dead_letter<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let policy = IdPolicy::from_fn(|message| match message.body.as_deref()? {
        b"panic" => std::panic::resume_unwind(Box::new("no comma")),
        line => line.split(|byte| *byte == b',').next().map(<[u8]>::to_vec),
    });
    let sent = ["1,pay", "1,pay again", "2,pay"].map(Message::new).to_vec();
    let broken = ["panic", ",pay"].map(Message::new).to_vec();
    by_policy(&ctx, policy, sent, (2, 1), broken, &["the id function panicked: no comma", "no message id"])
        .await
}

/// Publishes valid and broken messages and checks their outcomes.
async fn by_policy<S: InboxStore>(
    ctx: &TestContext<S>,
    policy: IdPolicy,
    sent: Vec<Message>,
    (applied, duplicates): (u64, u64),
    broken: Vec<Message>,
    reasons: &[&str],
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.ids(policy))).await?;
    let parked = broken.len();
    for message in sent.into_iter().chain(broken) {
        ctx.send(message).await?;
    }
    ctx.until_empty().await?;
    consumer.counted(Outcome::Applied, applied)?;
    consumer.counted(Outcome::Duplicate, duplicates)?;
    ctx.stop(consumer).await?;
    let effects = ctx.ledger.effects().await?.len();
    ensure!(u64::try_from(effects)? == applied, "{effects} effects");
    let without_advice =
        |letter: &Message| text(letter, header::ERROR).split("; ").take(1).collect::<String>();
    let found: BTreeSet<_> = ctx.letters(parked).await?.iter().map(without_advice).collect();
    let expected: BTreeSet<_> = reasons.iter().map(|&reason| reason.to_owned()).collect();
    ensure!(found == expected, "the reasons are {found:?}");
    Ok(())
}
