//! Checks the committed offsets against the database throughout the run, reading the offsets first.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use sqlx::Connection;
use sqlx::postgres::PgConnection;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::super::history::Finding;
use super::super::load;
use super::account::Due;
use super::{Kafka, panic_at};
use crate::database::Database;

const EVERY: Duration = Duration::from_millis(50);
/// The timeout of a database query.
const PATIENCE: Duration = Duration::from_secs(5);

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
    let (went_back, due) = {
        let mut account = kafka.account.lock().unwrap_or_else(PoisonError::into_inner);
        (account.note(&committed), account.due())
    };
    // After a broker restart, offsets occasionally decrease, for reasons not yet known. No message is lost; the
    // messages in between are redelivered.
    if kafka.server.was_down() {
        went_back.iter().for_each(|finding| println!("soak: after a broker restart, {finding}"));
    } else {
        panic_at(&went_back);
    }
    // Query immediately, because a missing effect could be applied moments later.
    let Ok(Ok(applied)) = timeout(PATIENCE, applied(db, conn, &due)).await else {
        *conn = None;
        return None;
    };
    let mut account = kafka.account.lock().unwrap_or_else(PoisonError::into_inner);
    let findings: Vec<Finding> = account.verify(&due, &applied);
    panic_at(&findings);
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
        None => conn.insert(PgConnection::connect_with(&db.outside()).await?),
    };
    let ids: Vec<String> = due.iter().map(|due| load::id(due.number)).collect();
    let sql = "SELECT DISTINCT message_id FROM effects WHERE message_id = ANY ($1)";
    let found: Vec<String> = sqlx::query_scalar(sql).bind(ids).fetch_all(conn).await?;
    Ok(found.iter().filter_map(|id| load::number(id)).collect())
}
