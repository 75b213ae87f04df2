use std::sync::Arc;

use aftercommit_core::{BoxError, Message};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::queue::Queue;
use aftercommit_outbox::Event;
use futures_util::future::join_all;

use super::fixture::{database, received, tear_down, test_relay};

const WRITERS: i64 = 4;
const EACH: i64 = 15;

/// A deferred constraint trigger fails some of the relays' transactions at COMMIT.
const HOT: &str = "CREATE TABLE hot (n bigint NOT NULL); INSERT INTO hot VALUES (0); CREATE SEQUENCE tries; \
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
    IF nextval('tries') % 50 = 1 THEN RAISE EXCEPTION 'no' USING ERRCODE = '40001'; END IF; RETURN NULL; END $$; \
    CREATE CONSTRAINT TRIGGER late AFTER UPDATE ON outbox_events DEFERRABLE INITIALLY DEFERRED \
    FOR EACH ROW EXECUTE FUNCTION refuse()";

/// Four writers take sequence numbers from one hot row while two relays run. The default isolation is serializable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicts_lose_nothing_and_cost_no_attempt() {
    let db = database("serializable").await;
    db.run(HOT).await;
    let queue = Queue::shared(db.schema()).await;
    let strict = db.with(|server| server.options([("default_transaction_isolation", "serializable")]));
    let mut relays = Vec::new();
    for _ in 0..2 {
        relays.push(test_relay(strict.inbox().outbox()).start(Arc::clone(&queue.broker)).await.unwrap());
    }
    join_all((0..WRITERS).map(|_| write(&strict, &queue))).await;
    let all = WRITERS * EACH;
    db.wait_for_events(usize::try_from(all).unwrap(), "status = 'published' AND attempts = 0").await;
    assert!(db.number("SELECT last_value FROM tries").await > 2 * all, "no COMMIT was refused");
    tear_down(relays, &db).await;
    let ids = received(&queue, |ids| ids.len() >= usize::try_from(all).unwrap()).await;
    assert_eq!(ids, (1..=all).map(|number| number.to_string()).collect::<Vec<_>>());
}

async fn write(db: &Database, queue: &Queue) {
    let inbox = db.inbox();
    let once = async || -> Result<(), BoxError> {
        let mut transaction = inbox.pool().begin().await?;
        let number = "UPDATE hot SET n = n + 1 RETURNING n";
        let number: i64 = sqlx::query_scalar(number).fetch_one(&mut *transaction).await?;
        let mut message = Message::new("{}").with_id(number.to_string());
        message.aggregate_id = Some("hot".to_owned());
        let event = Event::new(queue.destination(), message)?.with_sequence(number)?;
        inbox.outbox().append(&mut transaction, &[event]).await?;
        Ok(transaction.commit().await?)
    };
    for _ in 0..EACH {
        // Retries the transaction, as a service would.
        while let Err(error) = once().await {
            assert!(format!("{error:?}").contains("40001"), "{error:?}");
        }
    }
}
