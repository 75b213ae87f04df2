//! Deadlocks and serialisation failures rerun the transaction without counting an attempt.

use std::time::Duration;

use aftercommit_core::{Message, Subscription};
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::queue::Queue;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::{Handled, Handler, handler_fn};
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;
use tokio::time::Instant;

use super::fixture::{Fixture, id, ids, inserting_handler};

/// Even messages lock the first row and then the second, odd ones the other way round.
fn row_locking_handler() -> impl Handler<PgInbox> {
    handler_fn(|db: &mut PgConnection, message: &Message| {
        Box::pin(async move {
            let even = id(message).ends_with(['0', '2', '4', '6', '8']);
            for row in if even { [1, 2] } else { [2, 1] } {
                sqlx::query("UPDATE hot SET n = n + 1 WHERE id = $1").bind(row).execute(&mut *db).await?;
                sqlx::query("SELECT pg_sleep(0.01)").execute(&mut *db).await?;
            }
            effect(db, id(message), "").await?;
            Ok(Handled::Applied)
        })
    })
}

const HOT: &str =
    "CREATE TABLE hot (id int PRIMARY KEY, n bigint NOT NULL); INSERT INTO hot VALUES (1, 0), (2, 0)";

/// Two consumers that lock two hot rows in opposite order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deadlocks_between_two_consumers_cost_no_attempt() {
    let fixture = Fixture::new("deadlock").await;
    fixture.db.run(HOT).await;
    let mut running = Vec::new();
    for _ in 0..2 {
        running.push(fixture.start(fixture.consumer(row_locking_handler()).lanes(2).max_batch(2)).await);
    }
    let ids = ids(100);
    fixture.queue.publish(&ids).await;
    fixture.finish_clean(running, &ids).await;
    assert!(fixture.faults("conflict") > 0, "no conflict occurred");
    assert_eq!(fixture.db.number("SELECT min(n) + max(n) FROM hot").await, 200);
}

/// Each message reads both rows and writes one, which causes write skew. Only English server messages are covered,
/// because the locales for `lc_messages` are usually not generated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_skew_on_hot_rows_costs_no_attempt() {
    let fixture = Fixture::new("skew").await;
    fixture.db.run(HOT).await;
    let handler = || {
        handler_fn(|db: &mut PgConnection, message: &Message| {
            Box::pin(async move {
                let sum: i64 =
                    sqlx::query_scalar("SELECT sum(n)::bigint FROM hot").fetch_one(&mut *db).await?;
                let row = if id(message).ends_with(['0', '2', '4', '6', '8']) { 1 } else { 2 };
                sqlx::query("UPDATE hot SET n = n + 1 WHERE id = $1").bind(row).execute(&mut *db).await?;
                effect(db, id(message), &sum.to_string()).await?;
                Ok(Handled::Applied)
            })
        })
    };
    let strict =
        fixture.db.with(|server| server.options([("default_transaction_isolation", "serializable")]));
    let mut running = Vec::new();
    for _ in 0..2 {
        let consumer = fixture.consumer_on(strict.inbox(), handler()).lanes(2).max_batch(2);
        running.push(fixture.start(consumer).await);
    }
    let ids = ids(200);
    fixture.queue.publish(&ids).await;
    fixture.finish_clean(running, &ids).await;
    assert!(fixture.faults("conflict") > 0, "no conflict occurred");
    // Serial execution: each transaction saw all earlier writes.
    let seen = fixture.db.number("SELECT count(DISTINCT note) FROM effects").await;
    assert_eq!((seen, fixture.db.number("SELECT sum(n)::bigint FROM hot").await), (200, 200));
}

/// A deferred constraint trigger fails COMMIT, first with a serialisation failure and then with a deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serialization_failure_at_commit_costs_no_attempt() {
    let fixture = Fixture::new("late").await;
    fixture
        .db
        .run(
            "CREATE SEQUENCE tries; \
            CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE n bigint := nextval('tries'); BEGIN \
            IF n = 1 THEN RAISE EXCEPTION 'no' USING ERRCODE = '40001'; END IF; \
            IF n = 2 THEN RAISE EXCEPTION 'no' USING ERRCODE = '40P01'; END IF; RETURN NULL; END $$; \
            CREATE CONSTRAINT TRIGGER late AFTER INSERT ON effects DEFERRABLE INITIALLY DEFERRED \
            FOR EACH ROW EXECUTE FUNCTION refuse()",
        )
        .await;
    let running = fixture.start(fixture.consumer(inserting_handler()).lanes(1)).await;
    let ids = ids(20);
    fixture.queue.publish(&ids).await;
    fixture.finish_clean([running], &ids).await;
    assert_eq!(fixture.faults("conflict"), 2);
    assert_eq!(fixture.faults("unknown"), 0);
}

/// The same ids reach two instances in opposite order, in batches. The soak does this for minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_of_the_same_ids_in_opposite_order_do_not_deadlock() {
    let fixture = Fixture::new("opposite").await;
    let url = test_servers::services::rabbitmq::url().unwrap();
    let other =
        Queue::on(&url, fixture.queue.consumer(), &format!("{}.other", fixture.queue.consumer())).await;
    let start = async |subscription: &Subscription| {
        let consumer =
            fixture.consumer(inserting_handler()).max_batch(50).max_wait(Duration::from_millis(20));
        consumer.start(fixture.queue.broker.clone(), subscription.clone()).await.unwrap()
    };
    let running = [start(&fixture.queue.subscription).await, start(&other.subscription).await];
    let end = Instant::now() + Duration::from_secs(10);
    let mut all = Vec::new();
    while Instant::now() < end {
        let first = all.len();
        all.extend((first..first + 400).map(|n| format!("evt-{n:06}")));
        let forwards = &all[first..];
        tokio::join!(fixture.queue.publish(forwards), other.publish(forwards.iter().rev()));
    }
    let outcomes = || fixture.outcomes("applied") + fixture.outcomes("duplicate");
    until("both instances have every message", TIMEOUT, || async {
        if outcomes() >= 2 * all.len() as u64 { Ok(()) } else { Err(format!("{} outcomes", outcomes())) }
    })
    .await;
    fixture.finish_clean(running, &all).await;
    other.wait_until_empty().await;
    assert_eq!(fixture.faults("conflict"), 0, "ordered claims must not deadlock");
    assert_eq!(outcomes(), 2 * all.len() as u64);
    assert_eq!(fixture.outcomes("applied"), all.len() as u64);
}
