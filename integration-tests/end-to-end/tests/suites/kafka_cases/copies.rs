//! A message's content and headers through retry tiers, dead-lettering and replay.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{HEADER_PREFIX, MAX_ERROR, MAX_FIELD, header};
use aftercommit_core::{HeaderValue, Message};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, id, outcomes, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetter, DeadLetterFilter, DeadLetters};
use aftercommit_kafka::{Compression, Config, connect};
use rand::Rng as _;
use serde_json::{Value, json};
use test_support::kafka::server::NODES;

use super::fixture::{Setup, start};
use super::python_client::{self, named};
use crate::support::TestResult;

trials! { "copies":
    tombstone_survives_retry_dead_lettering_and_replay,
    twenty_attempts_and_a_replay_leave_one_bounded_set_of_diagnostics,
    message_that_fits_only_compressed_is_retried_and_dead_lettered,
}

/// Reads `count` dead letters with their messages, and replays them if `replays` is set.
async fn read_dead_letters(
    setup: &Setup,
    config: Config,
    count: usize,
    replays: Option<&Database>,
) -> Result<Vec<(DeadLetter, Arc<Message>)>, aftercommit_core::BoxError> {
    let dead_letters = DeadLetters::new(connect(config).await?, setup.subscription()).idle_timeout(TIMEOUT);
    // The limit avoids waiting for the idle timeout, which must be long on a busy machine.
    let filter = DeadLetterFilter::new().limit(count);
    let mut found = Vec::new();
    let mut browsing = dead_letters.browse(&filter).await?;
    while let Some(seen) = browsing.next().await? {
        found.push((seen.letter, seen.message));
    }
    browsing.close().await?;
    assert_eq!(found.len(), count);
    if let Some(database) = replays {
        let summary = dead_letters
            .inbox(database.inbox())
            .run(&filter, &Bulk::replay().force_overtaken(true), |_, _, _| {})
            .await?;
        assert_eq!(summary.replayed, count as u64, "{summary:?}");
    }
    Ok(found)
}

/// The total number of dead letters ever written.
async fn dead_letter_count(setup: &Setup) -> Result<i64, aftercommit_core::BoxError> {
    let dead_letters = setup.dead_letter_topic();
    let ends = setup.server.operate(move |operator| operator.ends(&dead_letters)).await?;
    Ok(ends.values().map(|ends| ends.end).sum())
}

/// A handler that fails for these ids until the returned flag is cleared.
fn broken(ids: &'static [&'static str], reason: &str) -> (TestHandler, Arc<AtomicBool>) {
    let (is_broken, reason) = (Arc::new(AtomicBool::new(true)), reason.to_owned());
    let fails = Arc::clone(&is_broken);
    let step = move |id: &str| match ids.contains(&id) && fails.load(Ordering::SeqCst) {
        true => Step::FailWith(reason.clone()),
        false => Step::Apply,
    };
    (TestHandler::new(step), is_broken)
}

async fn tombstone_survives_retry_dead_lettering_and_replay() -> TestResult {
    let setup = Setup::on(NODES.shared().await?, 1, &[("cleanup.policy", "compact")]).await?;
    let (setup, database) = (setup.with_tiers(&[Duration::from_millis(300); 2]).await?, database().await?);
    let (handler, is_broken) = broken(&["gone"], "it fails");
    let records = [named("gone", 0, Some("k"), None), named("next", 0, Some("k2"), Some(""))];
    python_client::produce(&setup, &records).await?;
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer).await?;
    until_true("it is dead-lettered", TIMEOUT, || outcomes(&setup.consumer(), "parked") == 1).await;
    // Before the replay, which deletes it.
    let found = python_client::read_all(&setup, &setup.dead_letter_topic()).await?;
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!((&found[0]["key"], &found[0]["value"]), (&json!("k"), &Value::Null));
    is_broken.store(false, Ordering::SeqCst);
    read_dead_letters(&setup, setup.config(), 1, Some(&database)).await?;
    database.expect_one_effect_each(&["next", "gone"].map(str::to_owned), TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(member).await?;
    for (topic, copies) in
        [(setup.tier(Some("300ms")), 2), (setup.dead_letter_topic(), 0), (setup.tier(None), 1)]
    {
        let found = python_client::read_all(&setup, &topic).await?;
        assert_eq!(found.len(), copies, "{topic}: {found:?}");
        for copy in found {
            assert_eq!((&copy["key"], &copy["value"]), (&json!("k"), &Value::Null), "{topic}");
        }
    }
    let seen = handler.seen();
    let tombstones: Vec<_> = seen.iter().filter(|message| id(message) == "gone").collect();
    assert_eq!(tombstones.len(), 4);
    for message in tombstones {
        assert_eq!((message.key.as_deref(), message.body.as_deref()), (Some(&b"k"[..]), None));
    }
    database.drop_schema().await;
    Ok(())
}

