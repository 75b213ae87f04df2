//! How much of the failure table a lease reads.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::poll::Pacer;
use aftercommit_conformance::store::StoreSandbox as _;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::failures::{Record, Scope};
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
    let (table, mut report) = (store.failure_store().unwrap(), sandbox.server().connect().await.unwrap());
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
