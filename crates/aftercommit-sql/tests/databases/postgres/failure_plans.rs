//! How much of the failure table a lease and the status read.

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::failures::Scope;
use sqlx::ConnectOptions as _;

use super::{settled_statistic, shared_sandbox, store};
use crate::harness::{enqueue, message};
use crate::stored_failures::{hourly, orders, request};

const READ: &str = "SELECT n_tup_del, (SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes AS i \
    WHERE i.relid = t.relid AND indexrelname ~ 'key_id') FROM pg_stat_user_tables AS t WHERE schemaname = $1 AND relname = 'inbox_failures'";

#[tokio::test]
async fn lease_beside_an_open_snapshot_reads_the_handled_rows_of_its_key_once() {
    const HANDLED_PER_KEY: i64 = 200;
    const LEASES: i64 = 20;
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options()).await;
    let scope = Scope::of(&orders(hourly().blocking_keys()));
    let table = store.failure_store();
    let mut report = sandbox.server().connect().await.unwrap();
    sqlx::raw_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").execute(&mut report).await.unwrap();
    let messages = (0..400).flat_map(|n| ["a", "b", "c", "d"].map(|key| message(key, n)));
    enqueue(&store, &scope, messages).await;
    let handled = format!(
        "DELETE FROM {0}.inbox_failures WHERE split_part(message_id, '-', 2)::int < {HANDLED_PER_KEY}; \
         ANALYZE {0}.inbox_failures",
        sandbox.schema()
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(handled)).execute(store.pool()).await.unwrap();
    let mut request = request("first");
    request.limits.rows = 4;
    for _ in 0..LEASES {
        let leased = table.lease(&scope, &request).await.unwrap();
        assert_eq!((leased.keys.len(), leased.rows.len()), (1, 4));
        request.release = leased.keys.iter().map(|key| key.id).collect();
        request.handled = leased.rows.iter().map(|row| row.id).collect();
    }
    sqlx::raw_sql("COMMIT").execute(&mut report).await.unwrap();
    // A backend reports its counters at the latest when it exits.
    store.pool().close().await;
    let read =
        settled_statistic(&sandbox, READ, |deleted| deleted == 4 * (HANDLED_PER_KEY + LEASES - 1)).await;
    assert_eq!(read / (LEASES * HANDLED_PER_KEY), 1, "{read} entries were read");
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn blocked_messages_are_counted_with_a_few_lookups_for_each_key() {
    const KEYS: i64 = 300;
    const ALL_READ: &str = "SELECT sum(idx_tup_read)::bigint, sum(idx_tup_read)::bigint \
        FROM pg_stat_user_indexes WHERE schemaname = $1 AND relname = 'inbox_failures'";
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options()).await;
    let scope = Scope::of(&orders(hourly().blocking_keys()));
    let messages = (0..4).flat_map(|n| (0..KEYS).map(move |key| message(&format!("k{key}"), n)));
    enqueue(&store, &scope, messages).await;
    let fail_first = format!(
        "UPDATE {}.inbox_failures SET state = 'retrying' WHERE message_id LIKE '%-0'",
        sandbox.schema()
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(fail_first)).execute(store.pool()).await.unwrap();

    let backlogs = store.consumer_control().backlogs().await.unwrap();
    assert_eq!(backlogs.blocked.unwrap()[0].messages, 3 * KEYS.unsigned_abs());
    store.pool().close().await;
    let read = settled_statistic(&sandbox, ALL_READ, |read| read >= 4 * KEYS).await;
    assert!(read < 30 * KEYS, "{read} entries were read");
    sandbox.tear_down().await.unwrap();
}
