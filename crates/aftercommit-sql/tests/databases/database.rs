//! Any database, for tests that have one body for all.

use std::error::Error;
use std::time::Duration;

use aftercommit_conformance::driver::store::{Act, StoreSandbox};
use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::SequenceStore;
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter};
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, NotHeld};
use aftercommit_inbox::driver::store::ClaimHeld;
use aftercommit_inbox::driver::{InboxAdmin, LeaseStore, Session};
use aftercommit_model_store::{Edit, ModelStore};
use aftercommit_sql::{MySqlInbox, PgInbox, SqliteInbox};
use sqlx::AssertSqlSafe;

use crate::postgres::shared_sandbox;
use crate::sandbox::{mysql, sqlite};

pub(crate) const HOUR: Duration = Duration::from_hours(1);

/// Runs generic tests on every SQL database. Those in `with_model` also run on the model store, in virtual time.
macro_rules! on_each_database {
    (with_model [$($shared:ident),+ $(,)?] $(, $test:ident)* $(,)?) => {
        on_each_database!($($shared),+ $(, $test)*);

        mod model_store {
            $(#[test]
            fn $shared() {
                test_support::model::in_virtual_time(async {
                    super::$shared(&$crate::database::Database::model().await).await;
                });
            })+
        }
    };
    ($($test:ident),+ $(,)?) => {
        test_support::test_modules!(#[tokio::test] [$($test),+] in {
            postgres: $crate::database::Database::postgres().await,
            mysql: $crate::database::Database::mysql().await,
            mariadb: $crate::database::Database::mariadb().await,
            sqlite: $crate::database::Database::sqlite().await,
        } |test, database| {
            test(&database).await;
            database.remove().await;
        });
    };
}

pub(crate) trait Store: LeaseStore + SequenceStore + InboxAdmin {
    async fn edit(&self, edit: Edit);

    /// Renames a column, so that storing a message fails, or restores it. Returns `false` if the store has no schema.
    async fn break_failure_table(&self, is_broken: bool) -> bool;

    /// Whether the server refuses a handler's ROLLBACK, which is then an ordinary failed statement.
    const REFUSES_ROLLBACK: bool = false;
}

impl Store for ModelStore {
    async fn edit(&self, edit: Edit) {
        self.apply_edit(edit).await.unwrap();
    }

    async fn break_failure_table(&self, _: bool) -> bool {
        false
    }
}

impl<S: SqlStore> Store for S {
    const REFUSES_ROLLBACK: bool = S::USES_XA;

    async fn edit(&self, edit: Edit) {
        // PostgreSQL would run them in one transaction, which can deadlock with a consumer that locks the tables in another order.
        for statement in crate::edits::sql::<S>(edit).split("; ") {
            self.execute(statement).await;
        }
    }

    async fn break_failure_table(&self, is_broken: bool) -> bool {
        let names = if is_broken { "history TO broken" } else { "broken TO history" };
        self.execute(&format!("ALTER TABLE {{s}}.inbox_failures RENAME COLUMN {names}")).await;
        true
    }
}

pub(crate) trait SqlStore: LeaseStore + SequenceStore + InboxAdmin {
    const USES_XA: bool = false;

    /// Runs SQL that writes; `{s}` qualifies a table.
    async fn execute(&self, sql: &str);

    /// A table's name with its schema.
    async fn qualified(&self, table: &str) -> String;

    /// An expression for a time that lies `seconds` after a column's.
    fn shifted(column: &str, seconds: i64) -> String;

    /// A literal for the start of a day.
    fn time(date: &str) -> String {
        format!("'{date}T00:00:00.000Z'")
    }
}

impl SqlStore for PgInbox {
    async fn execute(&self, sql: &str) {
        let sql = sql.replace("{s}", &self.schema().await.unwrap());
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(self.pool()).await.unwrap();
    }

    async fn qualified(&self, table: &str) -> String {
        format!("{}.{table}", self.schema().await.unwrap())
    }

    fn shifted(column: &str, seconds: i64) -> String {
        format!("{column} + interval '{seconds} s'")
    }
}

impl SqlStore for MySqlInbox {
    const USES_XA: bool = true;

    async fn execute(&self, sql: &str) {
        let sql = sql.replace("{s}", &self.schema().await.unwrap());
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(self.pool()).await.unwrap();
    }

    async fn qualified(&self, table: &str) -> String {
        format!("{}.{table}", self.schema().await.unwrap())
    }

    fn shifted(column: &str, seconds: i64) -> String {
        format!("{column} + INTERVAL {seconds} SECOND")
    }

    fn time(date: &str) -> String {
        format!("'{date}'")
    }
}

impl SqlStore for SqliteInbox {
    async fn execute(&self, sql: &str) {
        // A statement on the pool only polls for the write lock, which busy consumers and relays pass to each other.
        let mut tx = self.begin().await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(sql.replace("{s}", "main"))).execute(&mut *tx).await.unwrap();
        tx.commit().await.unwrap();
    }

    async fn qualified(&self, table: &str) -> String {
        format!("main.{table}")
    }

    fn shifted(column: &str, seconds: i64) -> String {
        format!("strftime('%Y-%m-%dT%H:%M:%fZ', {column}, '{seconds} seconds')")
    }
}

