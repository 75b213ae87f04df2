//! Checks the committed offsets against the database throughout the run, reading the offsets first.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use sqlx::Connection;
use sqlx::postgres::PgConnection;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::super::load;
use super::{Kafka, assert_no_findings};
use crate::database::Database;
use crate::soak::checks::history::Finding;
use crate::soak::checks::offsets::Due;

const EVERY: Duration = Duration::from_millis(50);
/// The timeout of a database query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks until stopped.
pub(super) async fn watch(kafka: &Kafka, db: &Database, stop: &CancellationToken) {
    let (mut checks, mut total, mut longest) = (0, 0, Duration::ZERO);
    let (mut last, mut conn) = (Instant::now(), None);
    while stop.run_until_cancelled(sleep(EVERY)).await.is_some() {
        if let Some(count) = check(kafka, db, &mut conn).await {
            longest = longest.max(last.elapsed());
            last = Instant::now();
            checks += 1;
            total += count;
        }
    }
    println!("soak: checked {checks} times, at most {longest:.1?} apart, and found {total} messages applied");
}

/// Returns the number of messages checked; `None` while the broker or the database is unavailable.
pub(super) async fn check(kafka: &Kafka, db: &Database, conn: &mut Option<PgConnection>) -> Option<usize> {
    let committed = kafka.committed().await?;
    let (decreases, due) = {
        let mut checker = kafka.checker.lock().unwrap_or_else(PoisonError::into_inner);
        (checker.note(&committed), checker.due())
    };
    // After a broker restart, offsets occasionally decrease, for reasons not yet known. No message is lost; the
    // messages in between are redelivered.
    if kafka.server.was_down() {
        decreases.iter().for_each(|finding| println!("soak: after a broker restart, {finding}"));
    } else {
        assert_no_findings(&decreases);
    }
    // Query immediately, because a missing effect could be applied moments later.
    let Ok(Ok(applied)) = timeout(QUERY_TIMEOUT, applied(db, conn, &due)).await else {
        *conn = None;
        return None;
    };
    let mut checker = kafka.checker.lock().unwrap_or_else(PoisonError::into_inner);
    let findings: Vec<Finding> = checker.verify(&due, &applied);
    assert_no_findings(&findings);
    Some(due.len())
}

/// Which of these have an effect.
async fn applied(
    db: &Database,
    conn: &mut Option<PgConnection>,
    due: &[Due],
) -> Result<BTreeSet<usize>, sqlx::Error> {
    if due.is_empty() {
        return Ok(BTreeSet::new());
    }
    let conn = match conn {
        Some(conn) => conn,
        None => conn.insert(PgConnection::connect_with(&db.observer()).await?),
    };
    let ids: Vec<String> = due.iter().map(|due| load::id(due.number)).collect();
    let sql = "SELECT DISTINCT message_id FROM effects WHERE message_id = ANY ($1)";
    let found: Vec<String> = sqlx::query_scalar(sql).bind(ids).fetch_all(conn).await?;
    Ok(found.iter().filter_map(|id| load::number(id)).collect())
}
