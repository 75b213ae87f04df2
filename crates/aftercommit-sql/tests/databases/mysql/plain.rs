//! Plain transactions, which a handler can end.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::driver::chain;
use aftercommit_core::{Destination, Failure, Fault, Message, MessageId, Outgoing, RetryPolicy};
use aftercommit_inbox::driver::admin::{InboxFilter, State};
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey};
use aftercommit_inbox::driver::{InboxAdmin as _, LeaseStore as _, Session as _};
use aftercommit_inbox::{BatchHandler, Consumer, Handled, Handler, InboxStore as _};
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};
use async_trait::async_trait;
use sqlx::mysql::MySqlPoolOptions;
use sqlx::{AssertSqlSafe, MySqlConnection};

use super::{
    LOCK_SECOND_PARENT, claimed, commit, deadlock, expect_claimable_after_rollback, migrated, run, store_of,
};
use crate::database::{HOUR, billing};
use crate::harness::{billing_orders, eventually, stop};
use crate::sandbox::mysql::Sandbox;

on_both_servers!(
    nothing_commits_after_an_ignored_deadlock,
    statement_that_commits_never_leaves_an_inbox_record,
    committed_claim_is_no_record_after_a_crash,
    handler_that_commits_is_dead_lettered_alone_and_runs_once,
    batch_handler_that_commits_runs_for_no_message_again,
    connection_returns_to_the_pool_with_its_settings,
);

async fn nothing_commits_after_an_ignored_deadlock(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let ignores = "CREATE PROCEDURE {s}.ignores() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
        DELETE FROM parents WHERE id = 2; INSERT INTO effects VALUES ('in the procedure'); END";
    sandbox.execute(ignores).await.unwrap();
    for (statement, result) in [(LOCK_SECOND_PARENT, Err(1213)), ("CALL ignores()", Ok(()))] {
        let mut session = claimed(&store_of(sandbox, true), "1").await;
        run(session.connection(), "INSERT INTO effects VALUES ('before')").await.unwrap();
        assert_eq!(deadlock(sandbox, session.connection(), statement).await, result);
        run(session.connection(), "INSERT INTO effects VALUES ('after')").await.unwrap();
        assert_eq!(commit(&mut session, "1").await.unwrap_err().fault(), Fault::Conflict, "{statement}");
        expect_claimable_after_rollback(sandbox, &mut session, "1").await;
    }
}

async fn statement_that_commits_never_leaves_an_inbox_record(sandbox: &Sandbox) {
    migrated(sandbox).await;
    sandbox.execute("CREATE PROCEDURE {s}.commits() COMMIT").await.unwrap();
    let store = store_of(sandbox, true);
    for statement in [
        "COMMIT",
        "COMMIT AND CHAIN",
        "BEGIN",
        "CREATE TABLE created (id integer)",
        "TRUNCATE parents",
        "LOCK TABLES parents READ",
        "ANALYZE TABLE parents",
        "SET autocommit = 1",
        "CALL commits()",
    ] {
        let mut session = claimed(&store, statement).await;
        let _ = run(session.connection(), statement).await;
        let error = commit(&mut session, statement).await.unwrap_err();
        assert!(
            error.fault() == Fault::Aborted && chain(&error).contains("partly applied"),
            "{statement}: {error:?}"
        );
        session.discard();
        expect_partly_applied(sandbox, statement).await;
    }
}

/// No kind of transaction, and no lookup, takes the message for applied.
async fn expect_partly_applied(sandbox: &Sandbox, id: &str) {
    let id = MessageId::new(id).unwrap();
    for is_plain in [false, true] {
        let mut session = store_of(sandbox, is_plain).open().await.unwrap();
        let error = session.begin_and_claim(&billing(), &[&id]).await.unwrap_err();
        assert!(
            error.fault() == Fault::Aborted && chain(&error).contains("partly applied"),
            "{id}: {error:?}"
        );
        session.rollback().await.unwrap();
        assert_eq!(session.has_records(&billing(), &[&id]).await.unwrap(), [false]);
    }
}

async fn committed_claim_is_no_record_after_a_crash(sandbox: &Sandbox) {
    let store = migrated(sandbox).await;
    let mut session = claimed(&store_of(sandbox, true), "1").await;
    run(session.connection(), "INSERT INTO effects VALUES ('before'); COMMIT").await.unwrap();
    session.discard();
    expect_partly_applied(sandbox, "1").await;
    let (mut session, id) = (store.open().await.unwrap(), MessageId::new("1").unwrap());
    assert_eq!(session.record_start(&billing(), &id).await.unwrap(), 1);
    let acquired = store.acquire_lease(&mut session, &LeaseKey::new(billing(), id), HOUR).await.unwrap();
    assert!(matches!(acquired, Acquisition::Granted { .. }), "{acquired:?}");
    assert_eq!(store.list(&InboxFilter::default(), 10).await.unwrap()[0].state, State::Unfinished);

    sandbox.execute("DELETE FROM {s}.inbox_messages").await.unwrap();
    commit(&mut claimed(&store_of(sandbox, true), "1").await, "1").await.unwrap();
}

/// Records a message's id, and then runs its body.
struct RunsBody;

