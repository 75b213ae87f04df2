//! Behaviour specific to MySQL and MariaDB.

/// Runs each of these tests on both servers.
macro_rules! on_both_servers {
    ($($test:ident),+ $(,)?) => {
        test_support::test_modules!(#[tokio::test(flavor = "multi_thread", worker_threads = 2)] [$($test),+] in {
            mysql: test_servers::services::mysql::url().unwrap(),
            mariadb: test_servers::services::mariadb::url().unwrap(),
        } |test, url| {
            let sandbox = $crate::sandbox::mysql::Sandbox::new(&url).await.unwrap();
            test(&sandbox).await;
            aftercommit_conformance::driver::store::StoreSandbox::tear_down(&sandbox).await.unwrap();
        });
    };
}

mod handlers;
mod imitated;
mod plain;
mod pools;
pub(crate) mod private_server;
mod producers;
mod read_only;
mod setup;

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{MessageId, StoreError};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session as _;
use aftercommit_sql::driver::MySqlSession;
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};
use sqlx::{AssertSqlSafe, ConnectOptions as _, MySqlConnection};

use crate::database::billing;
use crate::sandbox::mysql::{Sandbox, number, store_with};

async fn migrated(sandbox: &Sandbox) -> MySqlInbox {
    let store = sandbox.store(20).await.unwrap();
    store.migrate().await.unwrap();
    store
}

/// A store on the sandbox's tables, with plain or XA transactions.
fn store_of(sandbox: &Sandbox, is_plain: bool) -> MySqlInbox {
    store_with(sandbox.server(), "DO 0", MySqlInboxOptions::default().plain_transactions(is_plain))
}

/// A session whose transaction has claimed a new id.
async fn claimed(store: &MySqlInbox, id: &str) -> MySqlSession {
    let mut session = store.open().await.unwrap();
    assert_eq!(session.begin_and_claim(&billing(), &[&MessageId::new(id).unwrap()]).await.unwrap(), [true]);
    session
}

/// A session that has committed all but the last of these new ids, each together with the claim of the next.
async fn claimed_ahead(store: &MySqlInbox, ids: &[&str]) -> MySqlSession {
    let mut session = claimed(store, ids[0]).await;
    for pair in ids.windows(2) {
        let [current, next] = [pair[0], pair[1]].map(|id| MessageId::new(id).unwrap());
        assert!(
            session
                .commit_and_claim(&billing(), &[&current], &mut || Some(next.clone().into()))
                .await
                .unwrap()
        );
        assert_eq!(session.begin_and_claim(&billing(), &[&next]).await.unwrap(), [true]);
    }
    session
}

async fn commit(session: &mut MySqlSession, id: &str) -> Result<(), StoreError> {
    session.prove_and_commit(&billing(), &[&MessageId::new(id).unwrap()]).await
}

/// Returns the number of the statements' error.
async fn run(db: &mut MySqlConnection, sql: &str) -> Result<(), u16> {
    let result = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(db).await;
    result.map(drop).map_err(|error| number(&error).unwrap_or_else(|| panic!("{sql}: {error}")))
}

/// Causes a deadlock that rolls back the transaction of `db`. `statement` must lock the second parent; its result is returned.
async fn deadlock(sandbox: &Sandbox, db: &mut MySqlConnection, statement: &str) -> Result<(), u16> {
    let mut other = sandbox.server().connect().await.unwrap();
    // InnoDB rolls back the transaction that has written less.
    let rows = vec!["('other')"; 200].join(", ");
    let begin = format!(
        "INSERT IGNORE INTO parents VALUES (1), (2); BEGIN; INSERT INTO effects VALUES {rows}; SELECT * FROM parents WHERE id = 2 FOR UPDATE"
    );
    run(&mut other, &begin).await.unwrap();
    run(db, "SELECT * FROM parents WHERE id = 1 FOR UPDATE").await.unwrap();
    let (result, other_result) = tokio::join!(
        run(db, statement),
        run(&mut other, "SELECT * FROM parents WHERE id = 1 FOR UPDATE; ROLLBACK")
    );
    other_result.unwrap();
    result
}

const LOCK_SECOND_PARENT: &str = "SELECT * FROM parents WHERE id = 2 FOR UPDATE";

async fn expect_nothing_committed(sandbox: &Sandbox) {
    assert_eq!((sandbox.effects().await.unwrap(), sandbox.claims().await.unwrap()), (vec![], vec![]));
}

async fn expect_claimable_after_rollback(sandbox: &Sandbox, session: &mut MySqlSession, id: &str) {
    session.rollback().await.unwrap();
    expect_nothing_committed(sandbox).await;
    assert_eq!(session.begin_and_claim(&billing(), &[&MessageId::new(id).unwrap()]).await.unwrap(), [true]);
    session.rollback().await.unwrap();
}
