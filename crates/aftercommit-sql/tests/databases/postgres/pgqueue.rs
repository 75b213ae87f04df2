//! The broker in PostgreSQL, beyond the contract suite.

mod moving;
mod private_server;
mod publishing;
mod takeover;

use std::collections::BTreeSet;
use std::ops::Range;

use aftercommit_core::{
    Broker as _, Delivery, Destination, Message, Outgoing, PublishError, Publisher, Severity, Source,
    SourceState, Subscription,
};
use aftercommit_sql::pgqueue::{Config, PgQueue};
use futures_util::future::{join_all, try_join_all};
use sqlx::{AssertSqlSafe, Row as _};
use test_support::broker::{TIMEOUT, ack, send, take, take_one};
use test_support::until::until;

use super::{shared_sandbox, within};
use crate::sandbox::postgres::Sandbox;

fn orders() -> Subscription {
    Subscription::topic("shipping", "orders").unwrap().ordered()
}

async fn connect(url: &str) -> PgQueue {
    PgQueue::connect(Config::new(url).unwrap()).await.unwrap()
}

/// `settings` are further query keys.
async fn connect_to(sandbox: &Sandbox, settings: &str) -> PgQueue {
    connect(&format!(
        "{}?schema={}&{settings}",
        test_servers::services::postgres::url().unwrap(),
        sandbox.schema()
    ))
    .await
}

async fn declared(sandbox: &Sandbox, settings: &str) -> PgQueue {
    let queue = connect_to(sandbox, settings).await;
    queue.declare(&orders()).await.unwrap();
    queue
}

async fn publish(publisher: &dyn Publisher, numbers: Range<u32>) {
    let send = |number: u32| {
        publisher.publish(Outgoing::new(Destination::new("orders"), Message::new(number.to_string())))
    };
    // `try_join_all` polls only a few futures in their order.
    for chunk in Vec::from_iter(numbers).chunks(25) {
        try_join_all(chunk.iter().copied().map(send)).await.unwrap();
    }
}

fn number(delivery: &Delivery) -> u32 {
    std::str::from_utf8(delivery.message.body.as_deref().unwrap()).unwrap().parse().unwrap()
}

/// Receives and acknowledges this many messages.
async fn consume(source: &mut Box<dyn Source>, count: usize) -> Vec<u32> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let batch =
            within(TIMEOUT, "a message", source.recv(count - numbers.len())).await.unwrap().into_vec();
        numbers.extend(batch.iter().map(number));
        try_join_all(batch.into_iter().map(ack)).await.unwrap();
    }
    numbers
}

