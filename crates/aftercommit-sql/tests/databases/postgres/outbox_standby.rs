//! An outbox on a primary whose synchronous standby is unavailable. Nothing that permits a publish may succeed.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker as _, Fault, StoreError};
use aftercommit_memory::MemoryBroker;
use aftercommit_outbox::admin::{Batch, OutboxFilter};
use aftercommit_outbox::driver::{ClaimRequest, Token, Unsent, Verdict};
use aftercommit_outbox::{Orders, OutboxAdmin as _, OutboxStore as _, Relay};
use aftercommit_sql::{PgInbox, PgOutbox};
use futures_util::future::join_all;
use test_servers::services::postgres::Node;

use super::standby::{CANCEL, while_repeating};
use super::{lose_standby, private_sandbox};
use crate::database::{HOUR, SqlStore as _};
use crate::harness::{billing_orders, eventually};
use crate::sandbox::postgres::Sandbox;

/// The client gives up after six seconds.
async fn start() -> (Node, Sandbox, PgInbox) {
    let (node, sandbox) = private_sandbox("client_min_messages = error").await;
    let second = Duration::from_secs(1);
    let options = sandbox.options().statement_timeout(second).unwrap().lock_timeout(second / 2).unwrap();
    let store = sandbox.store_at(sandbox.server(), 20, options);
    store.migrate().await.unwrap();
    (node, sandbox, store)
}

/// Leaves the events visible and unconfirmed, as a cancelled wait does.
async fn insert(store: &PgInbox, count: usize) {
    let insert = format!(
        "BEGIN; SET LOCAL synchronous_commit = local; INSERT INTO {{s}}.outbox_events (event_id, destination, routing_key) \
         SELECT n, '', 'orders' FROM generate_series(1, {count}) AS n; COMMIT"
    );
    store.execute(&insert).await;
}

async fn claim_one(outbox: &PgOutbox, token: &Token) -> Result<usize, StoreError> {
    Ok(outbox.claim(token, HOUR, &ClaimRequest::new(1, &Orders::default())).await?.len())
}

fn expect_unconfirmed(result: Result<usize, StoreError>) {
    let error = result.unwrap_err();
    assert!(error.fault() == Fault::Unavailable && error.to_string().contains("standby"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_wait_confirms_no_change() {
    let ((node, sandbox, store), token) = (start().await, Token::new("relay", 1));
    insert(&store, 3).await;
    assert_eq!(claim_one(&store.outbox(), &token).await.unwrap(), 1);
    lose_standby(&node);
    let conn = &mut sandbox.observe().await.unwrap();
    expect_unconfirmed(while_repeating(conn, CANCEL, store.outbox().renew(&token, &["1"], HOUR)).await);
    // The second call of each kind finds the first one's result, or another event.
    let (outbox, failed) = (store.outbox(), [Unsent::new("1", Verdict::Failed, "refused")]);
    for _ in 0..2 {
        expect_unconfirmed(while_repeating(conn, CANCEL, outbox.put_back(&token, &failed)).await);
    }
    let outbox = store.outbox();
    for _ in 0..2 {
        expect_unconfirmed(while_repeating(conn, CANCEL, claim_one(&outbox, &token)).await);
    }
    let discarded =
        while_repeating(conn, CANCEL, outbox.discard(&Batch::new(OutboxFilter::default(), 10))).await;
    expect_unconfirmed(discarded.map(|entries| entries.len()));
    let left =
        format!("SELECT string_agg(status, ' ' ORDER BY position) FROM {}.outbox_events", sandbox.schema());
    assert_eq!(node.sql(&left).unwrap().trim(), "processing pending");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_server_processes_are_limited() {
    let (node, _sandbox, store) = start().await;
    lose_standby(&node);
    insert(&store, 100).await;
    let claim = async |number| claim_one(&store.outbox(), &Token::new("relay", number)).await;
    join_all((0..16).map(claim)).await.into_iter().for_each(expect_unconfirmed);
    let waiting = node.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'").unwrap();
    assert!((1..=8).contains(&waiting.trim().parse().unwrap()), "{waiting}");
}

#[tokio::test(flavor = "multi_thread")]
async fn relay_pauses_with_the_reason_and_resumes() {
    let (node, _sandbox, store) = start().await;
    lose_standby(&node);
    insert(&store, 5).await;
    let broker = MemoryBroker::new();
    broker.declare(&billing_orders()).await.unwrap();
    let (soon, second) = (Duration::from_millis(20), Duration::from_secs(1));
    let relay = Relay::new(store.outbox())
        .poll_every(soon)
        .check_every(soon)
        .publish_within(second)
        .lease(12 * second);
    let relay = relay.start(Arc::new(broker.connect())).await.unwrap();
    let names_standby =
        || relay.health().not_ready().iter().any(|reason| reason.contains("synchronous standby"));
    eventually(async || names_standby(), true).await;
    // Meanwhile the relay measures its backlog, which succeeds.
    for _ in 0..100 {
        assert_eq!(store.outbox().backlog().await.unwrap().pending, 5);
        assert!(names_standby());
    }
    assert_eq!(broker.depth("orders").unwrap().ready, 0);

    node.sql("ALTER SYSTEM RESET synchronous_standby_names").unwrap();
    node.sql("SELECT pg_reload_conf()").unwrap();
    eventually(async || broker.depth("orders").unwrap().ready, 5).await;
    eventually(async || relay.health().not_ready(), vec![]).await;
    relay.until(async {}).await.unwrap();
}
