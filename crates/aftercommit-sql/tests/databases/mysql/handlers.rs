//! The inbox record and the handler's writes commit together or not at all, whatever the handler runs and ignores.

use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{Failure, Fault, MessageId};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::{Deduplicator, InboxStore as _, OnceError};
use aftercommit_sql::MySqlInboxOptions;
use sqlx::{ConnectOptions as _, Connection as _};
use test_support::until::{TIMEOUT, until_eq};

use super::{
    LOCK_SECOND_PARENT, claimed, claimed_ahead, commit, deadlock, expect_claimable_after_rollback,
    expect_nothing_committed, migrated, run, store_of,
};
use crate::database::{billing, is_held};
use crate::sandbox::mysql::{Sandbox, store_with};

on_both_servers!(
    statements_that_end_a_transaction_are_refused,
    nothing_commits_after_an_ignored_deadlock,
    deadlock_in_a_savepoint_is_a_conflict,
    ignored_statement_error_undoes_only_its_statement,
    handler_can_use_temporary_tables_with_the_documented_setting,
    server_releases_the_claim_of_an_idle_transaction,
    commit_claims_the_next_id,
    claim_ahead_is_proved_like_any_other,
    failure_that_follows_a_deadlock_is_a_conflict,
    duplicates_are_recognised_while_the_inbox_has_triggers,
);

async fn statements_that_end_a_transaction_are_refused(sandbox: &Sandbox) {
    let store = migrated(sandbox).await;
    sandbox.execute("CREATE PROCEDURE {s}.commits() COMMIT").await.unwrap();
    let mut session = claimed(&store, "1").await;
    run(session.connection(), "INSERT INTO effects VALUES ('before')").await.unwrap();
    for statement in [
        "COMMIT",
        "COMMIT AND CHAIN",
        "ROLLBACK",
        "BEGIN",
        "CREATE TABLE created (id integer)",
        "ALTER TABLE parents ADD added integer",
        "TRUNCATE parents",
        "LOCK TABLES parents WRITE",
        "ANALYZE TABLE parents",
        "SET autocommit = 0; SET autocommit = 1",
        "CALL commits()",
    ] {
        assert_eq!(run(session.connection(), statement).await, Err(1399), "{statement}");
        expect_nothing_committed(sandbox).await;
    }
    run(session.connection(), "INSERT INTO effects VALUES ('after')").await.unwrap();
    commit(&mut session, "1").await.unwrap();
    assert_eq!(sandbox.effects().await.unwrap(), ["after", "before"]);
    assert_eq!(sandbox.claims().await.unwrap().len(), 1);
}

fn xa_transactions() -> MySqlInboxOptions {
    MySqlInboxOptions::default().plain_transactions(false)
}

async fn nothing_commits_after_an_ignored_deadlock(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let ignores = "CREATE PROCEDURE {s}.ignores() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
        DELETE FROM parents WHERE id = 2; INSERT INTO effects VALUES ('in the procedure'); END";
    sandbox.execute(ignores).await.unwrap();
    for (setup, statement, result) in [
        ("DO 0", LOCK_SECOND_PARENT, Err(1213)),
        ("SET autocommit = 0", LOCK_SECOND_PARENT, Err(1213)),
        ("DO 0", "CALL ignores()", Ok(())),
    ] {
        let mut session = claimed(&store_with(sandbox.server(), setup, xa_transactions()), "1").await;
        run(session.connection(), "INSERT INTO effects VALUES ('before')").await.unwrap();
        assert_eq!(deadlock(sandbox, session.connection(), statement).await, result);
        for statement in [
            "INSERT INTO effects VALUES ('after')",
            "COMMIT",
            "BEGIN",
            "INSERT INTO effects VALUES ('again')",
        ] {
            run(session.connection(), statement).await.unwrap_err();
        }
        assert_eq!(
            commit(&mut session, "1").await.unwrap_err().fault(),
            Fault::Conflict,
            "{setup}, {statement}"
        );
        expect_claimable_after_rollback(sandbox, &mut session, "1").await;
    }
}

/// MariaDB has this setting on by default from 11.6.2.
#[tokio::test]
async fn mariadb_commits_nothing_after_an_ignored_snapshot_conflict() {
    let sandbox = Sandbox::new(&test_servers::services::mariadb::url().unwrap()).await.unwrap();
    migrated(&sandbox).await;
    sandbox.execute("INSERT INTO {s}.parents VALUES (2)").await.unwrap();
    let store = store_with(sandbox.server(), "SET innodb_snapshot_isolation = ON", xa_transactions());
    let mut session = claimed(&store, "1").await;
    run(session.connection(), "SELECT * FROM parents").await.unwrap();
    sandbox.execute("DELETE FROM {s}.parents; INSERT INTO {s}.parents VALUES (2)").await.unwrap();
    let conflict = sqlx::query(LOCK_SECOND_PARENT).execute(session.connection()).await.unwrap_err();
    assert_eq!(store.classify(&conflict), Some(Fault::Conflict));
    run(session.connection(), "INSERT INTO effects VALUES ('after')").await.unwrap_err();
    assert_eq!(commit(&mut session, "1").await.unwrap_err().fault(), Fault::Conflict);
    session.rollback().await.unwrap();
    expect_nothing_committed(&sandbox).await;
    sandbox.tear_down().await.unwrap();
}

