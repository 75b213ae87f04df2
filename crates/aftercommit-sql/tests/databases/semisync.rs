//! An outbox on a primary whose semisynchronous replica is unavailable.

use std::time::Duration;

use aftercommit_core::Fault;
use aftercommit_outbox::{ClaimRequest, Orders, OutboxStore as _, Token};
use aftercommit_sql::MySqlInboxOptions;
use xtask::services::mysql::{Flavor, Node, NodeOptions};

use crate::database::HOUR;
use crate::harness::eventually;
use crate::stage::mysql::{Stage, store_with};

async fn claim_waits_for_the_replica(flavor: Flavor, install: &str, prefix: &str) {
    let node =
        Node::start(NodeOptions { flavor, extra_config: "log_bin\nserver_id = 1\nsync_binlog = 1" }).unwrap();
    let stage = Stage::new(&node.url()).await.unwrap();
    store_with(stage.server(), "DO 0", MySqlInboxOptions::default()).migrate().await.unwrap();
    stage
        .execute("INSERT INTO {s}.outbox_events (destination) VALUES ('a'), ('a'), ('a'), ('a'), ('a')")
        .await
        .unwrap();
    node.sql(&format!("{install}; SET GLOBAL {prefix}_timeout = 3600000; SET GLOBAL {prefix}_enabled = ON"))
        .unwrap();
    let outbox = outbox_of(&stage);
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
    let (other, token, orders) = (outbox_of(&stage), Token::new("other", 1), Orders::default());
    let request = ClaimRequest::new(1, &orders);
    tokio::join!(other.claim(&token, HOUR, &request), kill).0.unwrap_err();

    node.sql(&format!("SET GLOBAL {prefix}_enabled = OFF")).unwrap();
    eventually(async || claim().await.map(|events| events.len()).ok(), Some(1)).await;
}

fn outbox_of(stage: &Stage) -> aftercommit_sql::MySqlOutbox {
    let second = Duration::from_secs(1);
    let options =
        MySqlInboxOptions::default().statement_timeout(second).unwrap().lock_timeout(second).unwrap();
    store_with(stage.server(), "DO 0", options).outbox()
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
