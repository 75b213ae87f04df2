//! Ordered services on PostgreSQL's queue: behind a pooler, across a failover, and on their way to another broker.

mod moves;
mod servers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit::Service;
use aftercommit_core::{BoxError, Destination, Failure, Message, RetryPolicy, Subscription};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::{Consumer, Handled, typed_fn};
use aftercommit_outbox::Event;
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Row as _};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const KEYS: u32 = 8;

/// An event is its key's number, and its own number within that key.
async fn handle(
    db: &mut PgConnection,
    &(key, sequence): &(i32, i64),
    _: &Message,
) -> Result<Handled, Failure> {
    let sql = format!(
        "INSERT INTO handled (key, sequence) VALUES ({key}, {sequence}); SELECT is_poison FROM broken WHERE key = {key}"
    );
    match sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(db).await?.first().map(|row| row.get(0)) {
        Some(true) => Err(Failure::poison("planned")),
        Some(false) => Err(Failure::transient("planned")),
        None => Ok(Handled::Applied),
    }
}

/// One service's database, with a producer that appends to its outbox.
struct Shop {
    url: String,
    topic: String,
    store: PgInbox,
    rounds: Arc<AtomicU32>,
    stop: CancellationToken,
    producer: JoinHandle<()>,
}

impl Shop {
    /// `url` selects a schema or database of the test's own.
    async fn open(url: String) -> Self {
        let store = PgInbox::connect(&url).await.unwrap();
        store.migrate().await.unwrap();
        let tables = "CREATE TABLE handled (number bigserial, key integer, sequence bigint); \
            CREATE TABLE broken (key integer, is_poison boolean)";
        sqlx::raw_sql(tables).execute(store.pool()).await.unwrap();
        let topic = format!("orders-{}", unique_suffix());
        let rounds = Arc::default();
        let stop = CancellationToken::new();
        let producer = tokio::spawn(produce(store.clone(), topic.clone(), Arc::clone(&rounds), stop.clone()));
        Self { url, topic, store, rounds, stop, producer }
    }

    fn orders(&self) -> Subscription {
        let retry = RetryPolicy::new([Duration::from_secs(5); 25]).unwrap();
        Subscription::topic("shipping", &self.topic).unwrap().ordered().with_retry(retry)
    }

    async fn service(&self, broker: &str) -> Service<PgInbox> {
        self.without_consumers(broker).await.consumer_with(self.orders(), consumer)
    }

    /// Each instance has its own pool.
    async fn without_consumers(&self, broker: &str) -> Service<PgInbox> {
        let service = Service::new(PgInbox::connect(&self.url).await.unwrap(), broker);
        // The events of a failed publish wait for their lease.
        let service = service
            .relay_with(|relay| relay.publish_within(Duration::from_secs(10)).lease(Duration::from_secs(25)));
        service.shutdown_on(std::future::pending())
    }

    async fn run(&self, sql: &str) {
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(self.store.pool()).await.unwrap();
    }

    async fn until(&self, condition: &str) {
        let holds = || async {
            let rows = sqlx::raw_sql(AssertSqlSafe(format!("SELECT WHERE (SELECT {condition})")))
                .fetch_all(self.store.pool())
                .await;
            rows.is_ok_and(|rows| !rows.is_empty())
        };
        until(condition, TIMEOUT, holds).await;
    }

    /// Waits until events that are appended from now on have been handled.
    async fn expect_progress(&self) {
        let round = self.rounds.load(Ordering::Relaxed) + 5;
        self.until(&format!("max(sequence) > {round} FROM handled")).await;
    }

    /// Stops the producer, and expects one effect of each event, in the order of its key.
    async fn expect_each_event_once_in_order(&mut self) {
        self.stop.cancel();
        (&mut self.producer).await.unwrap();
        let rounds = self.rounds.load(Ordering::Relaxed);
        self.until(&format!("count(*) >= {} FROM handled", rounds * KEYS)).await;
        let mut by_key = BTreeMap::<i32, Vec<i64>>::new();
        for row in sqlx::raw_sql("SELECT key, sequence FROM handled ORDER BY number")
            .fetch_all(self.store.pool())
            .await
            .unwrap()
        {
            by_key.entry(row.get(0)).or_default().push(row.get(1));
        }
        assert_eq!(by_key.len(), KEYS as usize);
        for (key, sequences) in by_key {
            assert_eq!(sequences, Vec::from_iter(1..=i64::from(rounds)), "key {key}");
        }
        self.until("count(*) = 0 FROM inbox_failures").await;
    }
}

/// Appends one event for each key in every round.
async fn produce(store: PgInbox, topic: String, rounds: Arc<AtomicU32>, stop: CancellationToken) {
    let append = async |round: u32| {
        let mut transaction = store.begin().await?;
        // A commit whose response was lost may have happened.
        let known = format!("SELECT FROM outbox_events WHERE sequence = {round}");
        if !sqlx::raw_sql(AssertSqlSafe(known)).fetch_all(&mut *transaction).await?.is_empty() {
            return Ok(());
        }
        for key in 0..KEYS {
            let message = Message::new(format!("[{key},{round}]")).with_id(format!("{key}-{round}"));
            let event = Event::new(Destination::new(&topic), message).unwrap();
            store.outbox().append(&mut transaction, &event.in_sequence(key, round).unwrap()).await?;
        }
        Ok::<_, BoxError>(transaction.commit().await?)
    };
    let mut interval = tokio::time::interval(Duration::from_millis(100));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(interval.tick()).await.is_some() {
        if append(rounds.load(Ordering::Relaxed) + 1).await.is_ok() {
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn consumer(store: PgInbox) -> Consumer<PgInbox> {
    Consumer::new(store, typed_fn(handle)).accept_mixed_types()
}
