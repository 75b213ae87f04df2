//! Database errors and stated classes inside an application's error types.

use std::io::ErrorKind::ConnectionReset;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use aftercommit_conformance::driver::bare;
use aftercommit_core::{BoxError, Failure, FailureClass, Fault, Message, RetryPolicy};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::{Consumer, Deduplicator, Handled, InboxStore, OnceError, handler_fn};
use futures_util::future::BoxFuture;

use crate::database::{Database, HOUR, Store};
use crate::harness::{Harness, billing_orders, stop};

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct Transparent<E>(pub(crate) E);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Other(anyhow::Error);

/// These keep the `sqlx::Error` in the chain.
const WRAPPERS: [fn(sqlx::Error) -> Failure; 6] = [
    |error| anyhow::Error::from(error).into(),
    |error| anyhow::Error::from(error).context("saving").into(),
    |error| anyhow::Error::from(Failure::from(error)).into(),
    |error| BoxError::from(error).into(),
    |error| Box::new(error).into(),
    |error| Arc::new(error).into(),
];

const TRANSPARENT: [fn(sqlx::Error) -> Failure; 4] = [
    |error| Transparent(error).into(),
    |error| Other(error.into()).into(),
    |error| std::io::Error::other(error).into(),
    |error| Failure::caused_by("saving", anyhow::Error::from(error)),
];

async fn expect_conflicts(store: &impl InboxStore, mut conflict: impl AsyncFnMut() -> sqlx::Error) {
    let classify =
        |failure: Failure| store.classify(failure.source().filter(|_| !failure.is_stated()).unwrap());
    for (index, wrap) in WRAPPERS.iter().chain(&TRANSPARENT).enumerate() {
        assert_eq!(classify(wrap(conflict().await)), Some(Fault::Conflict), "wrapper {index}");
        assert_eq!(classify(wrap(sqlx::Error::RowNotFound)), None, "wrapper {index}");
    }
    for wrap in WRAPPERS {
        assert_eq!(classify(wrap(sqlx::Error::PoolTimedOut)), Some(Fault::Unavailable));
    }
}

/// `disconnect` loses the connection, and returns the driver's I/O error.
async fn expect_outage_only_if_disconnected<S: Store>(
    database: &Database<S>,
    disconnect: fn(&mut S::Connection) -> BoxFuture<'_, sqlx::Error>,
) {
    let foreign = || Failure::from(std::io::Error::from(ConnectionReset));
    let subscription = billing_orders().failures_in_database();
    // Without retries, a spent attempt is a dead letter.
    let harness = Harness::new(database, subscription.with_retry(RetryPolicy::new([]).unwrap())).await;
    let has_failed = [AtomicBool::new(false), AtomicBool::new(false)];
    let handler = handler_fn(move |db, message| {
        let is_lost = message.id.as_deref() == Some(b"lost");
        let is_rerun = has_failed[usize::from(is_lost)].swap(true, SeqCst);
        Box::pin(async move {
            match (is_rerun, is_lost) {
                (true, _) => Ok(Handled::Applied),
                (_, true) => Err(Transparent(disconnect(db).await).into()),
                _ => Err(foreign()),
            }
        })
    });
    let running = harness.start(bare(Consumer::new(database.other_store().await, handler))).await;
    harness.send([Message::new("").with_id("lost")]).await;
    harness.expect(1, &[]).await;
    harness.send([Message::new("").with_id("foreign")]).await;
    harness.expect(1, &[(State::Dead, 1)]).await;
    stop(running).await;

    let inbox = Deduplicator::builder(database.other_store().await, "hooks").start().await.unwrap();
    let lost = inbox.once::<()>("a", async |db| Err(Transparent(disconnect(db).await).into())).await;
    assert!(matches!(&lost, Err(OnceError::Store(error)) if error.fault() == Fault::Unavailable), "{lost:?}");
    assert!(matches!(inbox.once::<()>("a", async |_| Err(foreign())).await, Err(OnceError::Failed(_))));
}

macro_rules! on_server {
    ($test:ident, $server:ident, $conflict:literal, $kill:literal) => {
        #[tokio::test]
        async fn $test() {
            let database = Database::$server().await;
            let conflict =
                async || sqlx::raw_sql($conflict).execute(database.store.pool()).await.unwrap_err();
            expect_conflicts(&database.store, conflict).await;
            expect_outage_only_if_disconnected(&database, |db| {
                Box::pin(async move {
                    loop {
                        // The server reports the termination before it closes the connection.
                        if let Err(error @ sqlx::Error::Io(_)) =
                            sqlx::Executor::execute(&mut *db, $kill).await
                        {
                            return error;
                        }
                    }
                })
            })
            .await;
            database.remove().await;
        }
    };
}

on_server!(
    wrapped_errors_are_classified_on_postgres,
    postgres,
    "DO $$ BEGIN RAISE EXCEPTION 'planned' USING ERRCODE = '40001'; END $$",
    "SELECT pg_terminate_backend(pg_backend_pid())"
);
on_server!(wrapped_errors_are_classified_on_mysql, mysql, "SIGNAL SQLSTATE '40001'", "KILL CONNECTION_ID()");

#[tokio::test]
async fn wrapped_errors_are_classified_on_sqlite() {
    let database = Database::sqlite().await;
    let writer = database.store.pool().begin_with("BEGIN IMMEDIATE").await.unwrap();
    let mut other = database.store.pool().acquire().await.unwrap().detach();
    let busy = async || {
        sqlx::raw_sql("PRAGMA busy_timeout = 0; BEGIN IMMEDIATE").execute(&mut other).await.unwrap_err()
    };
    expect_conflicts(&database.store, busy).await;
    writer.rollback().await.unwrap();
    database.remove().await;
}

#[test]
fn stated_class_and_delay_survive_anyhow() {
    let stated = || Failure::invariant("no order").retry_after(HOUR);
    let error = || anyhow::Error::from(stated().with_source("no row"));
    for (failure, prefix) in [
        (Failure::from(error()), ""),
        (error().context("shipping").into(), "shipping: "),
        (Other(error()).into(), ""),
        (BoxError::from(error()).into(), ""),
        (Failure::caused_by("shipping", error()), "shipping: "),
        (anyhow::anyhow!("no row").context(stated()).context("shipping").into(), "shipping: "),
    ] {
        assert_eq!(failure.chain(), format!("{prefix}invariant: no order: no row"));
        assert_eq!(
            (failure.class(), failure.is_stated(), failure.retry_delay()),
            (FailureClass::Invariant, true, Some(HOUR))
        );
    }
    assert_eq!(Failure::from(error().context(Failure::poison("outermost"))).class(), FailureClass::Poison);
}
