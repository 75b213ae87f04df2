//! Handlers that make a healthy database appear unavailable or in conflict. Their messages use up attempts and are
//! dead-lettered without blocking others.

use aftercommit_core::Message;
use aftercommit_end_to_end::database::effect;
use aftercommit_inbox::{Handled, handler_fn};
use sqlx::Connection;
use sqlx::postgres::PgConnection;

use super::fixture::{Fixture, id, ids};

async fn misbehave(db: &mut PgConnection, name: &str) -> Result<(), sqlx::Error> {
    const TERMINATE: &str = "SELECT pg_terminate_backend(pg_backend_pid())";
    match name {
        "disconnect" => drop(sqlx::query(TERMINATE).execute(db).await),
        "disconnect_in_savepoint" => {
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
    let fixture = Fixture::new(name).await;
    fixture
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
    let running = fixture.start(fixture.consumer(handler)).await;
    let ids = ids(30);
    let (before, after) = ids.split_at(10);
    fixture.queue.publish(before.iter().map(String::as_str).chain([name])).await;
    fixture.queue.publish(after).await;
    fixture.queue.wait_for_dead_letters(1).await;
    fixture.finish([running], &ids).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swallowed_disconnect_is_dead_lettered() {
    is_dead_lettered_alone("disconnect").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnect_swallowed_in_a_savepoint_is_dead_lettered() {
    is_dead_lettered_alone("disconnect_in_savepoint").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_error_at_every_commit_is_dead_lettered() {
    is_dead_lettered_alone("broken_at_commit").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_copy_is_dead_lettered() {
    is_dead_lettered_alone("unfinished_copy").await;
}
