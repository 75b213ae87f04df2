//! SeaORM inside the inbox transaction.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Failure, Fault};
use aftercommit_inbox::{Consumer, Deduplicator, Handled, InboxStore, typed_fn};
use aftercommit_outbox::OutboxStore as _;
use aftercommit_sql::SeaOrmConnection;
use aftercommit_sql::driver::sea_orm::Driver;
use sea_orm::{
    ActiveModelTrait as _, ConnAcquireErr, ConnectionTrait, DbBackend, DbErr, EntityTrait as _,
    IsolationLevel, PaginatorTrait as _, QueryOrder as _, Set, SqlErr, TransactionSession as _,
    TransactionTrait as _,
};
use tokio::sync::Barrier;

use crate::database::{Database, SqlStore as _};
use crate::harness::{Harness, billing_orders, stop};
use crate::producer_store::{ProducerStore, event, publish_ids};
use crate::wrapped_errors::Transparent;

#[allow(unreachable_pub, reason = "SeaORM's macros need public items")]
#[expect(clippy::empty_enums, reason = "SeaORM generates an enum, even without relations")]
mod parcel {
    use sea_orm::entity::prelude::*;

    #[sea_orm::model]
    #[derive(Clone, Debug, PartialEq, Eq, DeriveEntityModel)]
    #[sea_orm(table_name = "parents")]
    pub struct Model {
        #[sea_orm(primary_key, auto_increment = false)]
        pub id: i32,
    }

    impl ActiveModelBehavior for ActiveModel {}
}

on_each_database!(
    entities_commit_with_the_inbox_record,
    savepoints_keep_only_what_was_committed,
    events_commit_or_roll_back_with_their_savepoint
);

async fn insert(db: &impl ConnectionTrait, id: i32) -> Result<(), DbErr> {
    parcel::ActiveModel { id: Set(id) }.insert(db).await.map(drop)
}

/// Runs `effect` in an inbox transaction.
async fn once<S: ProducerStore<Connection: Driver>, T>(
    database: &Database<S>,
    id: &str,
    effect: impl AsyncFnOnce(&SeaOrmConnection<'_, S::Connection>) -> Result<T, Failure>,
) -> Result<Option<T>, aftercommit_inbox::OnceError> {
    let inbox = Deduplicator::builder(database.other_store().await, "billing").start().await.unwrap();
    inbox
        .once(id, async |db| {
            let db = SeaOrmConnection::new(db);
            if db.get_database_backend() == DbBackend::Postgres {
                let table = database.store.statements().await.cancel("").sql;
                db.execute_unprepared(&format!(
                    "SET LOCAL search_path = {}",
                    table.split('"').nth(1).unwrap()
                ))
                .await?;
            }
            effect(&db).await
        })
        .await
}

async fn stored<S: ProducerStore<Connection: Driver>>(database: &Database<S>) -> Vec<i32> {
    let read = async |db: &SeaOrmConnection<'_, _>| {
        Ok(parcel::Entity::find().order_by_asc(parcel::Column::Id).all(db).await?)
    };
    once(database, &rand::random::<u64>().to_string(), read)
        .await
        .unwrap()
        .unwrap()
        .iter()
        .map(|it| it.id)
        .collect()
}

async fn entities_commit_with_the_inbox_record<S: ProducerStore<Connection: Driver>>(database: &Database<S>) {
    let failed = once(database, "a", async |db| {
        insert(db, 1).await?;
        Err::<(), _>(Failure::transient("planned"))
    });
    failed.await.unwrap_err();
    assert_eq!(stored(database).await, [0; 0]);
    let applied = once(database, "a", async |db| {
        insert(db, 2).await?;
        // This API opens nested transactions of its own.
        parcel::ActiveModel::builder().set_id(3).insert(db).await?;
        tokio::try_join!(insert(db, 4), insert(db, 5))?;
        assert_eq!(parcel::Entity::find_by_id(9).one(db).await?, None);
        Ok(parcel::Entity::delete_by_id(5).exec(db).await?.rows_affected)
    });
    assert_eq!(applied.await.unwrap(), Some(1));
    assert_eq!(stored(database).await, [2, 3, 4]);
}

