//! Seeded histories, mirrored in random batches with rollbacks. The copy must equal the original, or report why it cannot.

mod original;

use std::time::Duration;

use aftercommit::inbox::driver::Session as _;
use aftercommit::sql::sqlx::{self, AssertSqlSafe};
use aftercommit::{BatchHandler as _, FailureClass, Subscription};
use aftercommit_mapping::Decoder;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::original::{KEYS, OTHER_TABLE, Original, Workload};
use super::check::scope;
use super::handler::MirrorHandler;
use super::maintenance::{Maintenance, Pass};
use super::state::{Deferred, KEY_CHANGE, OVERFLOW, parse};
use super::{Mirror, MirrorStore};
#[cfg(any(feature = "postgres", feature = "mysql"))]
use crate::test_store::on_server;

async fn simulate<S: MirrorStore>(
    store: &S,
    table: &str,
    seeds: u64,
    query: impl AsyncFn(String) -> Vec<String>,
) {
    store.apply_migrations().await.unwrap();
    query(format!(
        "CREATE TABLE {table} (id int PRIMARY KEY, email int NOT NULL UNIQUE, large text NOT NULL)"
    ))
    .await;
    let mut equal = 0;
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let is_flattened = seed % 3 == 2;
        let workload = Workload {
            partitions: if seed % 2 == 0 { 1 } else { 3 },
            is_flattened,
            changes_keys: random.random_bool(0.7),
            truncates: !is_flattened && random.random_bool(0.4),
            resends: random.random_bool(0.7),
            has_other_table: !is_flattened && random.random_bool(0.5),
        };
        let original = Original::run(workload, &mut random);
        query(format!("DELETE FROM {table}")).await;
        let Some(deferred) = mirror(store, table, seed, &original, &mut random).await else { continue };
        let copy = query(format!("SELECT concat(id, ' ', email, ' ', large) FROM {table} ORDER BY id")).await;
        // Only a flattened key change can lack its large value, and then that row alone may differ.
        assert!(
            deferred.is_empty() || is_flattened && workload.changes_keys,
            "seed {seed}, {workload:?}: {deferred:?}"
        );
        let mut expected = original.rows();
        expected.retain(|row| !deferred.iter().any(|id| row.starts_with(id)));
        assert_eq!(copy, expected, "seed {seed}, {workload:?}");
        equal += u64::from(deferred.is_empty());
    }
    println!("{equal} of {seeds} copies are equal, and the others reported why not");
    assert!(equal > seeds / 2);
}

/// Returns the keys that stay deferred, or `None` if a truncation was rightly refused.
async fn mirror<S: MirrorStore>(
    store: &S,
    table: &str,
    seed: u64,
    original: &Original,
    random: &mut StdRng,
) -> Option<Vec<String>> {
    let subscription = Subscription::new("c", format!("s{seed}")).unwrap();
    let scope = scope(store, &subscription).await.unwrap();
    let mut mirror = Mirror::new(table.to_owned());
    let maintenance = Maintenance::new(store.clone(), mirror.clone(), scope.clone());
    let start = |mirror| MirrorHandler::new(store.clone(), mirror, scope.clone(), Decoder::new(1), "kafka");
    let mut handler = start(mirror.clone());
    let mut pass = Pass::default();
    let mut retry =
        async || maintenance.retry(&maintenance.partitions().await.unwrap(), &mut pass).await.unwrap();
    let (events, mut done) = (original.deliveries(random), 0);
    while done < events.len() {
        let size = [1, 3, 10, 50][random.random_range(0..4)];
        let messages = Vec::from_iter(events[done..].iter().take(size).map(|it| &it.message));
        let mut session = store.open().await.unwrap();
        session.begin().await.unwrap();
        match handler.handle(session.connection(), &messages).await {
            Ok(_) if random.random_bool(0.1) => session.rollback().await.unwrap(),
            Ok(handled) => {
                session.prove_and_commit(&subscription.consumer, &[]).await.unwrap();
                done += handled.len();
            }
            Err(failure) => {
                session.rollback().await.unwrap();
                let event = &events[done];
                if event.is_other && mirror.exclude_tables.is_empty() {
                    // The operator follows the advice. A batch reports a pause as transient.
                    assert_ne!(failure.class(), FailureClass::Poison, "seed {seed}: {}", failure.chain());
                    mirror.exclude_tables.push(OTHER_TABLE.to_owned());
                    handler = start(mirror.clone());
                    continue;
                }
                let is_overtaken = events[..done]
                    .iter()
                    .any(|it| it.partition != event.partition && it.lsn > event.lsn && !it.is_other);
                let found = (failure.class(), event.operation, is_overtaken);
                assert_eq!(found, (FailureClass::Poison, "t", true), "seed {seed}: {}", failure.chain());
                return None;
            }
        }
        drop(session);
        if random.random_bool(0.2) {
            retry().await;
        }
    }
    // Until two passes through the largest possible overflow have written nothing.
    let mut idle = 0;
    while idle < 2 * KEYS
        && maintenance.partitions().await.unwrap().iter().any(|(_, it)| it.deferred_count() > 0)
    {
        idle = if retry().await > 0 { 0 } else { idle + 1 };
    }
    assert_eq!(mirror.exclude_tables.is_empty(), events.iter().all(|it| !it.is_other), "seed {seed}");
    let expired = store.expired(&scope, KEY_CHANGE, Duration::ZERO).await.unwrap();
    maintenance.expire(Duration::ZERO).await.unwrap();
    assert!(store.list(&scope, KEY_CHANGE).await.unwrap().iter().all(|(name, _)| !expired.contains(name)));
    let partitions = maintenance.partitions().await.unwrap();
    let overflow = store.list(&scope, OVERFLOW).await.unwrap();
    assert_eq!(partitions.iter().map(|(_, it)| it.overflow).sum::<usize>(), overflow.len(), "seed {seed}");
    let overflow = overflow.iter().map(|record| parse::<Deferred>(record).unwrap().unwrap());
    let deferred = partitions.into_iter().flat_map(|(_, it)| it.deferred).chain(overflow);
    Some(deferred.map(|it| it.change.key.concat()).collect())
}

macro_rules! query {
    ($store:ident) => {
        async |sql: String| sqlx::query_scalar(AssertSqlSafe(sql)).fetch_all($store.pool()).await.unwrap()
    };
}

#[cfg(feature = "sqlite")]
async fn on_sqlite(seeds: u64) {
    let (store, _folder) = crate::test_store::sqlite().await;
    simulate(&store, "copy", seeds, query!(store)).await;
}

/// SQLite, which is the fastest, runs five times as many.
async fn on_each_database(seeds: u64) {
    #[cfg(feature = "sqlite")]
    on_sqlite(seeds * 5).await;
    #[cfg(feature = "postgres")]
    on_server!(Postgres, |store, schema| simulate(&store, &format!("{schema}.copy"), seeds, query!(store)));
    #[cfg(feature = "mysql")]
    on_server!(MySql, |store, schema| simulate(&store, &format!("{schema}.copy"), seeds, query!(store)));
}

#[tokio::test]
async fn copy_equals_the_original() {
    on_each_database(6).await;
}

#[tokio::test]
async fn many_seeds_give_equal_copies() {
    on_each_database(200).await;
}