#[async_trait]
impl Handler<MySqlInbox> for RunsBody {
    async fn handle(&self, db: &mut MySqlConnection, message: &Message) -> Result<Handled, Failure> {
        let body = String::from_utf8_lossy(message.body.as_deref().unwrap());
        let (id, statement) = body.split_once(' ').unwrap();
        sqlx::raw_sql(AssertSqlSafe(format!("INSERT INTO effects VALUES ('{id}'); {statement}")))
            .execute(db)
            .await?;
        Ok(Handled::Applied)
    }
}

#[async_trait]
impl BatchHandler<MySqlInbox> for RunsBody {
    async fn handle(&self, db: &mut MySqlConnection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        for message in messages {
            Handler::handle(self, db, message).await?;
        }
        Ok(vec![Handled::Applied; messages.len()])
    }
}

/// Consumes a backlog with one message for each statement. Returns the ids of the dead letters, which must be partly applied.
async fn consume(sandbox: &Sandbox, consumer: Consumer<MySqlInbox>, statements: &[&str]) -> Vec<String> {
    let retry = RetryPolicy::new([Duration::from_millis(10); 2]).unwrap();
    let subscription = billing_orders().with_retry(retry).failures_in_database();
    let broker = crate::sandbox::broker();
    broker.declare(&subscription).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    for (id, statement) in statements.iter().enumerate() {
        let message = Message::new(format!("{id} {statement}")).with_id(id.to_string());
        publisher
            .publish(Outgoing::new(Destination::new("").with_routing_key("orders"), message))
            .await
            .unwrap();
    }
    let running = consumer.lanes(1).start(Arc::clone(&broker), subscription).await.unwrap();
    let column = async |sql: &str| -> Vec<String> {
        let sql = AssertSqlSafe(sql.replace("{s}", sandbox.schema()));
        sqlx::query_scalar(sql).fetch_all(&mut sandbox.observe().await.unwrap()).await.unwrap()
    };
    let settled = "SELECT CONVERT(message_id USING utf8mb4) FROM {s}.inbox_messages WHERE claim_token > 0 \
        UNION ALL SELECT CONVERT(message_id USING utf8mb4) FROM {s}.inbox_failures WHERE state = 'dead'";
    eventually(async || column(settled).await.len(), statements.len()).await;
    stop(running).await;
    for error in column("SELECT CONVERT(last_error USING utf8mb4) FROM {s}.inbox_failures").await {
        assert!(
            error.contains("commits implicitly") && error.matches("partly applied").count() == 1,
            "{error}"
        );
    }
    column("SELECT CONVERT(message_id USING utf8mb4) FROM {s}.inbox_failures ORDER BY message_id").await
}

async fn handler_that_commits_is_dead_lettered_alone_and_runs_once(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let statements =
        ["TRUNCATE parents", "DO 0", "DO 0", "COMMIT", "DO 0", "BEGIN", "DO 0", "DO 0", "COMMIT"];
    for max_batch in [1, 9] {
        sandbox
            .execute("TRUNCATE {s}.effects; DELETE FROM {s}.inbox_messages; DELETE FROM {s}.inbox_failures")
            .await
            .unwrap();
        let consumer = bare(Consumer::new(store_of(sandbox, true), RunsBody)).max_batch(max_batch);
        assert_eq!(consume(sandbox, consumer, &statements).await, ["0", "3", "5", "8"], "{max_batch}");
        assert_eq!(sandbox.effects().await.unwrap(), Vec::from_iter((0..9).map(|id| id.to_string())));
    }
}

async fn batch_handler_that_commits_runs_for_no_message_again(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let statements = ["DO 0", "DO 0", "DO 0", "DO 0", "TRUNCATE parents", "DO 0"];
    let dead = consume(sandbox, bare(Consumer::batch(store_of(sandbox, true), RunsBody)), &statements).await;
    let effects = sandbox.effects().await.unwrap();
    assert!(
        dead.contains(&"4".to_owned()) && effects.windows(2).all(|pair| pair[0] != pair[1]),
        "{dead:?} {effects:?}"
    );
    assert!(
        (0..6).map(|id| id.to_string()).all(|id| effects.contains(&id) || dead.contains(&id)),
        "{dead:?} {effects:?}"
    );
}

async fn connection_returns_to_the_pool_with_its_settings(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let pool = MySqlPoolOptions::new().max_connections(1).connect_lazy_with(sandbox.server());
    let store = MySqlInbox::with_options(pool.clone(), MySqlInboxOptions::default().plain_transactions(true));
    let connection =
        async || sqlx::query_scalar::<_, u64>("SELECT connection_id()").fetch_one(&pool).await.unwrap();
    let first = connection().await;
    for (end, effects) in [("commit", 1), ("rollback", 2)] {
        let mut session = store.open().await.unwrap();
        session.begin().await.unwrap();
        if end == "commit" {
            session.prove_and_commit(&billing(), &[]).await
        } else {
            session.rollback().await
        }
        .unwrap();
        drop(session);
        sqlx::query("INSERT INTO effects VALUES ('own')").execute(&pool).await.unwrap();
        assert_eq!((connection().await, sandbox.effects().await.unwrap().len()), (first, effects), "{end}");
    }
}