/// A migrated store.
pub(crate) struct Database<S: Store> {
    pub(crate) sandbox: Box<dyn StoreSandbox<S>>,
    pub(crate) store: S,
}

impl Database<PgInbox> {
    pub(crate) async fn postgres() -> Self {
        Self::open(shared_sandbox().await).await
    }
}

impl Database<MySqlInbox> {
    pub(crate) async fn mysql() -> Self {
        Self::open(mysql::Sandbox::new(&test_servers::services::mysql::url().unwrap()).await.unwrap()).await
    }

    pub(crate) async fn mariadb() -> Self {
        Self::open(mysql::Sandbox::new(&test_servers::services::mariadb::url().unwrap()).await.unwrap()).await
    }
}

impl Database<SqliteInbox> {
    pub(crate) async fn sqlite() -> Self {
        Self::open(sqlite::Sandbox::new(&std::env::temp_dir()).await.unwrap()).await
    }
}

impl Database<ModelStore> {
    pub(crate) async fn model() -> Self {
        Self::open(test_support::model::Sandbox::default()).await
    }
}

impl<S: Store> Database<S> {
    pub(crate) async fn open(sandbox: impl StoreSandbox<S> + 'static) -> Self {
        let store = sandbox.store(8).await.unwrap();
        sandbox.migrate(&store).await.unwrap();
        Self { sandbox: Box::new(sandbox), store }
    }

    pub(crate) async fn remove(self) {
        self.sandbox.tear_down().await.unwrap();
    }

    /// A store with its own pool, as another process has.
    pub(crate) async fn other_store(&self) -> S {
        self.sandbox.store(6).await.unwrap()
    }

    /// Simulates elapsed time, by moving every stored time into the past.
    pub(crate) async fn pass(&self, time: Duration) {
        self.store.edit(Edit::Age(time)).await;
    }

    pub(crate) async fn insert_records(&self, consumer: &str, ids: impl IntoIterator<Item: AsRef<str>>) {
        let ids = ids.into_iter().map(|id| MessageId::new(id.as_ref()).unwrap());
        self.store.edit(Edit::InsertRecords(ConsumerName::new(consumer).unwrap(), ids.collect())).await;
    }

    /// Leases for an hour.
    pub(crate) async fn acquire(&self, key: &LeaseKey) -> Acquisition {
        self.acquire_all(&[key]).await.remove(0)
    }

    /// Asks again while a concurrent transaction holds one of the leases, as a consumer does.
    pub(crate) async fn acquire_all(&self, keys: &[&LeaseKey]) -> Vec<Acquisition> {
        let mut session = self.store.open().await.unwrap();
        loop {
            match self.store.acquire_leases(&mut session, keys, HOUR).await {
                Err(error) if is_held(&error) => {}
                result => return result.unwrap(),
            }
        }
    }

    /// Does all of a completion but its commit, with the token as its effect. `None`: the message is done already.
    pub(crate) async fn prepare(
        &self,
        session: &mut S::Session,
        key: &LeaseKey,
    ) -> Option<Result<(), NotHeld>> {
        if session.begin_and_claim(&key.consumer, &[&key.id]).await.unwrap() == [false] {
            return None;
        }
        let fenced = self.store.complete_lease(session.connection(), key).await.unwrap();
        self.sandbox.act(session.connection(), Act::Effect(&key.token)).await.unwrap();
        Some(fenced)
    }

    pub(crate) async fn complete(
        &self,
        session: &mut S::Session,
        key: &LeaseKey,
    ) -> Option<Result<(), NotHeld>> {
        let prepared = self.prepare(session, key).await;
        match prepared {
            Some(Ok(())) => session.prove_and_commit(&key.consumer, &[&key.id]).await.unwrap(),
            _ => session.rollback().await.unwrap(),
        }
        prepared
    }

    pub(crate) async fn entries(&self, change: impl FnOnce(&mut InboxFilter)) -> Vec<InboxEntry> {
        let mut filter = InboxFilter::default();
        change(&mut filter);
        self.store.list(&filter, usize::MAX).await.unwrap()
    }
}

pub(crate) fn is_held(error: &StoreError) -> bool {
    error.fault() == Fault::Conflict && error.source().is_some_and(<dyn Error>::is::<ClaimHeld>)
}

pub(crate) fn billing() -> ConsumerName {
    ConsumerName::new("billing").unwrap()
}

/// A fresh token for a message of `billing`.
pub(crate) fn key(id: &str) -> LeaseKey {
    LeaseKey::new(billing(), MessageId::new(id).unwrap())
}

pub(crate) fn granted(attempt: u32, taken_from: Option<&LeaseKey>) -> Acquisition {
    Acquisition::Granted { attempt, taken_from: taken_from.map(|key| key.token.clone()), has_bare_key: false }
}
