//! Handlers that swallow database errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use aftercommit_core::driver::dead_letter;
use aftercommit_core::{HeaderValue, Message};
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_inbox::{Handled, handler_fn};
use sqlx::postgres::PgConnection;
use tokio::time::timeout;

use super::fixture::{Fixture, id, ids};

/// PostgreSQL then turns COMMIT into ROLLBACK, which the driver reports as success.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swallowed_sql_error_is_never_acknowledged_as_applied() {
    let fixture = Fixture::new("swallow").await;
    let calls = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&calls);
    let handler = handler_fn(move |db: &mut PgConnection, message: &Message| {
        let counted = Arc::clone(&counted);
        Box::pin(async move {
            effect(db, id(message), "").await?;
            let always = id(message) == "always";
            if always || (id(message) == "once" && counted.fetch_add(1, Ordering::SeqCst) == 0) {
                let _ = sqlx::query("SELECT 1 / 0").execute(db).await;
            }
            Ok(Handled::Applied)
        })
    });
    let running = fixture.start(fixture.consumer(handler)).await;
    let mut ids = ids(50);
    ids.push("once".to_owned());
    let publisher = fixture.queue.publish(ids.iter().map(String::as_str).chain(["always"]));
    publisher.await;
    fixture.queue.wait_for_dead_letters(1).await;
    fixture.finish([running], &ids).await;
    assert!(calls.load(Ordering::SeqCst) >= 2, "the handler was not retried");

    let mut dead_letters = fixture.queue.broker.dead_letters(&fixture.queue.subscription).await.unwrap();
    let dead_letter =
        timeout(TIMEOUT, dead_letters.recv(1)).await.unwrap().unwrap().into_iter().next().unwrap();
    let get = |name| dead_letter.message.headers.get(name);
    assert_eq!(dead_letter.message.id.as_deref(), Some(&b"always"[..]));
    assert_eq!(get(dead_letter::header::CLASS).and_then(HeaderValue::as_str), Some("transient"));
    assert_eq!(get(dead_letter::header::ATTEMPTS).and_then(HeaderValue::as_i64), Some(3));
}
