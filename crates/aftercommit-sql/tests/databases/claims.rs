//! Claims and leases that another open transaction holds.

use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session;
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions, SqliteInbox, SqliteInboxOptions};
use sqlx::Connection as _;
use tokio::time::{sleep, timeout};

use crate::database::{Database, HOUR, Store, billing, granted, is_held, key};
use crate::postgres::shared_sandbox;

/// Well below the default lock timeout.
const BRIEF: Duration = Duration::from_secs(6);

async fn held_claims_and_leases_fail_early<S: Store>(db: &Database<S>) {
    let ([free, held, late], consumer) = (["a", "b", "b"].map(key), billing());
    db.acquire(&held).await;
    db.pass(HOUR).await;
    let (mut holder, mut session) = (db.store.open().await.unwrap(), db.store.open().await.unwrap());
    assert_eq!(db.prepare(&mut holder, &held).await, Some(Ok(())));

    for ids in [vec![&held.id], vec![&free.id, &held.id]] {
        let error = timeout(BRIEF, session.begin_and_claim(&consumer, &ids)).await.unwrap().unwrap_err();
        assert!(is_held(&error), "{error:?}");
        session.rollback().await.unwrap();
    }
    let error = timeout(BRIEF, db.store.acquire_leases(&mut session, &[&free, &late], HOUR))
        .await
        .unwrap()
        .unwrap_err();
    assert!(is_held(&error), "{error:?}");
    assert_eq!(db.acquire(&key("a")).await, granted(1, None));
    assert_eq!(timeout(BRIEF, session.record_start(&consumer, &held.id)).await.unwrap().unwrap(), 1);

    assert_eq!(session.begin_and_claim(&consumer, &[&free.id]).await.unwrap(), [true]);
    let ids = [&free.id];
    let mut next = || Some(held.id.clone().into());
    assert!(!timeout(BRIEF, session.commit_and_claim(&consumer, &ids, &mut next)).await.unwrap().unwrap());
    holder.rollback().await.unwrap();
    assert_eq!(session.begin_and_claim(&consumer, &[&free.id, &held.id]).await.unwrap(), [false, true]);
    session.rollback().await.unwrap();
}

async fn handlers_and_plain_claims_keep_waiting<S: Store>(db: &Database<S>) {
    let ([held, single, first, ahead], consumer) = (["1", "2", "3", "4"].map(|id| key(id).id), billing());
    let claim = async |id| {
        let mut session = db.store.open().await.unwrap();
        session.begin_and_claim(&consumer, &[id]).await.unwrap();
        session
    };
    let (mut holder, single, mut chained) = (claim(&held).await, claim(&single).await, claim(&first).await);
    chained.commit_and_claim(&consumer, &[&first], &mut || Some(ahead.clone().into())).await.unwrap();
    assert_eq!(chained.begin_and_claim(&consumer, &[&ahead]).await.unwrap(), [true]);
    db.store.advance_from(holder.connection(), &consumer, "orders", "order", 1, false).await.unwrap();
    let handle = async |mut session: S::Session| {
        db.store.advance_from(session.connection(), &consumer, "orders", "order", 2, false).await.unwrap();
        session.rollback().await.unwrap();
    };
    let plain_claim = async {
        let mut session = db.store.open().await.unwrap();
        session.begin().await.unwrap();
        assert_eq!(session.claim(&consumer, &[&held]).await.unwrap(), [false]);
        session.rollback().await.unwrap();
    };
    let commit = async {
        // Longer than a consumer's claim waits on any database.
        sleep(Duration::from_millis(2500)).await;
        holder.prove_and_commit(&consumer, &[&held]).await.unwrap();
    };
    tokio::join!(handle(single), handle(chained), plain_claim, commit);
}

async fn check<S: Store>(db: Database<S>) {
    held_claims_and_leases_fail_early(&db).await;
    handlers_and_plain_claims_keep_waiting(&db).await;
    db.remove().await;
}

async fn with_plain_transactions(db: Database<MySqlInbox>) -> Database<MySqlInbox> {
    let options = MySqlInboxOptions::default().schema(db.store.schema().await.unwrap()).unwrap();
    Database {
        store: MySqlInbox::with_options(db.store.pool().clone(), options.plain_transactions(true)),
        ..db
    }
}

#[test]
fn only_a_consumers_claim_waits_briefly_on_the_model() {
    test_support::model::in_virtual_time(async { check(Database::model().await).await });
}

#[tokio::test]
async fn only_a_consumers_claim_waits_briefly_on_postgres() {
    let sandbox = shared_sandbox().await;
    // The protocol for a transaction pooler.
    let (server, options) =
        (sandbox.server().extra_float_digits(None), sandbox.options().named_statements(false));
    let store = sandbox.store_at(server, 8, options);
    sandbox.migrate(&store).await.unwrap();
    tokio::join!(check(Database::postgres().await), check(Database { sandbox: Box::new(sandbox), store }));
}

#[tokio::test]
async fn only_a_consumers_claim_waits_briefly_on_mysql() {
    let plain = with_plain_transactions(Database::mysql().await).await;
    tokio::join!(check(Database::mysql().await), check(plain));
}

#[tokio::test]
async fn only_a_consumers_claim_waits_briefly_on_mariadb() {
    let plain = with_plain_transactions(Database::mariadb().await).await;
    tokio::join!(check(Database::mariadb().await), check(plain));
}

#[tokio::test]
async fn busy_sqlite_database_is_a_plain_conflict() {
    let db = Database::sqlite().await;
    let file = db.store.pool().connect_options().as_ref().clone().busy_timeout(Duration::from_millis(10));
    let store =
        SqliteInbox::with_options(sqlx::SqlitePool::connect_lazy_with(file), SqliteInboxOptions::default());
    let (mut session, mut other) = (store.open().await.unwrap(), db.store.pool().acquire().await.unwrap());
    let writer = other.begin_with("BEGIN IMMEDIATE").await.unwrap();
    let error = session.begin_and_claim(&billing(), &[&key("1").id]).await.unwrap_err();
    assert!(error.fault() == Fault::Conflict && !is_held(&error), "{error:?}");
    writer.rollback().await.unwrap();
    drop((session, other));
    db.remove().await;
}
