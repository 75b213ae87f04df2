//! How much of the failure table a lease and the status read.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::poll::Pacer;
use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::failures::{Record, Scope};
use sqlx::ConnectOptions as _;

use super::{shared_sandbox, store, within};
use crate::harness::message;
use crate::stored_failures::{hourly, orders, request};

const READ: &str = "SELECT n_tup_del, (SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes AS i \
    WHERE i.relid = t.relid AND indexrelname ~ 'key_id') FROM pg_stat_user_tables AS t WHERE schemaname = $1 AND relname = 'inbox_failures'";

#[tokio::test]
async fn lease_beside_an_open_snapshot_reads_the_handled_rows_of_its_key_once() {
    const HANDLED_PER_KEY: i64 = 200;
    const LEASES: i64 = 20;
    let sandbox = shared_sandbox().await;
    let (store, scope) =
        (store(&sandbox, sandbox.options()).await, Scope::of(&orders(hourly().blocking_keys())));
    let (table, mut report) = (store.failure_store(), sandbox.server().connect().await.unwrap());
    sqlx::raw_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").execute(&mut report).await.unwrap();
    let messages = (0..400).flat_map(|n| ["a", "b", "c", "d"].map(|key| message(key, n)));
    let records = messages.map(|it| Record::new(&scope, Arc::new(it.clone()), it.resolved_id()));
    table.enqueue(&scope, &Vec::from_iter(records)).await.unwrap();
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
    let counted = async {
        let mut pacer = Pacer::start();
        loop {
            let query = sqlx::query_as::<_, (i64, i64)>(READ).bind(sandbox.schema());
            match query.fetch_one(&mut report).await.unwrap() {
                (deleted, read) if deleted == 4 * (HANDLED_PER_KEY + LEASES - 1) => return read,
                _ => pacer.pause().await,
            }
        }
    };
    let read = within(Duration::from_secs(60), "the statistics", counted).await;
    assert_eq!(read / (LEASES * HANDLED_PER_KEY), 1, "{read} entries were read");
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn blocked_messages_are_counted_with_a_few_lookups_for_each_key() {
    const KEYS: i64 = 300;
    const ALL_READ: &str = "SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes \
        WHERE schemaname = $1 AND relname = 'inbox_failures'";
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options()).await;
    let scope = Scope::of(&orders(hourly().blocking_keys()));
    let messages = (0..4).flat_map(|n| (0..KEYS).map(move |key| message(&format!("k{key}"), n)));
    let records = messages.map(|it| Record::new(&scope, Arc::new(it.clone()), it.resolved_id()));
    store.failure_store().enqueue(&scope, &Vec::from_iter(records)).await.unwrap();
    let fail_first = format!(
        "UPDATE {}.inbox_failures SET state = 'retrying' WHERE message_id LIKE '%-0'",
        sandbox.schema()
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(fail_first)).execute(store.pool()).await.unwrap();

    let backlogs = store.consumer_control().backlogs().await.unwrap();
    assert_eq!(backlogs.blocked.unwrap()[0].messages, 3 * KEYS.unsigned_abs());
    store.pool().close().await;
    let mut report = sandbox.server().connect().await.unwrap();
    let counted = async {
        let mut pacer = Pacer::start();
        loop {
            let query = sqlx::query_scalar::<_, i64>(ALL_READ).bind(sandbox.schema());
            match query.fetch_one(&mut report).await.unwrap() {
                read if read >= 4 * KEYS => return read,
                _ => pacer.pause().await,
            }
        }
    };
    let read = within(Duration::from_secs(60), "the statistics", counted).await;
    assert!(read < 30 * KEYS, "{read} entries were read");
    sandbox.tear_down().await.unwrap();
}
