//! Ids and bodies as other clients write them.

use aftercommit_conformance::driver::bare;
use aftercommit_core::Message;
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::metrics::Metrics;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, outcomes, shut_down};
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_inbox::{Consumer, Handled, Router, typed};
use aftercommit_pulsar::connect;
use aftercommit_sql::PgInbox;
use serde_json::json;
use sqlx::postgres::PgConnection;

use super::fixture::{Setup, ids, start};
use super::python_client::{self, body, message, named, property, send, send_batches};
use crate::support::TestResult;

trials! { "records":
    missing_or_blank_ids_are_each_dead_lettered,
    undecodable_messages_are_dead_lettered_byte_for_byte,
}

async fn missing_or_blank_ids_are_each_dead_lettered() -> TestResult {
    let (setup, database) = (Setup::new(None).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    let nameless = [json!({}), json!({"messageId": ""}), json!({"messageId": "   "})];
    let mut messages = Vec::new();
    for (number, properties) in nameless.iter().enumerate() {
        // Two distinct messages may have identical content.
        messages.extend([message(b"same", properties), message(b"same", properties)]);
        messages.push(named(&format!("m{number:04}")));
    }
    let topic = &setup.topic;
    // Once unbatched, and once as a single batch.
    let steps = vec![send(topic, &messages), send_batches(topic, messages.len(), "LZ4", &messages)];
    python_client::run(&setup, steps).await?;
    setup.until_entries(10).await;
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer.max_batch(1)).await?;
    setup.until_no_backlog().await;
    database.expect_one_effect_each(&ids(0..3), TIMEOUT).await;
    shut_down(member).await?;
    assert_eq!((outcomes(setup.consumer(), "parked"), outcomes(setup.consumer(), "duplicate")), (12, 3));
    let dead_letters = python_client::read_all(&setup, &setup.dead_letter_topic()).await?;
    assert_eq!(dead_letters.len(), 12);
    for dead_letter in &dead_letters {
        assert_eq!(body(dead_letter), b"same");
        assert!(property(dead_letter, "aftercommit-last-error").unwrap().starts_with("no message id; "));
    }
    database.drop_schema().await;
    Ok(())
}

#[derive(serde::Deserialize)]
struct Order {
    #[serde(rename = "orderId")]
    id: String,
}

/// A handler that decodes its messages.
fn reading() -> Router<PgInbox> {
    let write = typed(|db: &mut PgConnection, order: &Order, message: &Message| {
        let position = message.origin.position.as_deref().unwrap_or_default();
        Box::pin(async move {
            effect(db, &order.id, position).await?;
            Ok(Handled::Applied)
        })
    });
    Router::new().on("order.created", 1, write)
}

async fn undecodable_messages_are_dead_lettered_byte_for_byte() -> TestResult {
    let (setup, database) = (Setup::new(None).await?, database().await?);
    let (known, version) = ("order.created", "1");
    let bad: [(&[u8], &str, &str, &str); 8] = [
        (b"\xff\xfe\x00", known, version, "does not decode"),
        (b"{\"orderId\": ", known, version, "does not decode"),
        (b"{\"orderId\": 7}", known, version, "does not decode"),
        (b"\x00\x00\x00\x00\x07avro", known, version, "does not decode"),
        // A body gzipped by the application, which the consumer does not decompress.
        (b"\x1f\x8b\x08\x00\x00", known, version, "does not decode"),
        (b"", known, version, "the body is empty"),
        (b"{\"orderId\": \"x\"}", "order.dreamt", version, "no handler for type"),
        (b"{\"orderId\": \"x\"}", known, "2", "in version"),
    ];
    let envelope = |id: &str, event_type: &str, version: &str| json!({"messageId": id, "eventType": event_type, "schemaVersion": version, "content-encoding": "gzip"});
    let mut messages: Vec<_> = bad
        .iter()
        .enumerate()
        .map(|(number, (body, event_type, version, _))| {
            message(body, &envelope(&format!("bad{number}"), event_type, version))
        })
        .collect();
    messages.extend(
        ids(0..6)
            .iter()
            .map(|id| message(json!({"orderId": id}).to_string().as_bytes(), &envelope(id, known, version))),
    );
    // One entry with both valid and invalid messages.
    python_client::run(&setup, vec![send_batches(&setup.topic, messages.len(), "ZSTD", &messages)]).await?;
    setup.until_entries(1).await;
    Metrics::install();
    let consumer = bare(Consumer::new(database.inbox(), reading()));
    let member = consumer.start(connect(setup.config()).await?, setup.subscription()).await?;
    setup.until_no_backlog().await;
    database.expect_one_effect_each(&ids(0..6), TIMEOUT).await;
    shut_down(member).await?;
    assert_eq!(
        (outcomes(setup.consumer(), "parked"), outcomes(setup.consumer(), "retried")),
        (8, 0),
        "poison messages must not be retried"
    );
    let mut dead_letters = python_client::read_all(&setup, &setup.dead_letter_topic()).await?;
    dead_letters.sort_by_key(|dead_letter| property(dead_letter, "messageId").map(str::to_owned));
    assert_eq!(dead_letters.len(), bad.len());
    for (dead_letter, (sent, _, _, reason)) in dead_letters.iter().zip(bad) {
        assert_eq!(body(dead_letter), sent);
        assert_eq!(property(dead_letter, "content-encoding"), Some("gzip"));
        let error = property(dead_letter, "aftercommit-last-error").unwrap();
        assert!(error.contains(reason), "{error}");
    }
    database.drop_schema().await;
    Ok(())
}