async fn deadlock_in_a_savepoint_is_a_conflict(sandbox: &Sandbox) {
    migrated(sandbox).await;
    for is_plain in [false, true] {
        let mut session = claimed(&store_of(sandbox, is_plain), "1").await;
        let mut nested = session.connection().begin().await.unwrap();
        assert_eq!(deadlock(sandbox, &mut nested, LOCK_SECOND_PARENT).await, Err(1213));
        // It queues a rollback to a savepoint that no longer exists.
        drop(nested);
        assert_eq!(commit(&mut session, "1").await.unwrap_err().fault(), Fault::Conflict);
        session.rollback().await.unwrap();
        expect_nothing_committed(sandbox).await;
    }
}

/// With XA, the failure may also be the error of the next write, which is 1399 on MariaDB.
async fn failure_that_follows_a_deadlock_is_a_conflict(sandbox: &Sandbox) {
    migrated(sandbox).await;
    for is_plain in [false, true] {
        let inbox = Deduplicator::builder(store_of(sandbox, is_plain), "billing").start().await.unwrap();
        let fail = async |has_deadlock: bool| {
            let effect = async |db: &mut sqlx::MySqlConnection| {
                if has_deadlock {
                    assert_eq!(deadlock(sandbox, db, LOCK_SECOND_PARENT).await, Err(1213));
                }
                sqlx::query("INSERT INTO effects VALUES ('after')").execute(db).await?;
                Err::<(), _>(Failure::transient("no stock"))
            };
            inbox.once("1", effect).await.unwrap_err()
        };
        let error = fail(true).await;
        assert!(matches!(&error, OnceError::Store(error) if error.fault() == Fault::Conflict), "{error:?}");
        assert!(matches!(fail(false).await, OnceError::Failed(_)));
        expect_nothing_committed(sandbox).await;
    }
}

/// An online rebuild copies each changed row with such triggers.
async fn duplicates_are_recognised_while_the_inbox_has_triggers(sandbox: &Sandbox) {
    migrated(sandbox).await;
    sandbox.execute("CREATE TABLE {s}.copied LIKE {s}.inbox_messages").await.unwrap();
    for event in ["INSERT", "UPDATE"] {
        let copy = "REPLACE INTO copied \
            VALUES (NEW.consumer_name, NEW.message_id, NEW.processed_at, NEW.claim_token, NEW.event_type)";
        let trigger = format!(
            "CREATE TRIGGER {{s}}.on_{event} AFTER {event} ON {{s}}.inbox_messages FOR EACH ROW {copy}"
        );
        sandbox.execute(&trigger).await.unwrap();
    }
    for (is_plain, names) in [(false, ["a", "b", "c"]), (true, ["d", "e", "f"])] {
        let mut session = claimed(&store_of(sandbox, is_plain), names[1]).await;
        commit(&mut session, names[1]).await.unwrap();
        let [first, second, third] = &names.map(|id| MessageId::new(id).unwrap());
        assert_eq!(
            session.begin_and_claim(&billing(), &[first, second, third]).await.unwrap(),
            [true, false, true]
        );
        session.prove_and_commit(&billing(), &[first, third]).await.unwrap();
        assert_eq!(session.begin_and_claim(&billing(), &[first]).await.unwrap(), [false]);
        session.rollback().await.unwrap();
    }
    assert_eq!(sandbox.claims().await.unwrap().len(), 6);
}

async fn ignored_statement_error_undoes_only_its_statement(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let options = MySqlInboxOptions::default().lock_timeout(Duration::from_millis(1)).unwrap();
    let store = store_with(sandbox.server(), "DO 0", options);
    let mut other = sandbox.server().connect().await.unwrap();
    run(&mut other, "BEGIN; INSERT INTO parents VALUES (2)").await.unwrap();
    let mut session = claimed(&store, "1").await;
    run(session.connection(), "INSERT INTO effects VALUES ('kept')").await.unwrap();
    assert_eq!(run(session.connection(), "INSERT INTO parents VALUES (7), (7)").await, Err(1062));
    let timeout =
        sqlx::query("INSERT INTO parents VALUES (8), (2)").execute(session.connection()).await.unwrap_err();
    assert_eq!(store.classify(&timeout), Some(Fault::Conflict));
    commit(&mut session, "1").await.unwrap();
    run(&mut other, "ROLLBACK").await.unwrap();
    assert_eq!(
        sqlx::query_scalar::<_, i32>("SELECT id FROM parents").fetch_all(&mut other).await.unwrap(),
        [0; 0]
    );
    assert_eq!(
        (sandbox.effects().await.unwrap(), sandbox.claims().await.unwrap().len()),
        (vec!["kept".to_owned()], 1)
    );
}

