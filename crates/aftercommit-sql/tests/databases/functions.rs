//! Every form of `async fn` handler, run by a consumer.

use std::sync::{Arc, Mutex};

use aftercommit_conformance::driver::bare;
use aftercommit_core::{EventType, Failure, Message, RetryPolicy};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::{
    Consumer, Handled, Lease, LeaseRouter, Router, leased, raw_batch_fn, raw_fn, typed_batch_fn, typed_fn,
    typed_with_fn,
};
use aftercommit_sql::SqliteInbox;
use sqlx::{Connection as _, SqliteConnection};

use crate::database::{Database, HOUR};
use crate::harness::{Harness, billing_orders, stop};

struct Label(&'static str);

fn id(message: &Message) -> String {
    String::from_utf8(message.id.as_deref().unwrap().to_vec()).unwrap()
}

async fn write(db: &mut SqliteConnection, value: String) -> Result<Handled, Failure> {
    let mut nested = db.begin().await?;
    sqlx::query("INSERT INTO effects (value) VALUES ($1)").bind(value).execute(&mut *nested).await?;
    nested.commit().await?;
    Ok(Handled::Applied)
}

async fn body(db: &mut SqliteConnection, number: &u32) -> Result<Handled, Failure> {
    write(db, number.to_string()).await
}

async fn body_message(
    db: &mut SqliteConnection,
    number: &u32,
    message: &Message,
) -> Result<Handled, Failure> {
    write(db, format!("{number} {}", id(message))).await
}

async fn body_state(db: &mut SqliteConnection, number: &u32, label: &Label) -> Result<Handled, Failure> {
    write(db, format!("{number} {}", label.0)).await
}

async fn body_message_state(
    db: &mut SqliteConnection,
    number: &u32,
    message: &Message,
    label: &Label,
) -> Result<Handled, Failure> {
    write(db, format!("{number} {} {}", id(message), label.0)).await
}

async fn raw(db: &mut SqliteConnection, message: &Message) -> Result<Handled, Failure> {
    write(db, id(message)).await
}

async fn raw_state(db: &mut SqliteConnection, message: &Message, label: &Label) -> Result<Handled, Failure> {
    write(db, format!("{} {}", id(message), label.0)).await
}

/// Sends `(id, body)` pairs, each with its id as its type, and returns the effects.
async fn run(
    consumer: impl FnOnce(SqliteInbox) -> Consumer<SqliteInbox>,
    messages: &[(&'static str, &'static str)],
    dead_letters: usize,
) -> Vec<String> {
    let database = Database::sqlite().await;
    let harness = Harness::new(
        &database,
        billing_orders().failures_in_database().with_retry(RetryPolicy::new([HOUR]).unwrap()),
    )
    .await;
    harness.send(messages.iter().map(|&(id, body)| Message::new(body).with_id(id).with_type(id))).await;
    let running = harness.start(bare(consumer(database.other_store().await)).accept_mixed_types()).await;
    let rows = Vec::from_iter((dead_letters > 0).then_some((State::Dead, dead_letters as u64)));
    harness.expect(messages.len() - dead_letters, &rows).await;
    stop(running).await;
    let effects = database.sandbox.effects().await.unwrap();
    database.remove().await;
    effects
}

#[tokio::test]
async fn routed_functions_get_their_arguments_or_dead_letter_invalid_bodies() {
    let shared = Arc::new(Label("shared"));
    let hex = |message: &Message| {
        Ok(u32::from_str_radix(std::str::from_utf8(message.body.as_deref().unwrap())?, 16)?)
    };
    let router = Router::new()
        .on_type("a", typed_fn(body))
        .on_type("b", typed_fn(body_message))
        .on_type("c", typed_fn(body_state).with_state(Label("owned")))
        .on_type("d", typed_fn(body_message_state).with_state(Arc::clone(&shared)))
        .on_type("e", raw_fn(raw))
        .on_type("f", raw_fn(raw_state).with_state(shared))
        .on_type("g", typed_with_fn(hex, body))
        .on_type(
            "h",
            typed_fn(async |db: &mut SqliteConnection, number: &u32| body(db, &(number * 10)).await),
        )
        .on_type("not-json", typed_fn(body))
        .on_type("not-hex", typed_with_fn(hex, body));
    let messages = [
        ("a", "1"),
        ("b", "2"),
        ("c", "3"),
        ("d", "4"),
        ("e", "x"),
        ("f", "x"),
        ("g", "5f"),
        ("h", "6"),
        ("not-json", "x"),
        ("not-hex", "x"),
    ];
    let effects = run(|inbox| Consumer::new(inbox, router), &messages, 2).await;
    assert_eq!(effects, ["1", "2 b", "3 owned", "4 d shared", "60", "95", "e", "f shared"]);
}

#[tokio::test]
async fn batch_functions_receive_bodies_and_messages_in_the_same_order() {
    async fn typed(
        db: &mut SqliteConnection,
        numbers: &[&u32],
        messages: &[&Message],
        label: &Label,
    ) -> Result<Vec<Handled>, Failure> {
        for (number, message) in numbers.iter().zip(messages) {
            body_message_state(db, number, message, label).await?;
        }
        Ok(vec![Handled::Applied; numbers.len()])
    }
    async fn undecoded(db: &mut SqliteConnection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        for message in messages {
            raw(db, message).await?;
        }
        Ok(vec![Handled::Applied; messages.len()])
    }
    let messages = [("a", "1"), ("b", "x"), ("c", "3")];
    let handler = typed_batch_fn(typed).with_state(Label("state"));
    assert_eq!(run(|inbox| Consumer::batch(inbox, handler), &messages, 1).await, ["1 a state", "3 c state"]);
    assert_eq!(
        run(|inbox| Consumer::batch(inbox, raw_batch_fn(undecoded)), &messages, 0).await,
        ["a", "b", "c"]
    );
}

#[tokio::test]
async fn lease_functions_pass_their_result_to_the_commit() {
    #[derive(serde::Deserialize)]
    struct Number(u32);
    impl EventType for Number {
        const TOPIC: &str = "orders";
        const TYPE: &str = "a";
    }
    async fn double(number: &Number, _: Lease) -> Result<u32, Failure> {
        Ok(number.0 * 2)
    }
    async fn record(number: &Number, lease: Lease, calls: &Mutex<Vec<String>>) -> Result<u32, Failure> {
        calls.lock().unwrap().push(lease.message_id().as_str().to_owned());
        Ok(number.0)
    }
    let messages = [("a", "1")];
    let label = Arc::new(Label("state"));
    let handler = LeaseRouter::new().event_with_commit(double, body_message_state).with_state(label);
    assert_eq!(run(|inbox| Consumer::leased(inbox, handler), &messages, 0).await, ["2 a state"]);

    let calls = Arc::new(Mutex::new(Vec::new()));
    let handler = LeaseRouter::new().event_with_commit(record, body).with_state(Arc::clone(&calls));
    assert_eq!(run(|inbox| Consumer::leased(inbox, handler), &messages, 0).await, ["1"]);
    assert_eq!(*calls.lock().unwrap(), ["a"]);
}

/// SQLite's worker thread rolls it back only after the handler has returned.
#[tokio::test]
async fn nested_transaction_that_is_dropped_last_does_not_fail_the_message() {
    async fn drop_nested(db: &mut SqliteConnection, number: &u32) -> Result<Handled, Failure> {
        body(db, number).await?;
        let mut nested = db.begin().await?;
        // A large rollback outlasts the handler.
        let insert = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20000) \
            INSERT INTO effects (value) SELECT 'undone' FROM n";
        sqlx::query(insert).execute(&mut *nested).await?;
        Ok(Handled::Applied)
    }
    for batch in [1, 3] {
        let consumer = |inbox| Consumer::new(inbox, typed_fn(drop_nested)).max_batch(batch);
        assert_eq!(run(consumer, &[("a", "1"), ("b", "2"), ("c", "3")], 0).await, ["1", "2", "3"]);
    }
}

#[tokio::test]
async fn unit_result_applies_a_whole_batch_or_a_leased_message() {
    async fn batch(db: &mut SqliteConnection, numbers: &[&u32]) -> anyhow::Result<()> {
        body(db, &numbers.iter().copied().sum()).await?;
        Ok(())
    }
    async fn call(number: u32, _: Lease) -> anyhow::Result<()> {
        anyhow::ensure!(number == 1, Failure::poison("too large"));
        Ok(())
    }
    let messages = [("a", "1"), ("b", "2")];
    let together = |inbox| Consumer::batch(inbox, typed_batch_fn(batch)).max_batch(2).max_wait(HOUR / 120);
    assert_eq!(run(together, &messages, 0).await, ["3"]);
    let messages = [("a", "1"), ("b", "2"), ("not-json", "x")];
    assert!(run(|inbox| Consumer::leased(inbox, leased(call)), &messages, 2).await.is_empty());
}
