//! The relay's statements read only the rows that they change, whatever the table's statistics say.

use std::time::Duration;

use aftercommit_conformance::driver::poll::Pacer;
use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_outbox::driver::{ClaimRequest, Token};
use aftercommit_outbox::{Orders, OutboxStore as _};
use aftercommit_sql::{PgInboxOptions, PgOutbox};
use sqlx::ConnectOptions as _;

use super::{settled_statistic, shared_sandbox, store, within};
use crate::producer_store::publish_ids;
use crate::sandbox::postgres::Sandbox;

const BACKLOG: i64 = 5000;
const READ: &str = "SELECT n_tup_upd, seq_tup_read + (SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes AS i \
    WHERE i.relid = t.relid) FROM pg_stat_user_tables AS t WHERE schemaname = $1 AND relname = 'outbox_events'";

async fn relay_one(outbox: &PgOutbox, number: u64) {
    let (token, orders) = (Token::new("relay", number), Orders::default());
    let events = outbox.claim(&token, Duration::from_secs(60), &ClaimRequest::new(1, &orders)).await.unwrap();
    assert_eq!(outbox.renew(&token, &[&events[0].id], Duration::from_secs(60)).await.unwrap(), 1);
    assert_eq!(outbox.complete(&token, &[&events[0].id]).await.unwrap(), 1);
}

/// Closes the outbox, and returns how many rows and index entries it has read, once its `updates` are counted.
async fn rows_read(sandbox: &Sandbox, outbox: &PgOutbox, updates: i64) -> i64 {
    // A backend reports its counters at the latest when it exits.
    outbox.pool().close().await;
    settled_statistic(sandbox, READ, |updated| updated >= updates).await
}

#[tokio::test]
async fn claim_of_ordered_events_does_not_read_the_backlog() {
    const EVENTS: i64 = 10_000;
    const MIXED: &str = "CASE WHEN n % 2 = 0 THEN n END";
    let backlogs =
        [("n % 5", "n"), ("n / 2000", "n"), ("0", "n"), ("n % 5", "NULL"), ("0", "NULL"), ("0", MIXED)];
    for (aggregate, sequence) in backlogs {
        let sandbox = shared_sandbox().await;
        let outbox = store(&sandbox, sandbox.options()).await.outbox();
        let backlog = format!(
            "ALTER TABLE {{s}}.outbox_events SET (autovacuum_enabled = off); INSERT INTO {{s}}.outbox_events \
             (destination, aggregate_id, sequence) SELECT '', {aggregate}, {sequence} FROM generate_series(1, {EVENTS}) AS n"
        );
        sandbox.execute(&backlog).await.unwrap();
        let (token, orders) = (Token::new("relay", 1), Orders::default());
        for _ in 0..3 {
            let events =
                outbox.claim(&token, Duration::from_secs(60), &ClaimRequest::new(50, &orders)).await.unwrap();
            let ids = Vec::from_iter(events.iter().map(|event| event.id.as_str()));
            assert_eq!(outbox.complete(&token, &ids).await.unwrap(), 50);
        }
        let read = rows_read(&sandbox, &outbox, 300).await;
        assert!(
            read < EVENTS / 2,
            "{read} rows were read of aggregates {aggregate} with sequence {sequence}"
        );
        sandbox.tear_down().await.unwrap();
    }
}

#[tokio::test]
async fn backlog_is_not_scanned_with_the_statistics_of_a_drained_outbox() {
    for published in [1, 500] {
        let sandbox = shared_sandbox().await;
        let options = PgInboxOptions::default().schema(sandbox.schema()).unwrap();
        let outbox = store(&sandbox, options).await.outbox();
        let history = format!(
            "ALTER TABLE {{s}}.outbox_events SET (autovacuum_enabled = off); INSERT INTO {{s}}.outbox_events \
             (destination, status, published_at) SELECT '', 'published', now() FROM generate_series(1, {published})"
        );
        sandbox.execute(&history).await.unwrap();
        sandbox.execute("VACUUM ANALYZE {s}.outbox_events").await.unwrap();
        let append = |events| {
            format!(
                "INSERT INTO {{s}}.outbox_events (destination) SELECT '' FROM generate_series(1, {events})"
            )
        };
        // The server keeps a statement's plan from its sixth call on each connection.
        for number in 0..50 {
            if number == 0 || number == 45 {
                sandbox.execute(&append(if number == 0 { 45 } else { BACKLOG })).await.unwrap();
            }
            relay_one(&outbox, number).await;
        }
        let read = rows_read(&sandbox, &outbox, 150).await;
        assert!(read < BACKLOG, "{read} rows were read after {published} published events");
        sandbox.tear_down().await.unwrap();
    }
}