/// Returns the names of the aftercommit headers, asserting that each is unique and within its size limit.
fn diagnostic_headers(message: &Message) -> BTreeSet<String> {
    let diagnostic_headers = || message.headers.iter().filter(|(name, _)| name.starts_with(HEADER_PREFIX));
    let names: BTreeSet<_> = diagnostic_headers().map(|(name, _)| name.to_owned()).collect();
    assert_eq!(names.len(), diagnostic_headers().count(), "{:?}", message.headers);
    for (name, value) in diagnostic_headers() {
        // Truncation inside a character would leave invalid UTF-8.
        let text = value.as_str().unwrap_or_else(|| panic!("{name} is {value:?}"));
        assert!(text.len() <= if name == header::ERROR { MAX_ERROR } else { MAX_FIELD }, "{name}: {text}");
    }
    names
}

const ATTEMPTS: usize = 20;

/// One message is close to the broker's size limit, leaving little room for diagnostics.
async fn twenty_attempts_and_a_replay_leave_one_bounded_set_of_diagnostics() -> TestResult {
    let tiers: Vec<_> = (0..ATTEMPTS as u64 - 1).map(|n| Duration::from_millis(200 + 50 * (n % 4))).collect();
    let (setup, database) = (Setup::new(1).await?.with_tiers(&tiers).await?, database().await?);
    let (handler, is_broken) = broken(&["small", "large"], &"größe → ∞; ".repeat(4096));
    // Room for the short diagnostics only: a declared topic has room for all of them.
    let dead = setup.dead_letter_topic();
    let limit = [("max.message.bytes", "1048718")];
    setup.server.operate(move |operator| operator.configure_topic(&dead, &limit)).await?;
    let mut large = vec![0; 1_048_588 - 200];
    rand::rng().fill_bytes(&mut large);
    for (id, body) in [("small", b"x".to_vec()), ("large", large.clone())] {
        setup.publish(Message::new(body).with_id(id)).await?;
    }
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer.max_batch(1)).await?;
    for round in 1..=2 {
        let wanted = 2 * round as u64;
        until_true("two dead letters", TIMEOUT, || outcomes(&setup.consumer(), "parked") == wanted).await;
        is_broken.store(round == 1, Ordering::SeqCst);
        assert_eq!(dead_letter_count(&setup).await?, 2 * round, "in round {round}");
        let found = read_dead_letters(&setup, setup.config(), 2, Some(&database)).await?;
        for (dead_letter, message) in found {
            assert_eq!(dead_letter.attempts, Some(ATTEMPTS as i64), "{dead_letter:?}");
            let is_small = id(&message) == "small";
            assert_eq!(diagnostic_headers(&message).contains(header::ERROR), is_small, "{dead_letter:?}");
            assert!(
                !is_small
                    || dead_letter
                        .error
                        .is_some_and(|error| error.starts_with("größe") && error.ends_with('…'))
            );
        }
    }
    database.expect_one_effect_each(&["small", "large"].map(str::to_owned), TIMEOUT).await;
    shut_down(member).await?;
    for (of, body) in [("small", &b"x"[..]), ("large", &large)] {
        let seen: Vec<_> = handler.seen().into_iter().filter(|message| id(message) == of).collect();
        assert_eq!(seen.len(), 2 * ATTEMPTS + 1, "{of}");
        for round in seen.chunks(ATTEMPTS) {
            assert!(round.iter().all(|message| message.body.as_deref() == Some(body)), "{of}");
            assert!(diagnostic_headers(&round[0]).is_empty(), "a replay must clear the diagnostics");
            let sets: BTreeSet<_> = round.iter().skip(1).map(diagnostic_headers).collect();
            assert!(sets.len() <= 1, "{of}: the set changes from hop to hop: {sets:?}");
        }
    }
    database.drop_schema().await;
    Ok(())
}

/// Five megabytes that fit the topic only when compressed. The consumer's size limit must be raised.
async fn message_that_fits_only_compressed_is_retried_and_dead_lettered() -> TestResult {
    let setup = Setup::new(1).await?.with_tiers(&[Duration::from_millis(300)]).await?;
    let database = database().await?;
    let wide = || setup.config().with_max_message_size(6 << 20).expect("a size");
    let publisher = connect(wide().with_compression(Compression::Gzip)).await?.publisher().await?;
    let body = b"{\"order\": 17}".repeat(400_000);
    let message = Message::new(body.clone()).with_id("wide");
    publisher.publish(aftercommit_core::Outgoing::new(setup.to(), message)).await?;
    let (handler, _) = broken(&["wide"], "it fails");
    let member = start(&setup, wide(), &database, &handler, |consumer| consumer).await?;
    until_true("it is dead-lettered", TIMEOUT, || outcomes(&setup.consumer(), "parked") == 1).await;
    shut_down(member).await?;
    assert_eq!(dead_letter_count(&setup).await?, 1);
    let found = read_dead_letters(&setup, wide(), 1, None).await?;
    assert!(found[0].1.body.as_deref() == Some(&*body), "the body differs: {:?}", found[0].0);
    assert_eq!(found[0].1.headers.get(header::ATTEMPTS).and_then(HeaderValue::as_str), Some("2"));
    database.drop_schema().await;
    Ok(())
}