async fn savepoints_keep_only_what_was_committed<S: ProducerStore<Connection: Driver>>(
    database: &Database<S>,
) {
    let applied = once(database, "a", async |db| {
        let outer = db.begin().await?;
        insert(&outer, 1).await?;
        let inner = outer.begin().await?;
        insert(&inner, 10).await?;
        inner.rollback().await?;
        outer.commit().await?;

        let violated =
            db.transaction(|tx| Box::pin(async move { insert(tx, 11).await.and(insert(tx, 1).await) })).await;
        let Err(sea_orm::TransactionError::Transaction(error)) = violated else { panic!("{violated:?}") };
        assert!(matches!(error.sql_err(), Some(SqlErr::UniqueConstraintViolation(_))), "{error}");
        db.transaction(|tx| Box::pin(insert(tx, 2))).await?;

        // A parent's rollback ends its children, although a later savepoint has their depth.
        let parent = db.begin().await?;
        insert(&parent, 12).await?;
        let child = parent.begin().await?;
        parent.rollback().await?;
        let (first, second) = (db.begin().await?, db.begin().await?);
        insert(&second, 3).await?;
        insert(&child, 13).await.unwrap_err();
        child.commit().await.unwrap_err();
        second.commit().await?;
        first.commit().await?;

        let (first, second) = (db.begin().await?, db.begin().await?);
        insert(&second, 14).await?;
        assert!(first.commit().await.unwrap_err().to_string().contains("still open"));
        second.commit().await.unwrap_err();

        db.begin_with_config(Some(IsolationLevel::Serializable), None).await.unwrap_err();
        insert(&db.begin().await?, 15).await?;
        insert(db, 4).await?;
        insert(&db.begin().await?.begin().await?, 16).await?;
        Ok(())
    });
    applied.await.unwrap();
    assert_eq!(stored(database).await, [1, 2, 3, 4]);
}

async fn events_commit_or_roll_back_with_their_savepoint<S: ProducerStore<Connection: Driver>>(
    database: &Database<S>,
) {
    let (outbox, sql) = (database.store.new_outbox(), database.store.statements().await);
    let applied = once(database, "a", async |db| {
        outbox.append(&mut *db.sqlx().await?, &[event("by sqlx")]).await?;
        db.execute_raw(sql.append(&event("by statement"))?.into()).await?;
        let dropped = db.begin().await?;
        outbox.append(&mut *dropped.sqlx().await?, &[event("undone")]).await?;
        Ok(())
    });
    applied.await.unwrap();
    assert_eq!(publish_ids(&outbox, 10).await, ["by sqlx", "by statement"]);
}

/// These futures must be `Send`, which the compiler can fail to prove for closures and borrowed connections.
#[tokio::test]
async fn entities_work_in_handlers_and_spawned_tasks() {
    async fn save(db: &mut sqlx::SqliteConnection, id: &i32) -> Result<Handled, Failure> {
        let (db, id) = (SeaOrmConnection::new(db), *id);
        db.transaction(|tx| {
            Box::pin(async move { parcel::ActiveModel::builder().set_id(id).insert(tx).await })
        })
        .await?;
        assert_eq!(parcel::Entity::find().paginate(&db, 10).num_items().await?, u64::try_from(id)?);
        Ok(Handled::Applied)
    }
    let database = Database::sqlite().await;
    let harness = Harness::new(&database, billing_orders().failures_in_database()).await;
    harness.send([aftercommit_core::Message::new("1").with_id("a")]).await;
    let running = harness
        .start(bare(Consumer::new(database.other_store().await, typed_fn(save))).accept_mixed_types())
        .await;
    harness.expect(1, &[]).await;
    stop(running).await;

    let inbox = Deduplicator::builder(database.other_store().await, "billing").start().await.unwrap();
    let webhook = tokio::spawn(async move {
        let id = 2;
        inbox.once("b", async |db| Ok(insert(&SeaOrmConnection::new(db), id).await?)).await?;
        inbox.once("c", async |db| save(db, &(id + 1)).await).await
    });
    assert_eq!(webhook.await.unwrap().unwrap(), Some(Handled::Applied));
    assert_eq!(stored(&database).await, [1, 2, 3]);
    database.remove().await;
}

