//! Futures dropped during a round trip to a slow database.

use std::time::Duration;

use aftercommit_core::{RetryPolicy, Subscription};
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_sql::PgInbox;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sqlx::Row;
use sqlx::postgres::PgPool;
use tokio::time::{sleep, timeout};

use super::fixture::{Fixture, ids, inserting_handler};

const SEED: u64 = 6;

/// Round trips take 400 ms and the handler deadline is 100 ms, so every call times out. Consumers on pools of two
/// connections are dropped during startup, dropped while running or shut down, fifty times at random offsets. The pools
/// must remain usable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_future_leaves_no_connection_inside_a_transaction() {
    let fixture = Fixture::new("cancelled").await;
    let (proxy, db) = fixture.proxied().await;
    let early: Vec<_> = (0..20).map(|n| format!("early-{n}")).collect();
    fixture.queue.publish(&early).await;
    proxy.latency(Duration::from_millis(200));
    let pools: Vec<_> = (0..5).map(|_| db.short_wait_pool(2)).collect();
    join_all(pools.iter().zip(0..).map(|(pool, n)| interrupt(&fixture, pool, n))).await;
    proxy.latency(Duration::ZERO);

    let mut running = Vec::new();
    for pool in &pools {
        // Dropped consumers may still hold the pool's connections.
        let start = || async {
            let starting = consumer(&fixture, pool).start(fixture.queue.broker.clone(), retrying(&fixture));
            starting.await.map_err(|error| error.to_string())
        };
        running.push(until("a consumer starts on the same pool", TIMEOUT, start).await);
    }
    let late = ids(100);
    fixture.queue.publish(&late).await;
    let all: Vec<_> = early.into_iter().chain(late).collect();
    fixture.finish(running, &all).await;
    fixture.queue.wait_for_dead_letters(0).await;
    assert_eq!(fixture.log_lines("25P02").await, Vec::<String>::new());
    for pool in &pools {
        let acquire = || async { pool.acquire().await.map_err(|error| error.to_string()) };
        let mut conn = until("a connection", TIMEOUT, acquire).await;
        // In a simple query the two are equal unless the transaction began earlier.
        let row = sqlx::raw_sql("SELECT now() <> statement_timestamp()").fetch_one(&mut *conn).await.unwrap();
        let inside: bool = row.get(0);
        assert!(!inside, "the pool was left with a connection inside a transaction");
    }
}

fn consumer(fixture: &Fixture, pool: &PgPool) -> aftercommit_inbox::Consumer<PgInbox> {
    let inbox = PgInbox::with_options(pool.clone(), fixture.db.options());
    let consumer = fixture.consumer_on(inbox, inserting_handler()).shutdown_timeout(TIMEOUT);
    consumer.deadline(Some(Duration::from_millis(100)))
}

/// Enough retries that no message is dead-lettered.
fn retrying(fixture: &Fixture) -> Subscription {
    let often = RetryPolicy::new(vec![Duration::from_millis(10); 10_000]).unwrap();
    fixture.queue.subscription.clone().with_retry(often)
}

async fn interrupt(fixture: &Fixture, pool: &PgPool, number: u64) {
    let mut rng = StdRng::seed_from_u64(SEED + number);
    for round in 0..10 {
        let offset = Duration::from_millis(rng.random_range(0..4000));
        let starting = consumer(fixture, pool).start(fixture.queue.broker.clone(), retrying(fixture));
        // A timeout drops the startup future.
        let Ok(started) = timeout(offset, starting).await else { continue };
        let Ok(running) = started else { continue };
        sleep(Duration::from_millis(rng.random_range(0..2000))).await;
        if round % 2 == 0 {
            running.until(async {}).await.unwrap();
        }
    }
}
