//! Non-durable database settings are rejected with an error that names them.

use aftercommit_core::Fault;
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::node;
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_inbox::ConsumerError;

use super::fixture::{Fixture, ids, inserting_handler};

async fn refused(fixture: &Fixture, db: &Database) -> String {
    let consumer = fixture.consumer_on(db.inbox(), inserting_handler());
    let started = consumer.start(fixture.queue.broker.clone(), fixture.queue.subscription.clone()).await;
    let error = started.expect_err("startup must fail");
    assert!(!error.is_retryable());
    let ConsumerError::Store(error) = error else { panic!("{error}") };
    assert_eq!(error.fault(), Fault::Unsafe, "{error}");
    error.to_string()
}

#[tokio::test]
async fn synchronous_commit_off_for_the_role_is_refused() {
    let fixture = Fixture::new("role").await;
    let role = format!("role_{}", fixture.db.schema());
    fixture
        .db
        .run(&format!("CREATE ROLE {role} LOGIN SUPERUSER; ALTER ROLE {role} SET synchronous_commit = off"))
        .await;
    let text = refused(&fixture, &fixture.db.with(|server| server.username(&role))).await;
    assert!(text.contains("synchronous_commit = off") && text.contains("ALTER ROLE"), "{text}");

    fixture.db.run(&format!("ALTER ROLE {role} RESET synchronous_commit")).await;
    let fixed = fixture.db.with(|server| server.username(&role)).inbox();
    let running = fixture.start(fixture.consumer_on(fixed, inserting_handler())).await;
    running.until(async {}).await.unwrap();
}

#[tokio::test]
async fn fsync_off_and_synchronous_commit_off_of_the_server_are_refused() {
    let node = node::postgres("fsync = off\nfull_page_writes = off\nsynchronous_commit = off").await;
    let fixture = Fixture::on(&node.url(), "server").await;
    let text = refused(&fixture, &fixture.db).await;
    for setting in ["fsync = off", "full_page_writes = off", "synchronous_commit = off", "postgresql.conf"] {
        assert!(text.contains(setting), "{setting} is not named: {text}");
    }
}

/// This affects every message, so it must not count as an attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synchronous_commit_turned_off_while_running_pauses_and_is_named() {
    let node = node::postgres("").await;
    let fixture = Fixture::on(&node.url(), "lowered").await;
    let running = fixture.start(fixture.consumer(inserting_handler())).await;
    let ids = ids(30);
    fixture.queue.publish(&ids[..10]).await;
    fixture.db.expect_one_effect_each(&ids[..10], TIMEOUT).await;

    fixture.db.run("ALTER SYSTEM SET synchronous_commit = off").await;
    fixture.db.run("SELECT pg_reload_conf()").await;
    fixture.queue.publish(&ids[10..]).await;
    fixture.wait_for_database_health(false, &running).await;
    let issues = running.health().not_ready();
    assert!(issues.iter().any(|it| it.reason.contains("synchronous_commit")), "{issues:?}");

    fixture.db.run("ALTER SYSTEM RESET synchronous_commit").await;
    fixture.db.run("SELECT pg_reload_conf()").await;
    fixture.wait_for_database_health(true, &running).await;
    fixture.finish_clean([running], &ids).await;
}
