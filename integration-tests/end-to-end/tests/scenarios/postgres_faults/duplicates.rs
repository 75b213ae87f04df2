//! Duplicates that wait for each other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_core::{Failure, Message, RetryPolicy};
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::{Handled, Handler, handler_fn};
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;
use tokio::sync::Notify;

use super::fixture::{Fixture, id};

/// The first call waits for `resume`, then fails if `fails` is set.
fn slow(fails: bool, calls: &Arc<AtomicU32>, resume: &Arc<Notify>) -> impl Handler<PgInbox> + use<> {
    let (calls, resume) = (Arc::clone(calls), Arc::clone(resume));
    handler_fn(move |db: &mut PgConnection, message: &Message| {
        let (calls, resume) = (Arc::clone(&calls), Arc::clone(&resume));
        Box::pin(async move {
            effect(db, id(message), "").await?;
            if calls.fetch_add(1, Ordering::SeqCst) == 0 {
                resume.notified().await;
                if fails {
                    return Err(Failure::transient("the first one fails"));
                }
            }
            Ok(Handled::Applied)
        })
    })
}

/// Two instances get a copy each, and the second one's claim waits for the first one's transaction.
async fn two_copies(name: &str, fails: bool) -> (Fixture, u32) {
    let fixture = Fixture::new(name).await;
    let (calls, resume) = (Arc::new(AtomicU32::new(0)), Arc::new(Notify::new()));
    let soon = RetryPolicy::new([Duration::from_secs(1)]).unwrap().with_max_local_delay(Duration::ZERO);
    let subscription = fixture.queue.subscription.clone().with_prefetch(1).unwrap().with_retry(soon);
    fixture.queue.broker.declare(&subscription).await.unwrap();
    let mut running = Vec::new();
    for _ in 0..2 {
        let consumer = fixture.consumer(slow(fails, &calls, &resume)).lanes(1).max_batch(1);
        running.push(consumer.start(fixture.queue.broker.clone(), subscription.clone()).await.unwrap());
    }
    fixture.queue.publish(["X"]).await;
    until_true("the first handler runs", TIMEOUT, || calls.load(Ordering::SeqCst) == 1).await;
    fixture.queue.publish(["X"]).await;
    fixture.db.until_blocked("the second copy waits for the lock").await;
    resume.notify_one();
    fixture.db.expect_one_effect_each(&["X".to_owned()], TIMEOUT).await;
    fixture.queue.publish(["X"]).await;
    let settled = || fixture.outcomes("applied") == 1 && fixture.outcomes("duplicate") == 2;
    until_true("one applied, two duplicates", TIMEOUT, settled).await;
    fixture.finish(running, &["X".to_owned()]).await;
    fixture.queue.wait_for_dead_letters(0).await;
    assert_eq!(fixture.log_lines("25P02").await, Vec::<String>::new());
    let calls = calls.load(Ordering::SeqCst);
    (fixture, calls)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_that_waited_for_a_commit_is_a_duplicate() {
    let (fixture, calls) = two_copies("commits", false).await;
    assert_eq!(calls, 1);
    fixture.db.assert_no_failed_attempts().await;
    // The claim's brief wait may time out.
    let mut errors = fixture.log_lines("ERROR").await;
    errors.retain(|line| !line.contains("55P03"));
    assert_eq!(errors, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_that_waited_for_a_rollback_is_handled() {
    let (fixture, calls) = two_copies("rolls_back", true).await;
    assert_eq!(calls, 2, "expected one call for each copy");
    let first =
        "SELECT count(*) FROM inbox_attempts WHERE failures = 1 AND last_error = 'the first one fails'";
    assert_eq!(fixture.db.number(first).await, 1);
}
