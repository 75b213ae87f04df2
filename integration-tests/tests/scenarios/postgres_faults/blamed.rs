//! Handlers that make a healthy database appear unavailable or in conflict. Their messages use up attempts and are
//! dead-lettered without blocking others.

use aftercommit_core::Message;
use aftercommit_inbox::{Handled, handler_fn};
use aftercommit_integration_tests::database::effect;
use sqlx::Connection;
use sqlx::postgres::PgConnection;

use super::stage::{Stage, id, ids};

async fn misbehave(db: &mut PgConnection, name: &str) -> Result<(), sqlx::Error> {
    const TERMINATE: &str = "SELECT pg_terminate_backend(pg_backend_pid())";
    match name {
        "suicide" => drop(sqlx::query(TERMINATE).execute(db).await),
        "suicide_in_a_savepoint" => {
            let mut savepoint = db.begin().await?;
            if sqlx::query(TERMINATE).execute(&mut *savepoint).await.is_err() {
                drop(savepoint.rollback().await);
            }
        }
        "broken_at_commit" => {
            sqlx::query("INSERT INTO refused VALUES (1)").execute(db).await?;
        }
        "unfinished_copy" => {
            let mut copy = db.copy_in_raw("COPY refused FROM STDIN").await?;
            copy.send(&b"1\n"[..]).await?;
        }
        _ => {}
    }
    Ok(())
}

async fn is_dead_lettered_alone(name: &'static str) {
    let stage = Stage::new(name).await;
    stage
        .db
        .run(
            "CREATE TABLE refused (n int);
             CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS
                 $$BEGIN RAISE 'no' USING ERRCODE = 'XX000'; END$$;
             CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON refused DEFERRABLE INITIALLY DEFERRED
                 FOR EACH ROW EXECUTE FUNCTION refuse()",
        )
        .await;
    let handler = handler_fn(|db: &mut PgConnection, message: &Message| {
        Box::pin(async move {
            effect(db, id(message), "").await?;
            misbehave(db, id(message)).await?;
            Ok(Handled::Applied)
        })
    });
    let running = stage.start(stage.consumer(handler)).await;
    let ids = ids(30);
    let (before, after) = ids.split_at(10);
    stage.queue.publish(before.iter().map(String::as_str).chain([name])).await;
    stage.queue.publish(after).await;
    stage.queue.has_dead_letters(1).await;
    stage.finish([running], &ids).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swallowed_end_of_its_own_connection() {
    is_dead_lettered_alone("suicide").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swallowed_end_of_its_own_connection_in_a_savepoint() {
    is_dead_lettered_alone("suicide_in_a_savepoint").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_is_never_answered_clearly() {
    is_dead_lettered_alone("broken_at_commit").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_is_left_unfinished() {
    is_dead_lettered_alone("unfinished_copy").await;
}
