//! Reports the lock that a slow migration is waiting for.

use std::time::Duration;

use crate::output;

/// A migration that takes this long is probably blocked.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// Runs `operation` to completion. If it is slow, prints the result of `blocker` once.
pub(super) async fn with_notice<T>(
    operation: impl Future<Output = T>,
    blocker: impl AsyncFnOnce() -> String,
) -> T {
    let mut operation = std::pin::pin!(operation);
    tokio::select! {
        done = &mut operation => return done,
        () = tokio::time::sleep(NOTICE_AFTER) => {}
    }
    let notice = async { output::err(format!("waiting for a lock: {}", blocker().await)) };
    // Keep polling the operation, so that a slow `blocker` does not delay it.
    tokio::select! {
        done = &mut operation => return done,
        () = notice => {}
    }
    operation.await
}

/// Describes the PostgreSQL sessions that block this role's sessions.
#[cfg(feature = "postgres")]
pub(super) async fn holders(pool: &aftercommit::sql::sqlx::PgPool) -> String {
    use aftercommit::sql::sqlx;

    const HOLDERS: &str = "SELECT DISTINCT h.pid, coalesce(h.application_name, ''), coalesce(h.state, '')
        FROM pg_stat_activity w CROSS JOIN unnest(pg_blocking_pids(w.pid)) AS b (pid) JOIN pg_stat_activity h ON h.pid = b.pid
        WHERE w.datname = current_database() AND w.usename = current_user";
    let query = async {
        let mut conn = pool.begin().await.ok()?;
        sqlx::query_as::<_, (i32, String, String)>(HOLDERS).fetch_all(&mut *conn).await.ok()
    };
    let found = query.await.unwrap_or_default();
    let found = found.iter().map(|(pid, name, state)| {
        format!("session {pid} ({name:?}, {state}) holds it; end its transaction, or run SELECT pg_terminate_backend({pid})")
    });
    let found = found.collect::<Vec<_>>();
    if found.is_empty() {
        return "another session has locked the inbox tables; `SELECT * FROM pg_locks` shows which"
            .to_owned();
    }
    found.join("; ")
}
