//! The broker with roles, standbys and backups.

use std::process::Command;

use aftercommit_core::{Broker as _, Destination, Message, PublishError, Severity, Subscription};
use aftercommit_sql::pgqueue::{Config, PgQueue, migration_sql};
use sqlx::{Connection as _, PgConnection};
use test_servers::services::postgres::{Node, NodeOptions, Pooler, Shutdown, psql};
use test_support::broker::{TIMEOUT, send, take};
use test_support::until::until;

use super::super::grants::grantees;
use super::super::lose_standby;
use super::super::standby::{CANCEL, while_repeating};
use super::{connect, consume, orders, publish};

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_closed_to_a_web_api_and_need_only_row_privileges() {
    let node = Node::start(NodeOptions::default()).unwrap();
    node.sql(
        "CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE reports; CREATE ROLE stranger; CREATE ROLE app LOGIN; \
         ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated, reports, PUBLIC",
    )
    .unwrap();
    assert!(connect(&format!("{}?schema=migrated", node.url())).await.migrate().await.unwrap());
    for _ in 0..2 {
        node.sql(&migration_sql(None).unwrap()).unwrap();
    }
    assert_eq!([grantees(&node, "migrated"), grantees(&node, "public")], ["reports"; 2]);

    let as_app = node.url().replace("aftercommit@", "app@");
    let error = PgQueue::connect(Config::new(&as_app).unwrap()).await.unwrap_err().to_string();
    assert!(
        error.contains("run GRANT SELECT, INSERT, UPDATE, DELETE ON public.aftercommit_queue_"),
        "{error}"
    );

    node.sql("GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO app; GRANT SELECT ON aftercommit_queue_messages TO anon")
        .unwrap();
    let queue = connect(&as_app).await;
    queue.declare(&orders()).await.unwrap();
    let findings = queue.check(&orders()).await.unwrap();
    let [refused, warned] = &findings[..] else { panic!("{findings:?}") };
    assert!(refused.severity == Severity::Refuse && refused.fix().contains("GRANT DELETE"), "{refused}");
    assert!(warned.fix().contains("REVOKE ALL ON aftercommit_queue_messages FROM anon"), "{warned}");
    node.sql("GRANT DELETE ON ALL TABLES IN SCHEMA public TO app").unwrap();
    publish(&*queue.publisher().await.unwrap(), 0..2).await;
    assert_eq!(consume(&mut queue.source(&orders()).await.unwrap(), 2).await, [0, 1]);
}

/// The server's default would skip the wait for the standby.
#[tokio::test(flavor = "multi_thread")]
async fn publish_is_not_confirmed_before_the_synchronous_standby_has_it() {
    let node =
        Node::start(NodeOptions { extra_config: "client_min_messages = error\nsynchronous_commit = off" })
            .unwrap();
    let queue = connect(&node.url()).await;
    queue.declare(&orders()).await.unwrap();
    let publisher = queue.publisher().await.unwrap();
    lose_standby(&node);
    let mut conn = PgConnection::connect(&node.url()).await.unwrap();
    let sent =
        while_repeating(&mut conn, CANCEL, send(&*publisher, Destination::new("orders"), Message::new("0")))
            .await;
    assert!(
        matches!(&sent, Err(PublishError::Unknown { reason, .. }) if reason.contains("standby has not confirmed")),
        "{sent:?}"
    );
}