#[tokio::test]
async fn errors_are_classified_through_every_wrapper() {
    const CONFLICT: &str = "DO $$ BEGIN RAISE EXCEPTION 'planned' USING ERRCODE = '40001'; END $$";
    const OUTAGE: &str = "SELECT pg_terminate_backend(pg_backend_pid())";
    let database = Database::postgres().await;
    let classify = |failure: Failure| database.store.classify(failure.source().unwrap());
    for (sql, fault) in
        [(CONFLICT, Some(Fault::Conflict)), (OUTAGE, Some(Fault::Unavailable)), ("SELECT 1 / 0", None)]
    {
        for wrapper in 0..7 {
            let mut tx = database.store.transaction().await;
            let db = SeaOrmConnection::new(&mut *tx);
            let failure: Failure = match wrapper {
                0 => db.execute_unprepared(sql).await.unwrap_err().into(),
                1 => db.transaction(|tx| tx.execute_unprepared(sql)).await.unwrap_err().into(),
                2 => {
                    let nested = db.transaction::<_, _, Failure>(|tx| {
                        Box::pin(async { Ok(tx.execute_unprepared(sql).await?) })
                    });
                    nested.await.unwrap_err().into()
                }
                3 => Transparent(db.execute_unprepared(sql).await.unwrap_err()).into(),
                4 => anyhow::Error::from(db.transaction(|tx| tx.execute_unprepared(sql)).await.unwrap_err())
                    .into(),
                5 => {
                    let nested = db
                        .transaction(|tx| Box::pin(async { anyhow::Ok(tx.execute_unprepared(sql).await?) }));
                    anyhow::Error::from(nested.await.unwrap_err()).into()
                }
                _ => Failure::caused_by("saving the parcel", db.execute_unprepared(sql).await.unwrap_err()),
            };
            assert_eq!(classify(failure), fault, "{sql} in wrapper {wrapper}");
        }
    }
    assert_eq!(classify(DbErr::ConnectionAcquire(ConnAcquireErr::Timeout).into()), Some(Fault::Unavailable));
    let exhausted = Transparent(DbErr::ConnectionAcquire(ConnAcquireErr::Timeout));
    assert_eq!(classify(exhausted.into()), Some(Fault::Unavailable));
    assert_eq!(classify(DbErr::RecordNotUpdated.into()), None);
    database.remove().await;
}

#[tokio::test]
async fn deadlock_in_a_nested_transaction_spends_no_attempt() {
    struct State {
        schema: String,
        both_locked: Barrier,
        calls: AtomicUsize,
    }
    async fn lock_both(
        db: &mut sqlx::PgConnection,
        order: &[i32; 2],
        state: &State,
    ) -> Result<Handled, Failure> {
        let db = SeaOrmConnection::new(db);
        let savepoint = db.begin().await?;
        let lock = |id| format!("SELECT FROM {}.parents WHERE id = {id} FOR UPDATE", state.schema);
        savepoint.execute_unprepared(&lock(order[0])).await?;
        if state.calls.fetch_add(1, SeqCst) < 2 {
            state.both_locked.wait().await;
        }
        savepoint.execute_unprepared(&lock(order[1])).await?;
        savepoint.commit().await?;
        Ok(Handled::Applied)
    }
    let database = Database::postgres().await;
    database.store.execute("INSERT INTO {s}.parents VALUES (1), (2)").await;
    let harness = Harness::new(&database, billing_orders().failures_in_database()).await;
    harness.send(["[1,2]", "[2,1]"].map(|body| aftercommit_core::Message::new(body).with_id(body))).await;
    let schema = database.store.schema().await.unwrap();
    let state =
        std::sync::Arc::new(State { schema, both_locked: Barrier::new(2), calls: AtomicUsize::new(0) });
    let running = harness
        .start(
            bare(Consumer::new(database.other_store().await, typed_fn(lock_both).with_state(state.clone())))
                .accept_mixed_types(),
        )
        .await;
    harness.expect(2, &[]).await;
    stop(running).await;
    assert!(state.calls.load(SeqCst) > 2);
    assert_eq!(database.sandbox.attempts().await.unwrap(), []);
    database.remove().await;
}
