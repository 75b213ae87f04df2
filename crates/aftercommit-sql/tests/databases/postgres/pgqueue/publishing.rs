//! The size and the deadline of a publish.

use aftercommit_core::{Broker as _, Destination, Message, Outgoing, PublishError};
use futures_util::future::join_all;
use test_support::broker::{TIMEOUT, send};
use test_support::until::until;

use super::super::shared_sandbox;
use super::{count, declared};

const STORED: &str = "SELECT count(*) FROM {s}.aftercommit_queue_messages";

#[tokio::test(flavor = "multi_thread")]
async fn batch_is_bounded_by_the_bytes_of_all_copies() {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "").await;
    let further = "INSERT INTO {s}.aftercommit_queue_queues (name) SELECT generate_series(2, 100); \
        INSERT INTO {s}.aftercommit_queue_routes SELECT 'orders', '#', generate_series(2, 100)";
    sandbox.execute(further).await.unwrap();
    let publisher = queue.publisher().await.unwrap();
    let mut message = Message::new("");
    message.headers.set("large", "x".repeat(60_000));
    let publishes =
        (0..6).map(|_| publisher.publish(Outgoing::new(Destination::new("orders"), message.clone())));
    assert!(join_all(publishes).await.iter().all(Result::is_ok));
    assert_eq!(count(&sandbox, STORED).await, 600);
    let largest = "SELECT max(count) FROM (SELECT count(*) FROM {s}.aftercommit_queue_messages GROUP BY xmin::text) AS commits";
    assert_eq!(count(&sandbox, largest).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn destination_counts_towards_the_maximum_size() {
    let sandbox = shared_sandbox().await;
    let publisher = declared(&sandbox, "max_message_size=1000").await.publisher().await.unwrap();
    let destination = Destination::new("orders").with_routing_key("x".repeat(100_000));
    let error = send(&*publisher, destination, Message::new("")).await.unwrap_err();
    assert!(matches!(error, PublishError::TooLarge { .. }) && error.to_string().len() < 500, "{error}");
}

/// A trigger makes each batch slow.
#[tokio::test(flavor = "multi_thread")]
async fn wait_behind_other_batches_does_not_count_towards_the_deadline() {
    let sandbox = shared_sandbox().await;
    let publisher = declared(&sandbox, "publish_deadline=5000").await.publisher().await.unwrap();
    let slow = "CREATE FUNCTION {s}.slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.75); RETURN NULL; END'; \
        CREATE TRIGGER slow AFTER INSERT ON {s}.aftercommit_queue_messages EXECUTE FUNCTION {s}.slow()";
    sandbox.execute(slow).await.unwrap();
    // A batch has at most a thousand.
    let publishes =
        (0..8000).map(|_| publisher.publish(Outgoing::new(Destination::new("orders"), Message::new(""))));
    assert!(join_all(publishes).await.iter().all(Result::is_ok));
    assert_eq!(count(&sandbox, STORED).await, 8000);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_is_sent_again_during_its_slow_commit_is_stored_once() {
    let sandbox = shared_sandbox().await;
    let name = format!("{}_publisher", sandbox.schema());
    let queue = declared(&sandbox, &format!("application_name={name}")).await;
    let publisher = queue.publisher().await.unwrap();
    let mut blocker = sandbox.observe().await.unwrap();
    let lock = format!("BEGIN; LOCK {}.aftercommit_queue_messages IN EXCLUSIVE MODE", sandbox.schema());
    let publish =
        |id| publisher.publish(Outgoing::new(Destination::new("orders"), Message::new("").with_id(id)));
    publish("first").await.unwrap();
    sqlx::raw_sql(sqlx::AssertSqlSafe(lock)).execute(&mut blocker).await.unwrap();
    let waiting = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{name}' AND wait_event_type = 'Lock'"
    );
    // The caller gives up, as after a deadline.
    tokio::select! {
        _ = publish("slow") => panic!("the table is locked"),
        () = until("the publish waits", TIMEOUT, || async { count(&sandbox, &waiting).await == 1 }) => {}
    }
    let (again, _) = tokio::join!(publish("slow"), sqlx::raw_sql("COMMIT").execute(&mut blocker));
    again.unwrap();
    assert_eq!(count(&sandbox, STORED).await, 2);
    publish("slow").await.unwrap();
    assert_eq!(count(&sandbox, STORED).await, 3, "a later publish is a new message");
}