/// Retention prunes inbox records by the progress, and a move to another broker ends by it.
#[tokio::test(flavor = "multi_thread")]
async fn crash_undoes_no_acknowledgement_that_the_progress_has_reported() {
    let node = Node::start(NodeOptions { extra_config: "wal_writer_delay = 10s\nautovacuum = off" }).unwrap();
    let queue = connect(&node.url()).await;
    queue.declare(&orders()).await.unwrap();
    publish(&*queue.publisher().await.unwrap(), 0..5).await;
    let mut source = queue.source(&orders()).await.unwrap();
    assert_eq!(consume(&mut source, 3).await, [0, 1, 2]);
    queue.progress(&orders()).await.unwrap();
    node.restart(Shutdown::Immediate).unwrap();
    assert_eq!(consume(&mut source, 2).await, [3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_server_is_refused_unless_the_url_accepts_it() {
    let node = Node::start(NodeOptions { extra_config: "fsync = off" }).unwrap();
    let queue = connect(&node.url()).await;
    queue.declare(&orders()).await.unwrap();
    assert!(queue.publisher().await.err().unwrap().to_string().contains("allow_unsafe_setting=fsync"));
    let accepting = connect(&format!("{}?allow_unsafe_setting=fsync", node.url())).await;
    publish(&*accepting.publisher().await.unwrap(), 0..1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_dump_continues_with_its_leased_and_waiting_messages() {
    let [original, restored] = [(); 2].map(|()| Node::start(NodeOptions::default()).unwrap());
    let queue = connect(&format!("{}?visibility=1", original.url())).await;
    queue.declare(&orders()).await.unwrap();
    publish(&*queue.publisher().await.unwrap(), 0..1500).await;
    let mut source = queue.source(&orders()).await.unwrap();
    consume(&mut source, 1400).await;
    let _leased = take(&mut source, 10).await;
    let folder = tempfile::tempdir().unwrap();
    let dump = folder.path().join("dump.sql");
    let pg_dump = psql().unwrap().with_file_name("pg_dump");
    assert!(Command::new(pg_dump).arg(original.url()).arg("-f").arg(&dump).status().unwrap().success());
    let restore = Command::new(psql().unwrap())
        .args(["-v", "ON_ERROR_STOP=1", &restored.url(), "-f"])
        .arg(&dump)
        .output()
        .unwrap();
    assert!(restore.status.success(), "{restore:?}");

    let copy = connect(&restored.url()).await;
    assert!(!copy.identity().differs_from(&queue.identity()));
    publish(&*copy.publisher().await.unwrap(), 1500..1600).await;
    assert_eq!(consume(&mut copy.source(&orders()).await.unwrap(), 200).await, Vec::from_iter(1400..1600));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_queue_keeps_its_readers_across_a_restart_until_its_last_source_closes() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let queue = connect(&node.url()).await;
    let orders = orders();
    let returns = Subscription::topic("shipping", "returns").unwrap();
    queue.declare(&orders).await.unwrap();
    queue.declare(&returns).await.unwrap();
    let first = queue.source(&orders).await.unwrap();
    let _second = queue.source(&orders).await.unwrap();
    let of_returns = queue.source(&returns).await.unwrap();
    let is =
        async |subscription, expected| queue.has_readers(subscription).await.ok() == Some(Some(expected));
    until("both queues are read", TIMEOUT, || async { is(&orders, true).await && is(&returns, true).await })
        .await;

    first.close().await.unwrap();
    of_returns.close().await.unwrap();
    until("one queue is not read", TIMEOUT, || is(&returns, false)).await;
    assert!(is(&orders, true).await);

    node.restart(Shutdown::Immediate).unwrap();
    until("the reader is shown again", TIMEOUT, || is(&orders, true)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_behind_a_transaction_pooler_are_unknown_and_leave_no_lock() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let pooler = Pooler::start(&node, 4).unwrap();
    let pooled = connect(&pooler.url()).await;
    pooled.declare(&orders()).await.unwrap();
    let mut source = pooled.source(&orders()).await.unwrap();
    assert_eq!(pooled.has_readers(&orders()).await.unwrap(), None);
    publish(&*pooled.publisher().await.unwrap(), 0..1).await;
    assert_eq!(consume(&mut source, 1).await, [0]);
    source.close().await.unwrap();

    let direct = connect(&node.url()).await;
    assert_eq!(direct.has_readers(&orders()).await.unwrap(), Some(false));
    let _source = direct.source(&orders()).await.unwrap();
    until("the direct reader is shown", TIMEOUT, || async {
        pooled.has_readers(&orders()).await.unwrap() == Some(true)
    })
    .await;
}
