//! Sends the periodic queries of all subscriptions or routes as one statement.
//!
//! The queries of one call must have the same columns, with distinct names. Their rows have no order.

use aftercommit_core::StoreError;

use crate::executor::{Database, Row};

/// Runs a query together with the concurrent ones of the same call.
pub(crate) async fn select(
    db: &dyn Database,
    call: &'static str,
    sql: String,
) -> Result<Vec<Row>, StoreError> {
    let run = |all: Vec<String>| async move { db.select(call, &union(&all)).await };
    db.sharing().queries.run(call, sql, run).await.map(|(index, rows)| rows_of(index, &rows))
}

/// Runs a frequent query. `probe` returns at most one row with one column, and none if the query's result would be idle.
///
/// While its results are idle, only the probe runs, [unguarded](Database::select_unguarded) and in one statement with those of all other
/// polls. There are then no rows. After any other result or an error, the query runs at once and alone.
pub(crate) async fn poll(
    db: &dyn Database,
    call: &'static str,
    sql: String,
    probe: &str,
    is_idle: fn(&[Row]) -> bool,
) -> Result<Vec<Row>, StoreError> {
    let sharing = db.sharing();
    let was_idle = sharing.idle_polls.lock().contains(&sql);
    let has_rows = if was_idle { has_row(db, probe).await } else { Ok(true) };
    let result = match has_rows {
        Ok(true) => db.select(call, &sql).await,
        Ok(false) => Ok(Vec::new()),
        Err(error) => Err(error),
    };
    if result.as_deref().is_ok_and(is_idle) {
        sharing.idle_polls.lock().insert(sql);
    } else {
        sharing.idle_polls.lock().remove(&sql);
    }
    result
}

async fn has_row(db: &dyn Database, probe: &str) -> Result<bool, StoreError> {
    const CALL: &str = "polling pauses and stored messages";
    let run = |all: Vec<String>| async move { db.select_unguarded(CALL, &union(&all)).await };
    let (index, rows) = db.sharing().queries.run(CALL, probe.to_owned(), run).await?;
    Ok(!rows_of(index, &rows).is_empty())
}

fn union(queries: &[String]) -> String {
    let numbered =
        queries.iter().enumerate().map(|(index, sql)| format!("SELECT {index}, q.* FROM ({sql}) AS q"));
    Vec::from_iter(numbered).join(" UNION ALL ")
}

fn rows_of(index: usize, rows: &[Row]) -> Vec<Row> {
    rows.iter().filter(|row| row.count(0) == index as u64).map(|row| Row(row.0[1..].to_vec())).collect()
}
