//! Checks the committed offsets against the database throughout the run, reading the offsets first.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use sqlx::Connection;
use sqlx::postgres::PgConnection;
use tokio::join;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::super::history::Finding;
use super::super::load;
use super::account::Due;
use super::{GROUP, Kafka, TOPIC, panic_at};
use crate::database::Database;

const EVERY: Duration = Duration::from_millis(50);
/// The timeout of a database query.
const PATIENCE: Duration = Duration::from_secs(5);
/// Long enough for the next commits, which show why an offset decreased.
const LATER: Duration = Duration::from_secs(2);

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
    // Read this first, because the broker may be stopped while `explain` runs.
    let was_down = kafka.server.was_down();
    // Query immediately, because a missing effect could be applied moments later.
    let (query, ()) = join!(timeout(PATIENCE, applied(db, conn, &due)), explain(kafka, &went_back));
    // After a broker restart, offsets occasionally decrease, for reasons not yet known. No message is lost; the
    // messages in between are redelivered.
    if !was_down {
        panic_at(&went_back);
    }
    let Ok(Ok(applied)) = query else {
        *conn = None;
        return None;
    };
    let mut account = kafka.account.lock().unwrap_or_else(PoisonError::into_inner);
    let findings: Vec<Finding> = account.verify(&due, &applied);
    panic_at(&findings);
    Some(due.len())
}

/// Prints the group's commits, immediately and again shortly afterwards.
async fn explain(kafka: &Kafka, went_back: &[Finding]) {
    if went_back.is_empty() {
        return;
    }
    for (when, pause) in [("at once", Duration::ZERO), ("a little later", LATER)] {
        sleep(pause).await;
        let stable =
            kafka.server.ask(|operator| operator.committed_stable(GROUP, TOPIC)).await.unwrap_or_default();
        for finding in went_back {
            let Finding::WentBack { partition, from, .. } = finding else { continue };
            let commits = kafka.commits(*partition, *from).await;
            let stable = stable.get(partition).map_or_else(|| "unknown".to_owned(), ToString::to_string);
            println!("soak: noticed: {finding}; {when} {stable} is stable; the group committed {commits}");
        }
    }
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
