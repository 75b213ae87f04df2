use aftercommit::Subscription;
use aftercommit::core::ConsumerName;
use aftercommit::inbox::driver::Session as _;
use futures_util::future::join_all;

use super::*;
use crate::MirrorDatabase;
#[cfg(any(feature = "postgres", feature = "mysql"))]
use crate::test_store::on_server;

async fn begin<S: Records>(store: &S) -> S::Session {
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();
    session
}

async fn append<S: Records>(store: &S, scope: &Scope, names: &[&str], text: &str) {
    let (mut session, names) = (begin(store).await, Vec::from_iter(names.iter().map(ToString::to_string)));
    let mut records = S::lock(session.connection(), scope, &names).await.unwrap();
    assert!(records.iter().map(|(name, _)| name).eq(&names));
    records.iter_mut().for_each(|(_, value)| value.push_str(text));
    S::save(session.connection(), scope, &records).await.unwrap();
    session.prove_and_commit(&ConsumerName::new("c").unwrap(), &[]).await.unwrap();
}

async fn check<S: Records + MirrorDatabase>(store: &S) {
    let subscription = Subscription::new("c", "s").unwrap();
    let before_migration = store.for_mirrors().records(&subscription, "").await.unwrap();
    assert!(before_migration.is_empty());

    store.apply_migrations().await.unwrap();
    let table = store.records_table().await.unwrap();
    let [scope, other] = ["s'", "S'"].map(|it| Scope {
        table: table.clone(),
        consumer: ConsumerName::new("c").unwrap(),
        source: it.into(),
    });

    // Concurrent creators lose no update.
    let text = "'\\😀";
    join_all((0..4).map(|_| append(store, &scope, &["A/1", "a", "a/1", "a/é", "a0"], text))).await;
    let listed = ["a/1", "a/é"].map(|name| (name.to_owned(), text.repeat(4)));
    assert_eq!(store.list(&scope, "a/").await.unwrap(), listed);
    assert_eq!(store.page(&scope, "a/", "", 1).await.unwrap(), listed[..1]);
    assert_eq!(store.page(&scope, "a/", "a/1", 9).await.unwrap(), listed[1..]);

    // A lock blocks neither a reader nor, on a server, the records around it.
    let mut holder = begin(store).await;
    S::lock(holder.connection(), &scope, &["a/1", "a/3", "a/é"].map(String::from)).await.unwrap();
    assert_eq!(store.list(&scope, "a/").await.unwrap(), listed);
    if store.max_sessions() > 1 {
        append(store, &scope, &["a", "a/0", "a/2", "a/4", "a0"], "x").await;
    }
    holder.rollback().await.unwrap();
    drop(holder);

    let large = "x".repeat(600_000);
    append(store, &other, &["a/1", "a/2"], &large).await;
    let age = Duration::from_secs(600);
    assert_eq!(store.expired(&other, "a/", age).await.unwrap(), [""; 0]);
    let (expired, mut session) =
        (store.expired(&scope, "a/", Duration::ZERO).await.unwrap(), begin(store).await);
    S::remove(session.connection(), &other, &expired, Some(age)).await.unwrap();
    S::remove(session.connection(), &scope, &expired, Some(Duration::ZERO)).await.unwrap();
    session.prove_and_commit(&ConsumerName::new("c").unwrap(), &[]).await.unwrap();
    assert!(store.list(&other, "").await.unwrap().iter().map(|(_, value)| value).eq([&large; 2]));
    let names = Vec::from_iter(store.list(&scope, "").await.unwrap().into_iter().map(|(name, _)| name));
    assert_eq!(names, ["A/1", "a", "a0"]);
}

#[cfg(feature = "sqlite")]
#[tokio::test]
async fn records_work_on_sqlite() {
    use aftercommit::sql::{SqliteInbox, SqliteInboxOptions};
    let (folder, options) =
        (tempfile::tempdir().unwrap(), SqliteInboxOptions::default().table_prefix("p_").unwrap());
    check(&SqliteInbox::open(folder.path().join("a.db"), options).await.unwrap()).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn records_work_on_postgres() {
    on_server!(Postgres, |store, schema| check(&store));
}

#[cfg(feature = "mysql")]
#[tokio::test]
async fn records_work_on_mysql() {
    on_server!(MySql, |store, schema| check(&store));
}
