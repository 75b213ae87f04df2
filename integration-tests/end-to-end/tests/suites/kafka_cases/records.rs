//! Ids and values as other clients write them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::Message;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, id, outcomes, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use serde_json::{Value, json};
use test_support::kafka::server::NODES;
use tokio::sync::Semaphore;

use super::fixture::{Setup, ids, start};
use super::python_client::{self, named, record};
use crate::support::TestResult;

trials! { "records":
    overlong_ids_are_dead_lettered_untruncated,
    missing_null_or_blank_ids_are_dead_lettered,
    same_id_twice_in_a_batch_is_applied_once,
    same_id_in_two_partitions_is_applied_once,
    null_and_empty_keys_and_values_stay_distinct,
    tombstone_survives_dead_lettering_and_manual_replay,
}

async fn overlong_ids_are_dead_lettered_untruncated() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    let a = "a".repeat(255);
    let long =
        [format!("{a}1"), format!("{a}2"), "b".repeat(300), "\u{1f980}".repeat(255), "c".repeat(10_000)];
    let whole = [a, "\u{1f980}".repeat(63)];
    let records = long.iter().chain(&whole).map(|id| named(id, 0, None, Some("v"))).collect::<Vec<_>>();
    python_client::produce(&setup, &records).await?;
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer).await?;
    setup.until_no_lag().await;
    database.expect_one_effect_each(&whole, TIMEOUT).await;
    shut_down(member).await?;
    let dead_letters = python_client::read_all(&setup, &setup.dead_letter_topic()).await?;
    let mut found: Vec<_> = dead_letters.iter().map(|dead_letter| header(dead_letter, "messageId")).collect();
    found.sort();
    let mut wanted: Vec<_> = long.iter().map(|id| Some(id.clone())).collect();
    wanted.sort();
    assert_eq!(found, wanted, "each id must be dead-lettered once, untruncated");
    for dead_letter in &dead_letters {
        let error = header(dead_letter, "aftercommit-last-error").unwrap();
        assert!(error.starts_with("message id too long"), "{error:?}");
    }
    database.drop_schema().await;
    Ok(())
}

/// The last header with this name.
fn header(record: &Value, name: &str) -> Option<String> {
    let headers = record["headers"].as_array().unwrap();
    let found = headers.iter().rev().find(|header| header[0] == name)?;
    found[1].as_str().map(str::to_owned)
}

async fn missing_null_or_blank_ids_are_dead_lettered() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    let nameless =
        [json!([]), json!([["messageId", null]]), json!([["messageId", ""]]), json!([["messageId", "   "]])];
    let mut records = Vec::new();
    for (number, headers) in nameless.iter().enumerate() {
        // Two distinct messages may have identical content.
        records.extend([record(0, None, Some("same"), headers), record(0, None, Some("same"), headers)]);
        records.push(named(&format!("m{number:03}"), 0, None, Some("same")));
    }
    python_client::produce(&setup, &records).await?;
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer).await?;
    setup.until_no_lag().await;
    database.expect_one_effect_each(&ids(0..4), TIMEOUT).await;
    shut_down(member).await?;
    assert_eq!(outcomes(&setup.consumer(), "parked"), 8);
    let dead_letters = python_client::read_all(&setup, &setup.dead_letter_topic()).await?;
    assert_eq!(dead_letters.len(), 8);
    for dead_letter in &dead_letters {
        assert!(header(dead_letter, "aftercommit-last-error").unwrap().starts_with("no message id; "));
    }
    database.drop_schema().await;
    Ok(())
}

async fn same_id_twice_in_a_batch_is_applied_once() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    let all = ids(0..100);
    let sent = all.iter().enumerate().map(|(at, id)| if at == 77 { "m003" } else { id });
    setup.send(0, sent.collect::<Vec<_>>()).await?;
    let tune = |consumer: aftercommit_inbox::Consumer<_>| {
        consumer.lanes(1).max_batch(100).max_wait(Duration::from_secs(20))
    };
    let member = start(&setup, setup.config(), &database, &handler, tune).await?;
    setup.until_no_lag().await;
    let once: Vec<_> = all.into_iter().filter(|id| id != "m077").collect();
    database.expect_one_effect_each(&once, TIMEOUT).await;
    shut_down(member).await?;
    assert_eq!(setup.committed().await?[&0], 100);
    assert_eq!((outcomes(&setup.consumer(), "applied"), outcomes(&setup.consumer(), "duplicate")), (99, 1));
    handler.assert_called_once_each(&once);
    database.assert_no_failed_attempts().await;
    let first =
        database.number("SELECT count(*) FROM effects WHERE message_id = 'm003' AND note = '0/3'").await;
    assert_eq!(first, 1, "the second copy was applied instead of the first");
    database.drop_schema().await;
    Ok(())
}

