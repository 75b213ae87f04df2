//! An inbox and an outbox on a primary whose semisynchronous replica is unavailable.

use std::time::Duration;

use aftercommit_core::{Fault, MessageId};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session as _;
use aftercommit_outbox::driver::{ClaimRequest, Token};
use aftercommit_outbox::{Orders, OutboxStore as _};
use aftercommit_sql::MySqlInboxOptions;
use test_servers::services::mysql::Flavor;

use crate::database::{HOUR, billing};
use crate::harness::eventually;
use crate::mysql::private_server::start;
use crate::sandbox::mysql::{Sandbox, store_with};

const BINARY_LOG: &str = "log_bin\nserver_id = 1\nsync_binlog = 1";

async fn claim_waits_for_the_replica(flavor: Flavor, install: &str, prefix: &str) {
    let (node, sandbox) = start(flavor, BINARY_LOG).await;
    store_with(sandbox.server(), "DO 0", MySqlInboxOptions::default()).migrate().await.unwrap();
    sandbox
        .execute("INSERT INTO {s}.outbox_events (destination) VALUES ('a'), ('a'), ('a'), ('a'), ('a')")
        .await
        .unwrap();
    node.sql(&format!("{install}; SET GLOBAL {prefix}_timeout = 3600000; SET GLOBAL {prefix}_enabled = ON"))
        .unwrap();
    let outbox = outbox_of(&sandbox);
    let claim =
        async || outbox.claim(&Token::new("relay", 1), HOUR, &ClaimRequest::new(1, &Orders::default())).await;
    for _ in 0..3 {
        let error = claim().await.unwrap_err();
        assert!(
            error.fault() == Fault::Unavailable && error.to_string().contains("semisynchronous"),
            "{error}"
        );
    }
    let commits = "FROM information_schema.processlist WHERE info LIKE concat('%COM', 'MIT AND%')";
    assert_eq!(node.sql(&format!("SELECT count(*) {commits}")).unwrap().trim(), "1");

    // An interrupted wait confirms nothing either.
    let kill = async {
        eventually(
            async || node.sql(&format!("SELECT count(*) {commits}")).unwrap().trim().to_owned(),
            "2".to_owned(),
        )
        .await;
        let id = node.sql(&format!("SELECT id {commits} ORDER BY time LIMIT 1")).unwrap();
        node.sql(&format!("KILL QUERY {id}")).unwrap();
    };
    let (other, token, orders) = (outbox_of(&sandbox), Token::new("other", 1), Orders::default());
    let request = ClaimRequest::new(1, &orders);
    tokio::join!(other.claim(&token, HOUR, &request), kill).0.unwrap_err();

    node.sql(&format!("SET GLOBAL {prefix}_enabled = OFF")).unwrap();
    eventually(async || claim().await.map(|events| events.len()).ok(), Some(1)).await;
}

fn outbox_of(sandbox: &Sandbox) -> aftercommit_sql::MySqlOutbox {
    let second = Duration::from_secs(1);
    let options =
        MySqlInboxOptions::default().statement_timeout(second).unwrap().lock_timeout(second).unwrap();
    store_with(sandbox.server(), "DO 0", options).outbox()
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_waits_for_the_replica_on_mysql() {
    let install = "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'";
    claim_waits_for_the_replica(Flavor::MySql, install, "rpl_semi_sync_source").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_waits_for_the_replica_on_mariadb() {
    claim_waits_for_the_replica(Flavor::MariaDb, "DO 0", "rpl_semi_sync_master").await;
}

/// MariaDB reports success for a COMMIT whose wait is killed.
#[tokio::test(flavor = "multi_thread")]
async fn killed_wait_confirms_no_inbox_record_on_mariadb() {
    let (node, sandbox) = start(Flavor::MariaDb, BINARY_LOG).await;
    let store = store_with(sandbox.server(), "DO 0", MySqlInboxOptions::default().plain_transactions(true));
    store.migrate().await.unwrap();
    node.sql("SET GLOBAL rpl_semi_sync_master_timeout = 3600000, GLOBAL rpl_semi_sync_master_enabled = ON")
        .unwrap();
    let kill_long_commits = async || loop {
        let long =
            "SELECT id FROM information_schema.processlist WHERE info LIKE 'COMMIT%' AND time_ms > 1000";
        eventually(async || node.sql(long).unwrap().trim().is_empty(), false).await;
        node.sql(&format!("KILL QUERY {}", node.sql(long).unwrap().trim())).unwrap();
    };
    let id = MessageId::new("1").unwrap();
    let commit_and_repeat = async {
        let mut session = store.open().await.unwrap();
        assert_eq!(session.begin_and_claim(&billing(), &[&id]).await.unwrap(), [true]);
        let committed = session.prove_and_commit(&billing(), &[&id]).await.map_err(|error| error.fault());
        let mut session = store.open().await.unwrap();
        assert_eq!(session.begin_and_claim(&billing(), &[&id]).await.unwrap(), [false]);
        (committed, session.rollback().await.map_err(|error| error.fault()))
    };
    tokio::select! {
        faults = commit_and_repeat => assert_eq!(faults, (Err(Fault::Unknown), Err(Fault::Unavailable))),
        () = kill_long_commits() => {}
    }
}
