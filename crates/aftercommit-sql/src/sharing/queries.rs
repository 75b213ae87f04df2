//! Sends the periodic queries of all subscriptions as one statement.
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

/// Runs a frequent query. While its results are idle, it is combined with others and [unguarded](Database::select_unguarded). After
/// any other result or an error, it runs at once and alone.
pub(crate) async fn poll(
    db: &dyn Database,
    call: &'static str,
    sql: String,
    is_idle: fn(&[Row]) -> bool,
) -> Result<Vec<Row>, StoreError> {
    let sharing = db.sharing();
    let was_idle = sharing.idle_polls.lock().contains(&sql);
    let result = if was_idle {
        let run = |all: Vec<String>| async move { db.select_unguarded(call, &union(&all)).await };
        sharing.queries.run(call, sql.clone(), run).await.map(|(index, rows)| rows_of(index, &rows))
    } else {
        db.select(call, &sql).await
    };
    if result.as_deref().is_ok_and(is_idle) {
        sharing.idle_polls.lock().insert(sql);
    } else {
        sharing.idle_polls.lock().remove(&sql);
    }
    result
}

fn union(queries: &[String]) -> String {
    let numbered =
        queries.iter().enumerate().map(|(index, sql)| format!("SELECT {index}, q.* FROM ({sql}) AS q"));
    Vec::from_iter(numbered).join(" UNION ALL ")
}

fn rows_of(index: usize, rows: &[Row]) -> Vec<Row> {
    rows.iter().filter(|row| row.count(0) == index as u64).map(|row| Row(row.0[1..].to_vec())).collect()
}