async fn same_id_in_two_partitions_is_applied_once() -> TestResult {
    let (setup, database) = (Setup::new(2).await?, database().await?);
    let permits = Arc::new(Semaphore::new(0));
    let gate = Arc::clone(&permits);
    let handler =
        TestHandler::new(move |id| if id == "twin" { Step::Wait(Arc::clone(&gate)) } else { Step::Apply });
    let others = ids(0..10);
    for partition in 0..2 {
        setup.send(partition, ["twin"]).await?;
        setup.send(partition, &others[partition as usize * 5..partition as usize * 5 + 5]).await?;
    }
    let config = || setup.shared();
    let tune = |consumer: aftercommit_inbox::Consumer<_>| consumer.lanes(2).max_batch(1);
    let first = start(&setup, config(), &database, &handler, tune).await?;
    let second = start(&setup, config(), &database, &handler, tune).await?;
    setup.until_members(2).await;
    database.expect_one_effect_each(&others, TIMEOUT).await;
    permits.add_permits(2);
    let all: Vec<_> = others.into_iter().chain(["twin".to_owned()]).collect();
    database.expect_one_effect_each(&all, TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(first).await?;
    shut_down(second).await?;
    assert_eq!(handler.calls("twin"), 1);
    database.drop_schema().await;
    Ok(())
}

fn seen(handler: &TestHandler, of: &str) -> Message {
    handler.seen().into_iter().find(|message| id(message) == of).expect("a handled message")
}

/// Uses two topics, because a compacted topic rejects records without a key.
async fn null_and_empty_keys_and_values_stay_distinct() -> TestResult {
    let (plain, database) = (Setup::new(1).await?, database().await?);
    let compacted = Setup::on(NODES.shared().await?, 1, &[("cleanup.policy", "compact")]).await?;
    let cases = [("null", Some("k"), None), ("empty", Some("k2"), Some("")), ("both", Some(""), Some(""))];
    let keyless = [("no key", None, Some("v")), ("nothing", None, None)];
    let records = |cases: &[(&str, Option<&str>, Option<&str>)]| {
        cases.iter().map(|(id, key, value)| named(id, 0, *key, *value)).collect::<Vec<_>>()
    };
    python_client::produce(&compacted, &records(&cases)).await?;
    python_client::produce(&plain, &records(&keyless)).await?;
    let handler = TestHandler::new(|_| Step::Apply);
    for setup in [&compacted, &plain] {
        let member = start(setup, setup.config(), &database, &handler, |consumer| consumer).await?;
        setup.until_no_lag().await;
        shut_down(member).await?;
    }
    for (of, key, value) in cases.into_iter().chain(keyless) {
        let message = seen(&handler, of);
        assert_eq!(message.key.as_deref(), key.map(str::as_bytes), "the key of {of}");
        assert_eq!(message.body.as_deref(), value.map(str::as_bytes), "the body of {of}");
    }
    database.drop_schema().await;
    Ok(())
}

async fn tombstone_survives_dead_lettering_and_manual_replay() -> TestResult {
    let setup = Setup::on(NODES.shared().await?, 1, &[("cleanup.policy", "compact")]).await?;
    let database = database().await?;
    let broken = Arc::new(AtomicBool::new(true));
    let fails = Arc::clone(&broken);
    let handler =
        TestHandler::new(
            move |id| {
                if id == "gone" && fails.load(Ordering::SeqCst) { Step::Fail } else { Step::Apply }
            },
        );
    let records = [named("gone", 0, Some("k"), None), named("next", 0, Some("k2"), Some("v"))];
    python_client::produce(&setup, &records).await?;
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer).await?;
    until_true("it is dead-lettered", TIMEOUT, || outcomes(&setup.consumer(), "parked") == 1).await;
    setup.until_no_lag().await;
    assert_eq!(handler.calls("gone"), 3);
    let dead_letter = python_client::read_all(&setup, &setup.dead_letter_topic()).await?.remove(0);
    assert_eq!((&dead_letter["key"], &dead_letter["value"]), (&json!("k"), &Value::Null));
    assert_eq!(header(&dead_letter, "messageId").as_deref(), Some("gone"));
    // A manual replay: the unchanged dead letter goes to its source topic.
    broken.store(false, Ordering::SeqCst);
    let replay =
        json!({"key": dead_letter["key"], "value": dead_letter["value"], "headers": dead_letter["headers"]});
    python_client::produce(&setup, &[replay]).await?;
    database.expect_one_effect_each(&["next", "gone"].map(str::to_owned), TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(member).await?;
    let log = python_client::read_all(&setup, &setup.topic).await?;
    let last = log.last().unwrap();
    assert_eq!((&last["key"], &last["value"]), (&json!("k"), &Value::Null));
    let handled = handler.seen().into_iter().rfind(|message| id(message) == "gone").unwrap();
    assert_eq!((handled.key.as_deref(), handled.body.as_deref()), (Some(&b"k"[..]), None));
    database.drop_schema().await;
    Ok(())
}
