//! Lost connections and exhausted pools.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Message;
use aftercommit_end_to_end::database::{SHORT_WAIT, effect};
use aftercommit_end_to_end::node;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::{Handled, handler_fn};
use aftercommit_sql::PgInbox;
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnection, PgPool, PgPoolOptions, Postgres};
use test_servers::services::postgres::Shutdown;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout;

use super::fixture::{Fixture, id, ids, inserting_handler, short_retries};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_under_load_costs_no_attempt() {
    let node = node::postgres("").await;
    let fixture = Fixture::on(&node.url(), "restart").await;
    // Slow enough to be running when the server stops.
    let handler = handler_fn(|db: &mut PgConnection, message: &Message| {
        Box::pin(async move {
            effect(db, id(message), "").await?;
            sqlx::query("SELECT pg_sleep(0.01)").execute(db).await?;
            Ok(Handled::Applied)
        })
    });
    let running = fixture.start(fixture.consumer(handler)).await;
    let ids = ids(900);
    for (part, how) in ids.chunks(300).zip([Some(Shutdown::Fast), Some(Shutdown::Immediate), None]) {
        let (last, load) = part.split_last().unwrap();
        let before = fixture.db.number("SELECT count(*) FROM effects").await;
        let publishing = fixture.queue.publish(load);
        let restarting = async {
            until_more_than(&fixture, before).await;
            node.call(move |node| how.map_or_else(|| node.kill(), |how| node.stop(how))).await;
            // The consumer needs a message to notice the outage.
            fixture.queue.publish([last]).await;
            fixture.wait_for_database_health(false, &running).await;
            assert!(running.health().is_alive(), "an outage must not fail liveness");
            node.call(|node| node.start_again()).await;
            fixture.wait_for_database_health(true, &running).await;
        };
        tokio::join!(publishing, restarting);
    }
    fixture.finish_clean([running], &ids).await;
}

async fn until_more_than(fixture: &Fixture, before: i64) {
    let more = async { while fixture.db.number("SELECT count(*) FROM effects").await <= before {} };
    timeout(TIMEOUT, more).await.expect("consumption continues");
}

/// The backend dies while the handler is between two statements, and right after its last one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backend_killed_during_a_transaction_costs_no_attempt() {
    let fixture = Fixture::new("backend").await;
    // The backend pid of the waiting handler; reset to 0 for the next one.
    let (inside, mut seen) = watch::channel(0);
    let inside = Arc::new(inside);
    let reset = Arc::clone(&inside);
    let resume = Arc::new(Notify::new());
    let released = Arc::clone(&resume);
    let handler = handler_fn(move |db: &mut PgConnection, message: &Message| {
        let (inside, released) = (Arc::clone(&inside), Arc::clone(&released));
        Box::pin(async move {
            effect(db, id(message), "").await?;
            if *inside.borrow() == 0 {
                let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut *db).await?;
                inside.send_replace(pid);
                released.notified().await;
                if id(message).ends_with('0') {
                    sqlx::query("SELECT 1").execute(db).await?;
                }
            }
            Ok(Handled::Applied)
        })
    });
    let running = fixture.start(fixture.consumer(handler).lanes(1)).await;
    let ids = ids(2);
    for id in &ids {
        reset.send_replace(0);
        fixture.queue.publish([id]).await;
        let pid = *timeout(TIMEOUT, seen.wait_for(|pid| *pid != 0)).await.unwrap().unwrap();
        let killed =
            fixture.db.number(&format!("SELECT pg_terminate_backend({pid}, 60000)::int::bigint")).await;
        assert_eq!(killed, 1);
        resume.notify_one();
        fixture.db.expect_one_effect_each(&ids[..=usize::from(id == &ids[1])], TIMEOUT).await;
    }
    assert!(fixture.faults("unavailable") >= 1);
    fixture.finish_clean([running], &ids).await;
}

/// Other users take the whole pool while the consumer is idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pool_exhausted_by_the_application_is_back_pressure() {
    let fixture = Fixture::new("pool").await;
    let pool = fixture.db.short_wait_pool(4);
    let running = until("the consumer starts", TIMEOUT, || async {
        let inbox = PgInbox::with_options(pool.clone(), fixture.db.options());
        let subscription = fixture.queue.subscription.clone().with_retry(short_retries());
        let starting = fixture.lanes_only(inbox).start(fixture.queue.broker.clone(), subscription);
        starting.await.map_err(|error| error.to_string())
    })
    .await;
    let mut held = Vec::new();
    for _ in 0..4 {
        held.push(timeout(TIMEOUT, take(pool.clone())).await.unwrap());
    }
    let ids = ids(50);
    fixture.queue.publish(&ids).await;
    fixture.wait_for_database_health(false, &running).await;
    let (applied, faults) =
        (fixture.db.number("SELECT count(*) FROM effects").await, fixture.faults("unavailable"));
    // Longer than the acquire timeout, so a consumer that counted it as an attempt would have done so by now.
    tokio::time::sleep(SHORT_WAIT + Duration::from_secs(1)).await;
    assert!(!running.health().is_ready() && running.health().is_alive());
    assert_eq!(fixture.db.number("SELECT count(*) FROM effects").await, applied);
    assert!(faults >= 1);
    fixture.db.assert_no_failed_attempts().await;
    drop(held);
    fixture.finish_clean([running], &ids).await;
    assert!(timeout(TIMEOUT, pool.acquire()).await.unwrap().is_ok(), "the pool must stay open");
}

async fn take(pool: PgPool) -> PoolConnection<Postgres> {
    loop {
        if let Ok(conn) = pool.acquire().await {
            return conn;
        }
    }
}

#[tokio::test]
async fn four_lanes_on_a_pool_of_four_are_refused() {
    let fixture = Fixture::new("lanes").await;
    let inbox = PgInbox::with_options(fixture.db.pool(4), fixture.db.options());
    let consumer = fixture.consumer_on(inbox, inserting_handler()).lanes(4);
    let started = consumer.start(fixture.queue.broker.clone(), fixture.queue.subscription.clone()).await;
    let error = started.unwrap_err();
    assert!(!error.is_retryable());
    let text = error.to_string();
    assert!(text.contains("lanes") && text.contains("is 4") && text.contains("maximum is 2"), "{text}");
}

/// Concurrent handlers never exceed the lanes, and the application can still use the pool.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_in_flight_never_exceed_the_lanes() {
    let fixture = Fixture::new("flight").await;
    let permits = Arc::new(Semaphore::new(2));
    let handler = handler_fn(move |db: &mut PgConnection, message: &Message| {
        let permits = Arc::clone(&permits);
        Box::pin(async move {
            let _one =
                permits.try_acquire().map_err(|_| aftercommit_core::Failure::poison("a third handler"))?;
            sqlx::query("SELECT pg_sleep(0.002)").execute(&mut *db).await?;
            effect(db, id(message), "").await?;
            Ok(Handled::Applied)
        })
    });
    let pool = PgPoolOptions::new()
        .max_connections(4)
        .acquire_timeout(TIMEOUT)
        .connect_with(fixture.db.pool(1).connect_options().as_ref().clone())
        .await
        .unwrap();
    let running = fixture
        .start(fixture.consumer_on(PgInbox::with_options(pool.clone(), fixture.db.options()), handler))
        .await;
    let ids = ids(500);
    let own = async {
        for _ in 0..20 {
            let mut conn = pool.acquire().await.expect("a connection for the application");
            sqlx::query("SELECT 1").execute(&mut *conn).await.unwrap();
        }
    };
    tokio::join!(fixture.queue.publish(&ids), own);
    fixture.finish_clean([running], &ids).await;
}