#[tokio::test]
async fn empty_poll_does_not_read_the_published_events() {
    let append =
        format!("INSERT INTO {{s}}.outbox_events (destination) SELECT '' FROM generate_series(1, {BACKLOG})");
    let publish = "UPDATE {s}.outbox_events SET status = 'published', published_at = now()";
    let analyse = "ANALYZE {s}.outbox_events";
    for steps in [[analyse, &append, publish], [&append, analyse, publish], [&append, publish, analyse]] {
        let sandbox = shared_sandbox().await;
        let outbox = store(&sandbox, sandbox.options()).await.outbox();
        sandbox.execute("ALTER TABLE {s}.outbox_events SET (autovacuum_enabled = off)").await.unwrap();
        for step in steps {
            sandbox.execute(step).await.unwrap();
        }
        let orders = Orders::default();
        let mut wanted = ClaimRequest::new(1, &orders);
        wanted.is_poll = true;
        wanted.refused = Some(false);
        let scans = "SELECT seq_tup_read FROM pg_stat_user_tables WHERE schemaname = $1 AND relname = 'outbox_events'";
        for _ in 0..10 {
            assert!(
                outbox
                    .claim(&Token::new("relay", 1), Duration::from_secs(60), &wanted)
                    .await
                    .unwrap()
                    .is_empty()
            );
        }
        sandbox.execute("INSERT INTO {s}.outbox_events (destination) VALUES ('')").await.unwrap();
        relay_one(&outbox, 2).await;
        rows_read(&sandbox, &outbox, BACKLOG + 3).await;
        let mut observer = sandbox.server().connect().await.unwrap();
        let scanned: i64 =
            sqlx::query_scalar(scans).bind(sandbox.schema()).fetch_one(&mut observer).await.unwrap();
        assert_eq!(scanned, BACKLOG, "only the test's own update scans the table: {steps:?}");
        sandbox.tear_down().await.unwrap();
    }
}

#[tokio::test]
async fn backlog_beside_an_open_snapshot_does_not_reread_the_published_events() {
    const PUBLISHED: i64 = 1000;
    const QUEUES_READ: &str = "SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes \
        WHERE schemaname = $1 AND indexrelname ~ 'outbox.*(sequence|append_order)'";
    for sequence in ["n", "NULL"] {
        let sandbox = shared_sandbox().await;
        let outbox = store(&sandbox, sandbox.options()).await.outbox();
        let mut report = sandbox.server().connect().await.unwrap();
        sqlx::raw_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").execute(&mut report).await.unwrap();
        let events = format!(
            "INSERT INTO {{s}}.outbox_events (event_id, destination, aggregate_id, sequence) \
             SELECT n, '', 'a', {sequence} FROM generate_series(1, {PUBLISHED} + 20) AS n; \
             UPDATE {{s}}.outbox_events SET status = 'published', published_at = now() WHERE position <= {PUBLISHED}"
        );
        sandbox.execute(&events).await.unwrap();
        within(Duration::from_secs(60), "the writers of other tests", older_writers_ended(&sandbox)).await;
        for number in 1..=20 {
            assert_eq!(publish_ids(&outbox, 1).await, [(PUBLISHED + number).to_string()]);
        }
        sqlx::raw_sql("COMMIT").execute(&mut report).await.unwrap();
        rows_read(&sandbox, &outbox, PUBLISHED + 40).await;
        let read: i64 =
            sqlx::query_scalar(QUEUES_READ).bind(sandbox.schema()).fetch_one(&mut report).await.unwrap();
        assert!(
            (PUBLISHED..5 * PUBLISHED).contains(&read),
            "{read} entries were read with sequence {sequence}"
        );
        sandbox.tear_down().await.unwrap();
    }
}

/// A claim resumes only among events that are older than every open write transaction of the server.
async fn older_writers_ended(sandbox: &Sandbox) {
    const HAVE_ENDED: &str = "SELECT pg_snapshot_xmin(pg_current_snapshot()) > $1::text::xid8";
    let (mut db, mut pacer) = (sandbox.server().connect().await.unwrap(), Pacer::start());
    let id: String =
        sqlx::query_scalar("SELECT pg_current_xact_id()::text").fetch_one(&mut db).await.unwrap();
    while !sqlx::query_scalar::<_, bool>(HAVE_ENDED).bind(&id).fetch_one(&mut db).await.unwrap() {
        pacer.pause().await;
    }
}