async fn handler_can_use_temporary_tables_with_the_documented_setting(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let store = store_with(
        sandbox.server(),
        "SET /*!80000 xa_detach_on_prepare = OFF, */ @unused = 0",
        xa_transactions(),
    );
    let mut session = claimed(&store, "1").await;
    let sql = "CREATE TEMPORARY TABLE work (value text); INSERT INTO work VALUES ('copied'); \
        INSERT INTO effects SELECT * FROM work; DROP TEMPORARY TABLE work";
    run(session.connection(), sql).await.unwrap();
    expect_nothing_committed(sandbox).await;
    commit(&mut session, "1").await.unwrap();
    assert_eq!(sandbox.effects().await.unwrap(), ["copied"]);
}

async fn server_releases_the_claim_of_an_idle_transaction(sandbox: &Sandbox) {
    let store = migrated(sandbox).await;
    let options = MySqlInboxOptions::default().idle_in_transaction_timeout(Duration::from_secs(1)).unwrap();
    let short_timeout = store_with(sandbox.server(), "DO 0", options);
    let mut idle = claimed(&short_timeout, "0").await;
    commit(&mut idle, "0").await.unwrap();
    let mut frozen = claimed(&short_timeout, "1").await;
    // A claim waits for only a second, which may end before the idle timeout does.
    let is_claim_held = async || {
        let mut session = store.open().await.unwrap();
        let claim = session.begin_and_claim(&billing(), &[&MessageId::new("1").unwrap()]).await;
        session.rollback().await.unwrap();
        claim.is_err_and(|error| is_held(&error))
    };
    until_eq("the server ends the idle transaction", TIMEOUT, is_claim_held, false).await;
    commit(&mut claimed(&store, "1").await, "1").await.unwrap();
    assert_eq!(commit(&mut frozen, "1").await.unwrap_err().fault(), Fault::Unknown);
    let is_recorded = idle.has_records(&billing(), &[&MessageId::new("1").unwrap()]).await;
    assert_eq!(is_recorded.unwrap(), [true], "a connection outside a transaction stays open");
}

async fn commit_claims_the_next_id(sandbox: &Sandbox) {
    migrated(sandbox).await;
    for is_plain in [false, true] {
        sandbox.execute("DELETE FROM {s}.inbox_messages").await.unwrap();
        let mut session = claimed(&store_of(sandbox, is_plain), "1").await;
        let [first, second] = ["1", "2"].map(|id| MessageId::new(id).unwrap());
        assert!(
            session
                .commit_and_claim(&billing(), &[&first], &mut || Some(second.clone().into()))
                .await
                .unwrap()
        );
        assert_eq!(sandbox.claims().await.unwrap().len(), 1);
        assert_eq!(session.begin_and_claim(&billing(), &[&second]).await.unwrap(), [true]);
        assert!(
            session
                .commit_and_claim(&billing(), &[&second], &mut || Some(first.clone().into()))
                .await
                .unwrap()
        );
        assert_eq!(session.begin_and_claim(&billing(), &[&first]).await.unwrap(), [false]);
        session.rollback().await.unwrap();
        assert_eq!(sandbox.claims().await.unwrap().len(), 2);
    }
}

async fn claim_ahead_is_proved_like_any_other(sandbox: &Sandbox) {
    let store = migrated(sandbox).await;
    for change in ["DELETE FROM inbox_messages", "UPDATE inbox_messages SET claim_token = 7"] {
        let mut session = claimed_ahead(&store, &["1", "2", "3"]).await;
        let sql = format!("INSERT INTO effects VALUES ('3'); {change} WHERE message_id = '3'");
        run(session.connection(), &sql).await.unwrap();
        assert_eq!(commit(&mut session, "3").await.unwrap_err().fault(), Fault::Aborted, "{change}");
        session.rollback().await.unwrap();
        sandbox.execute("DELETE FROM {s}.inbox_messages WHERE message_id < '3'").await.unwrap();
        expect_nothing_committed(sandbox).await;
    }
    let mut session = claimed_ahead(&store, &["1", "2", "3"]).await;
    assert_eq!(deadlock(sandbox, session.connection(), LOCK_SECOND_PARENT).await, Err(1213));
    assert_eq!(commit(&mut session, "3").await.unwrap_err().fault(), Fault::Conflict);
    session.rollback().await.unwrap();
    assert_eq!(sandbox.claims().await.unwrap().len(), 2);
}
