//! The claim of the next message, sent with COMMIT.

use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{Failure, RetryPolicy};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session as _;
use aftercommit_sql::PgInbox;
use aftercommit_sql::driver::PgSession;

use super::{billing, id, shared_sandbox, store};
use crate::database::{Database, SqlStore as _};
use crate::harness::{Harness, Mode, billing_orders, message, stop};

/// Commits the claim of `current`, and returns whether `next` was claimed with it.
async fn commit(session: &mut PgSession, current: &str, next: &str) -> bool {
    let current = id(current);
    assert_eq!(session.begin_and_claim(&billing(), &[&current]).await.unwrap(), [true]);
    session.commit_and_claim(&billing(), &[&current], &mut || Some(id(next).into())).await.unwrap()
}

async fn recorded(store: &PgInbox, condition: &str) -> Vec<String> {
    let schema = store.schema().await.unwrap();
    let sql = format!("SELECT message_id FROM {schema}.inbox_messages WHERE {condition} ORDER BY 1");
    sqlx::query_scalar(sqlx::AssertSqlSafe(sql)).fetch_all(store.pool()).await.unwrap()
}

#[tokio::test]
async fn claim_ahead_commits_only_with_its_own_transaction() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options()).await;
    let mut session = store.open().await.unwrap();
    assert!(commit(&mut session, "a", "b").await);
    assert_eq!(recorded(&store, "true").await, ["a"]);
    assert!(commit(&mut session, "b", "a").await);
    assert_eq!(session.begin_and_claim(&billing(), &[&id("a")]).await.unwrap(), [false]);
    session.rollback().await.unwrap();
    assert!(commit(&mut session, "c", "rolled back").await);
    session.rollback().await.unwrap();
    assert!(commit(&mut session, "d", "crashed").await);
    session.discard();
    assert_eq!(recorded(&store, "true").await, ["a", "b", "c", "d"]);
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn failed_claim_ahead_does_not_fail_the_commit() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options().lock_timeout(Duration::from_millis(50)).unwrap()).await;
    let (mut session, mut other) = (store.open().await.unwrap(), store.open().await.unwrap());
    other.begin_and_claim(&billing(), &[&id("b")]).await.unwrap();
    assert!(!commit(&mut session, "a", "b").await);
    other.rollback().await.unwrap();
    assert!(commit(&mut session, "b", "c").await);
    drop((session, other));
    assert_eq!(recorded(&store, "true").await, ["a", "b"]);
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn backlog_claimed_ahead_keeps_key_order_with_retries_and_duplicates() {
    let database = Database::postgres().await;
    database.store.execute("ALTER TABLE {s}.inbox_messages ADD query text DEFAULT current_query()").await;
    let retry = RetryPolicy::new([Duration::from_millis(20); 3]).unwrap().blocking_keys();
    let subscription = billing_orders().with_retry(retry);
    for subscription in [subscription.clone(), subscription.failures_in_database()] {
        let harness = Harness::new(&database, subscription).await;
        let keys = ["a", "b", "c", "d", "e", "f"];
        // Each fifth message is sent twice.
        let numbers = (0..20).flat_map(|number| vec![number; if number % 5 == 0 { 2 } else { 1 }]);
        harness.send(numbers.flat_map(|number| keys.map(|key| message(key, number)))).await;
        for body in ["a-3", "b-3", "c-11"] {
            harness.recorder.fail(body, 2, Failure::transient);
        }
        let running = harness.start(harness.consumer(Mode::Single).await.lanes(2)).await;
        harness.expect(120, &[]).await;
        stop(running).await;
        assert_eq!(harness.recorder.succeeded().len(), 120);
        for key in keys {
            assert_eq!(harness.recorder.order_of(key), Vec::from_iter(0..20), "{key}");
        }
        assert!(!recorded(&database.store, "query LIKE '%COMMIT;%'").await.is_empty());
    }
    database.remove().await;
}