async fn count(sandbox: &Sandbox, sql: &str) -> i64 {
    let sql = AssertSqlSafe(sql.replace("{s}", sandbox.schema()));
    sqlx::raw_sql(sql).fetch_one(&mut sandbox.observe().await.unwrap()).await.unwrap().get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_but_a_declaration_creates_the_tables() {
    let sandbox = shared_sandbox().await;
    let queue = connect_to(&sandbox, "").await;
    let findings = queue.diagnose(&orders()).await.unwrap();
    assert!(
        findings.iter().any(|it| it.severity == Severity::Refuse && it.fix().contains("migrate")),
        "{findings:?}"
    );
    assert_eq!(queue.source_state(&orders()).await.unwrap(), SourceState::Missing);
    let publisher = queue.publisher().await.unwrap();
    let refused = send(&*publisher, Destination::new("orders"), Message::new("0")).await;
    assert!(matches!(refused, Err(PublishError::Refused { later: true, .. })), "{refused:?}");
    let mut without_migration = orders();
    without_migration.migrates_broker = false;
    assert!(
        queue.declare(&without_migration).await.unwrap_err().to_string().contains("migrating is disabled")
    );
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = '{s}' AND tablename LIKE 'aftercommit%'";
    assert_eq!(count(&sandbox, tables).await, 0);

    let instances = join_all((0..3).map(|_| declared(&sandbox, ""))).await;
    assert_eq!(instances[0].check(&orders()).await.unwrap(), []);
    publish(&*publisher, 0..1).await;
    assert_eq!(queue.lag(&orders()).await.unwrap(), Some(1));

    sandbox.execute("ALTER TABLE {s}.aftercommit_queue_messages SET UNLOGGED").await.unwrap();
    assert!(queue.publisher().await.err().unwrap().to_string().contains("SET LOGGED"));
    sandbox.execute("UPDATE {s}.aftercommit_queue_broker SET version = 2").await.unwrap();
    assert!(queue.check(&orders()).await.unwrap_err().to_string().contains("run a newer program"));
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_of_the_first_release_gain_owners_and_keep_their_messages() {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "").await;
    let as_released = "ALTER TABLE {s}.aftercommit_queue_queues DROP owner, DROP owned_until, DROP prefetch";
    sandbox.execute(as_released).await.unwrap();
    publish(&*queue.publisher().await.unwrap(), 0..2).await;
    let mut without_migration = orders();
    without_migration.migrates_broker = false;
    let refusal = queue.declare(&without_migration).await.unwrap_err().to_string();
    assert!(refusal.contains("earlier release") && refusal.contains("aftercommit migrate"), "{refusal}");
    assert!(queue.migrate().await.unwrap());
    assert!(!queue.migrate().await.unwrap());
    assert_eq!(consume(&mut queue.source(&orders()).await.unwrap(), 2).await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_skip_deleted_rows_beside_a_snapshot_and_no_concurrent_publish() {
    const EACH: u32 = 1000;
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "options=-c%20default_transaction_isolation%3Dserializable").await;
    let mut snapshot = sandbox.observe().await.unwrap();
    sqlx::raw_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").execute(&mut snapshot).await.unwrap();
    let producer = async |index: u32| {
        let publisher = connect_to(&sandbox, "").await.publisher().await.unwrap();
        publish(&*publisher, index * EACH..(index + 1) * EACH).await;
    };
    let mut source = queue.source(&orders()).await.unwrap();
    let (_, received) = tokio::join!(join_all((0..3).map(producer)), consume(&mut source, 3 * EACH as usize));
    for index in 0..3 {
        let own = received.iter().copied().filter(|number| number / EACH == index);
        assert!(own.eq(index * EACH..(index + 1) * EACH), "publisher {index}");
    }
    assert_eq!(count(&sandbox, "SELECT count(*) FROM {s}.aftercommit_queue_messages").await, 0);

    // The head has followed the consumer.
    let head = "SELECT head FROM {s}.aftercommit_queue_queues";
    let before = count(&sandbox, head).await;
    publish(&*queue.publisher().await.unwrap(), 0..1300).await;
    let oldest = count(&sandbox, "SELECT min(position) FROM {s}.aftercommit_queue_messages").await;
    consume(&mut source, 1300).await;
    assert!(0 < before && before < oldest && oldest <= count(&sandbox, head).await);
}

/// As after a failover to a server whose clock is behind.
#[tokio::test(flavor = "multi_thread")]
async fn positions_ahead_of_the_clock_lose_and_reorder_nothing() {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "").await;
    let publisher = queue.publisher().await.unwrap();
    publish(&*publisher, 0..2).await;
    sandbox.execute("UPDATE {s}.aftercommit_queue_messages SET position = position + 3600e6").await.unwrap();
    publish(&*publisher, 2..4).await;
    let mut source = queue.source(&orders()).await.unwrap();
    assert_eq!(consume(&mut source, 4).await, [0, 1, 2, 3]);
    publish(&*publisher, 4..6).await;
    assert_eq!(consume(&mut source, 2).await, [4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn publish_notifies_the_sources_of_other_processes() {
    let sandbox = shared_sandbox().await;
    let publisher = declared(&sandbox, "").await.publisher().await.unwrap();
    let name = format!("{}_consumer", sandbox.schema());
    let mut source = connect_to(&sandbox, &format!("poll=60000&application_name={name}"))
        .await
        .source(&orders())
        .await
        .unwrap();
    let listeners = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{name}' AND query LIKE 'LISTEN%'"
    );
    until("the source listens", TIMEOUT, || async { count(&sandbox, &listeners).await == 1 }).await;
    let mut listener =
        sqlx::postgres::PgListener::connect(&test_servers::services::postgres::url().unwrap()).await.unwrap();
    listener.listen("aftercommit").await.unwrap();
    publish(&*publisher, 0..1).await;
    let table = format!("{}.aftercommit_queue_messages\n", sandbox.schema());
    while !within(TIMEOUT, "a notification", listener.recv()).await.unwrap().payload().starts_with(&table) {}
    assert_eq!(number(&take_one(&mut source).await), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_odd_message_does_not_fail_its_batch() {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "").await;
    let publisher = queue.publisher().await.unwrap();
    let keys = ["a\0b", "it's", "{\"a\",b}", "\\", "$1", "NULL", ""];
    let to = |key| Destination::new("orders").with_routing_key(key);
    let sent = keys.map(|key| send(&*publisher, to(key), Message::new(key).with_key(key)));
    let (missing, sent) =
        tokio::join!(send(&*publisher, Destination::new("a\0b"), Message::new("")), try_join_all(sent));
    assert!(
        matches!(missing, Err(PublishError::Refused { later: true, .. })) && sent.is_ok(),
        "{missing:?} {sent:?}"
    );
    let received = take(&mut queue.source(&orders()).await.unwrap(), keys.len()).await;
    let parts = received.iter().map(|it| {
        let Message { origin, key, body, .. } = &*it.message;
        assert!(
            key == body && body.as_deref() == origin.routing_key.as_deref().map(str::as_bytes),
            "{origin:?}"
        );
        origin.routing_key.as_deref().unwrap()
    });
    assert_eq!(BTreeSet::from_iter(parts), BTreeSet::from(keys));
}

#[tokio::test(flavor = "multi_thread")]
async fn running_publisher_follows_odd_patterns_as_they_are_bound_and_unbound() {
    let sandbox = shared_sandbox().await;
    let queue = connect_to(&sandbox, "").await;
    let publisher = queue.publisher().await.unwrap();
    // A backtracking matcher would try every division of the key among these wildcards.
    let many_wildcards = ("#.a.".repeat(40) + "b", "a.".repeat(120) + "b");
    let quotes = (r#"{"it's",\}.*"#.to_owned(), r#"{"it's",\}.b"#.to_owned());
    for (pattern, key) in [many_wildcards, quotes] {
        let audit = Subscription::new("audit", "audit").unwrap().with_binding("orders", pattern);
        let is_routed = async |key: &str| match send(
            &*publisher,
            Destination::new("orders").with_routing_key(key),
            Message::new(""),
        )
        .await
        {
            Err(PublishError::Unroutable { .. }) => false,
            sent => sent.map(|_| true).unwrap(),
        };
        queue.declare(&audit).await.unwrap();
        assert!(is_routed(&key).await && !is_routed(&format!("{key}.c")).await, "{key}");
        queue.unbind(&audit, &audit.bindings[0]).await.unwrap();
        assert!(!is_routed(&key).await, "{key}");
    }
    assert_eq!(count(&sandbox, "SELECT count(*) FROM {s}.aftercommit_queue_messages").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn retiring_deletes_a_backlog_that_needs_several_statements() {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "").await;
    let backlog = "INSERT INTO {s}.aftercommit_queue_messages (queue, position, envelope) \
        SELECT 'orders.shipping', generate_series(1, 10001), ''";
    sandbox.execute(backlog).await.unwrap();
    queue.retire(&orders()).await.unwrap();
    assert_eq!(count(&sandbox, "SELECT count(*) FROM {s}.aftercommit_queue_messages").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_closes_only_without_a_publisher_or_a_queue_that_stays() {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "").await;
    queue.declare(&Subscription::topic("billing", "orders").unwrap()).await.unwrap();
    let publisher = queue.publisher().await.unwrap();
    let close = async |name| queue.handover().unwrap().close(&[name]).await.unwrap();
    let obstacle = close("orders.shipping").await.unwrap();
    assert!(
        obstacle.contains("still publish") && obstacle.contains("queues: orders.billing ("),
        "{obstacle}"
    );
    assert!(!close("orders.billing").await.unwrap().contains("queues"));
    publish(&*publisher, 0..1).await;

    // The publisher's process was frozen.
    until("the broker is closed", TIMEOUT, || async {
        sandbox.execute("UPDATE {s}.aftercommit_queue_publishers SET seen_at = '2000-01-01'").await.unwrap();
        close("orders.billing").await.is_none()
    })
    .await;
    let late = send(&*publisher, Destination::new("orders"), Message::new("1")).await.unwrap_err();
    assert!(late.is_retryable() && late.to_string().contains("closed to publishers"), "{late}");
    assert!(queue.publisher().await.is_err());
    assert_eq!(queue.lag(&orders()).await.unwrap(), Some(1));
}
