//! Retries of deferred changes, on each database.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::inbox::driver::Session as _;
use aftercommit::sql::sqlx::{self, AssertSqlSafe};
use aftercommit::{BatchHandler as _, Message, Subscription};
use aftercommit_mapping::Decoder;
use serde_json::json;

use crate::check::scope;
use crate::handler::MirrorHandler;
use crate::maintenance::{Maintenance, Pass};
use crate::state::{State, overflow_name};
#[cfg(any(feature = "postgres", feature = "mysql"))]
use crate::test_store::on_server;
use crate::writer::Writer;
use crate::{DEFAULT_PLACEHOLDER, Mirror, MirrorStore};

/// Enough for two passes through the overflow, whose pages have one record in tests.
const RETRIES: usize = 8;

fn update(id: u32, email: u32, note: &str) -> Message {
    let after = json!({"id": id, "email": email, "note": note});
    let source = json!({"connector": "postgresql", "table": "original", "ts_ms": 1, "lsn": 1});
    let mut message = Message::default();
    message.body =
        Some(json!({"before": null, "after": after, "source": source, "op": "u"}).to_string().into());
    message.key = Some(json!({"id": id}).to_string().into());
    message
}

async fn commit_each<S: MirrorStore>(store: &S, handler: &MirrorHandler<S>, messages: &[Message]) {
    let consumer = ConsumerName::new("c").unwrap();
    for message in messages {
        let mut session = store.open().await.unwrap();
        session.begin().await.unwrap();
        handler.handle(session.connection(), &[message]).await.unwrap();
        session.prove_and_commit(&consumer, &[]).await.unwrap();
    }
}

async fn swap_beside_a_lasting_conflict<S: MirrorStore>(
    store: &S,
    table: &str,
    query: impl AsyncFn(String) -> Vec<String>,
) {
    store.apply_migrations().await.unwrap();
    query(format!("CREATE TABLE {table} (id int PRIMARY KEY, email int UNIQUE, note text)")).await;
    query(format!(
        "INSERT INTO {table} VALUES (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c'), (4, 4, 'd'), (5, 5, 'e')"
    ))
    .await;
    let subscription = Subscription::new("c", "s").unwrap();
    let scope = scope(store, &subscription).await.unwrap();
    let mirror = Mirror::new(table.to_owned());
    let maintenance = Maintenance::new(store.clone(), mirror.clone(), scope.clone());
    let handler = MirrorHandler::new(store.clone(), mirror, scope, Decoder::new(1), "kafka");
    // Returns the number of changes that stay deferred.
    let apply = async |messages: &[Message]| {
        commit_each(store, &handler, messages).await;
        let mut pass = Pass::default();
        for _ in 0..RETRIES {
            maintenance.retry(&maintenance.partitions().await.unwrap(), &mut pass).await.unwrap();
        }
        let partitions = maintenance.partitions().await.unwrap();
        partitions.iter().map(|(_, partition)| partition.deferred_count()).sum::<usize>()
    };
    let rows =
        async || query(format!("SELECT concat(id, ' ', email, ' ', note) FROM {table} ORDER BY id")).await;

    // Rows 1 and 2 swap. Row 4 waits for row 3, which waits for row 5.
    // Row 3 is deferred first, so that it is in the partition's own record, which every retry includes.
    let changes = [
        update(3, 5, "first"),
        update(1, 2, "first"),
        update(4, 3, DEFAULT_PLACEHOLDER),
        update(2, 1, DEFAULT_PLACEHOLDER),
        update(1, 2, "second"),
        update(3, 5, "second"),
    ];
    let deferred = apply(&changes).await;
    assert_eq!(rows().await, ["1 2 second", "2 1 b", "3 3 c", "4 4 d", "5 5 e"]);
    assert_eq!(deferred, 2);

    let deferred = apply(&[update(5, 6, "e")]).await;
    assert_eq!(rows().await, ["1 2 second", "2 1 b", "3 5 second", "4 3 d", "5 6 e"]);
    assert_eq!(deferred, 0);
}

async fn retry_that_runs_out_of_time<S: MirrorStore>(
    store: &S,
    table: &str,
    query: impl AsyncFn(String) -> Vec<String>,
) {
    store.apply_migrations().await.unwrap();
    let columns = "id int PRIMARY KEY, email int UNIQUE, note text, parent int";
    query(format!("CREATE TABLE {table} ({columns}, FOREIGN KEY (parent) REFERENCES {table} (id))")).await;
    query(format!("INSERT INTO {table} (id, email) VALUES (1, 1), (2, 2)")).await;
    let subscription = Subscription::new("c", "s").unwrap();
    let scope = scope(store, &subscription).await.unwrap();
    let mirror = Mirror::new(table.to_owned());
    let handler = MirrorHandler::new(store.clone(), mirror.clone(), scope.clone(), Decoder::new(1), "kafka");
    // The conflict of row 3 lasts, and that of row 4 ends.
    commit_each(store, &handler, &[update(3, 1, "c"), update(4, 2, "d"), update(2, 5, "b")]).await;

    // Each retry has time for one change, and the third starts with row 4. The foreign key rules out writing it in a set.
    for (first, written) in [(0, 0), (2, 0), (3, 1)] {
        let mut session = store.open().await.unwrap();
        session.begin().await.unwrap();
        let state = State::new(Some(&scope));
        let mut writer = Writer::begin(store, session.connection(), &mirror, state).await.unwrap();
        let partitions = BTreeSet::from(["partition:0".to_owned()]);
        let overflow = BTreeSet::from([overflow_name("partition:0", &vec!["4".to_owned()])]);
        writer.load(partitions, overflow).await.unwrap();
        assert_eq!(writer.retry(first, Duration::ZERO).await.unwrap(), written);
        writer.finish().await.unwrap();
        session.prove_and_commit(&subscription.consumer, &[]).await.unwrap();
    }
    let rows = query(format!("SELECT concat(id, ' ', email) FROM {table} ORDER BY id")).await;
    assert_eq!(rows, ["1 1", "2 5", "4 2"]);
}

macro_rules! check {
    ($test:ident, $store:ident, $table:expr) => {
        $test(&$store, $table, async |sql: String| {
            sqlx::query_scalar(AssertSqlSafe(sql)).fetch_all($store.pool()).await.unwrap()
        })
    };
}

macro_rules! on_each_database {
    ($test:ident) => {
        mod $test {
            use super::*;

            #[cfg(feature = "sqlite")]
            #[tokio::test]
            async fn on_sqlite() {
                let (store, _folder) = crate::test_store::sqlite().await;
                check!($test, store, "copy").await;
            }

            #[cfg(feature = "postgres")]
            #[tokio::test]
            async fn on_postgres() {
                on_server!(Postgres, |store, schema| check!($test, store, &format!("{schema}.copy")));
            }

            #[cfg(feature = "mysql")]
            #[tokio::test]
            async fn on_mysql() {
                on_server!(MySql, |store, schema| check!($test, store, &format!("{schema}.copy")));
            }
        }
    };
}

on_each_database!(swap_beside_a_lasting_conflict);
on_each_database!(retry_that_runs_out_of_time);
