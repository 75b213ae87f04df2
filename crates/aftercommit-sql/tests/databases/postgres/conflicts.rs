//! Conflicting transactions, and the errors of COMMIT.

use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox;
use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use super::{billing, expect_new, id, shared_sandbox, store};
use crate::sandbox::postgres::claimed;

#[tokio::test]
async fn fixture_reads_at_read_committed_while_the_store_is_serializable() {
    let sandbox = shared_sandbox().await.serializable();
    let store = store(&sandbox, sandbox.options()).await;
    let mut session = claimed(&store, "1").await.unwrap();
    let isolation = || sqlx::query_scalar::<_, String>("SHOW transaction_isolation");
    assert_eq!(isolation().fetch_one(session.connection()).await.unwrap(), "serializable");
    assert_eq!(isolation().fetch_one(&mut sandbox.observe().await.unwrap()).await.unwrap(), "read committed");
    drop(session);
    sandbox.tear_down().await.unwrap();
}

/// The failure is raised by COMMIT itself, after the proof.
#[tokio::test]
async fn serialization_failure_at_commit_is_a_conflict() {
    let sandbox = shared_sandbox().await.serializable();
    let store = store(&sandbox, sandbox.options()).await;
    sandbox.execute("CREATE TABLE {s}.hot (owner integer, amount integer)").await.unwrap();
    let read = format!("SELECT count(*) FROM {}.hot", sandbox.schema());
    let write = format!("INSERT INTO {}.hot VALUES (1, 1)", sandbox.schema());
    let (mut first, mut second) = (claimed(&store, "1").await.unwrap(), claimed(&store, "2").await.unwrap());
    for session in [&mut first, &mut second] {
        sqlx::raw_sql(sqlx::AssertSqlSafe(read.clone())).fetch_all(session.connection()).await.unwrap();
    }
    for session in [&mut first, &mut second] {
        sqlx::raw_sql(sqlx::AssertSqlSafe(write.clone())).execute(session.connection()).await.unwrap();
    }
    second.prove(&billing(), &[&id("2")]).await.unwrap();
    first.prove(&billing(), &[&id("1")]).await.unwrap();
    first.commit().await.unwrap();
    let refused = second.commit().await.unwrap_err();
    assert_eq!(refused.fault(), Fault::Conflict, "{refused:?}");
    second.rollback().await.unwrap();
    assert!(super::handle(&mut second, "2").await, "the conflicting transaction was committed");
    drop((first, second));
    sandbox.tear_down().await.unwrap();
}

/// Counters work at any default isolation level.
#[tokio::test]
async fn counters_do_not_conflict_under_serializable_isolation() {
    let sandbox = shared_sandbox().await.serializable();
    // Leaves time for the other commits on a busy machine.
    let options = sandbox.options().lock_timeout(Duration::from_secs(60)).unwrap();
    let store = store(&sandbox, options).await;
    let lane = async || {
        let mut session = store.open().await.unwrap();
        for _ in 0..50 {
            session.record_failure(&billing(), &id("1"), "x").await.unwrap();
            session.record_start(&billing(), &id("1")).await.unwrap();
        }
    };
    tokio::join!(lane(), lane(), lane());
    let rows = sandbox.attempts().await.unwrap();
    assert_eq!((rows[0].failures, rows[0].starts), (150, 150));
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn deadlock_between_handlers_is_a_conflict() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options().lock_timeout(Duration::from_secs(60)).unwrap()).await;
    sandbox.execute("CREATE TABLE {s}.hot (k integer PRIMARY KEY, n integer); INSERT INTO {s}.hot VALUES (1, 0), (2, 0)")
        .await
        .unwrap();
    let update =
        |k: u8| sqlx::AssertSqlSafe(format!("UPDATE {}.hot SET n = n + 1 WHERE k = {k}", sandbox.schema()));
    let (mut first, mut second) = (claimed(&store, "1").await.unwrap(), claimed(&store, "2").await.unwrap());
    sqlx::raw_sql(update(1)).execute(first.connection()).await.unwrap();
    sqlx::raw_sql(update(2)).execute(second.connection()).await.unwrap();
    let (one, other) = {
        let one = sqlx::raw_sql(update(2)).execute(first.connection());
        let other = sqlx::raw_sql(update(1)).execute(second.connection());
        tokio::join!(one, other)
    };
    let error = [one, other].into_iter().find_map(Result::err).expect("neither statement deadlocked");
    assert_eq!(store.classify(&error), Some(Fault::Conflict), "{error}");
    drop((first, second));
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn lock_timeout_is_a_conflict_for_a_claim_but_not_for_a_handler() {
    let sandbox = shared_sandbox().await;
    let options = sandbox.options().lock_timeout(Duration::from_millis(100)).unwrap();
    let store = store(&sandbox, options).await;
    let first = claimed(&store, "1").await.unwrap();
    let mut second = store.open().await.unwrap();
    second.begin().await.unwrap();
    let timed_out = second.claim(&billing(), &[&id("1")]).await.unwrap_err();
    assert_eq!(timed_out.fault(), Fault::Conflict);
    second.rollback().await.unwrap();
    second.begin().await.unwrap();
    let lock = format!("INSERT INTO {}.inbox_messages VALUES ('billing', '1')", sandbox.schema());
    let handler_error =
        sqlx::raw_sql(sqlx::AssertSqlSafe(lock)).execute(second.connection()).await.unwrap_err();
    assert_eq!(store.classify(&handler_error), None, "{handler_error}");
    drop((first, second));
    sandbox.tear_down().await.unwrap();
}

/// A deferred trigger's custom code is a definite failure. As an unknown outcome, the message would be retried
/// indefinitely.
#[tokio::test]
async fn errors_raised_at_commit_are_classified_by_sqlstate() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options()).await;
    sandbox
        .execute(
            "CREATE TABLE {s}.raised (code text); \
             CREATE FUNCTION {s}.raising() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN RAISE EXCEPTION 'no' USING ERRCODE = NEW.code; END $$; \
             CREATE CONSTRAINT TRIGGER raising AFTER INSERT ON {s}.raised DEFERRABLE INITIALLY DEFERRED \
             FOR EACH ROW EXECUTE FUNCTION {s}.raising()",
        )
        .await
        .unwrap();
    for (code, fault) in [
        ("ZZ001", Fault::Refused),
        ("P0001", Fault::Refused),
        ("23505", Fault::Refused),
        ("22012", Fault::Refused),
        ("44000", Fault::Refused),
        ("40001", Fault::Conflict),
        ("40P01", Fault::Conflict),
        ("40003", Fault::Unknown),
        ("08006", Fault::Unknown),
        ("53100", Fault::Unknown),
        ("57014", Fault::Unknown),
        ("58030", Fault::Unknown),
        ("XX000", Fault::Unknown),
    ] {
        let mut session = claimed(&store, code).await.unwrap();
        let raise = format!("INSERT INTO {}.raised VALUES ('{code}')", sandbox.schema());
        sqlx::raw_sql(sqlx::AssertSqlSafe(raise)).execute(session.connection()).await.unwrap();
        session.prove(&billing(), &[&id(code)]).await.unwrap();
        let refused = session.commit().await.unwrap_err();
        assert_eq!(refused.fault(), fault, "{code}: {refused:?}");
        session.discard();
        expect_new(&store, code).await;
    }
    sandbox.tear_down().await.unwrap();
}
