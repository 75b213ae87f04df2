//! Counts stored messages.

use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::Query;
use aftercommit_inbox::driver::dead_letters::{Backlog, Cause, Matches, Span, Stats};

use super::rows::text;
use super::{Admin, conditions};
use crate::executor::{Row, list};

pub(super) async fn matches(admin: &Admin, query: &Query) -> Result<Matches, StoreError> {
    let sql = format!(
        "SELECT consumer_name || '', count(*), min(id), max(id), {} FROM {{failures}} WHERE {} GROUP BY 1 ORDER BY 1",
        list(
            ["max(due_at)", &format!("max({})", conditions::time(admin.0.dialect()))]
                .map(admin.0.dialect().clock.micros_of)
        ),
        conditions::matching(&*admin.0, query),
    );
    let rows = admin.read(&sql).await?;
    let mut matches = Matches::default();
    matches.consumers = rows.iter().filter_map(|row| Some((text(row, 0)?, row.count(1)))).collect();
    let spans =
        rows.iter().filter_map(|row| Some(Span::new(row.int(2)?, row.int(3)?, row.time(4)?, row.time(5)?)));
    matches.span = spans.reduce(|a, b| {
        Span::new(
            a.first.min(b.first),
            a.last.max(b.last),
            a.due_by.max(b.due_by),
            a.failed_by.max(b.failed_by),
        )
    });
    Ok(matches)
}

pub(super) async fn causes(admin: &Admin, query: &Query, limit: usize) -> Result<Stats, StoreError> {
    let sql = format!(
        "SELECT consumer_name || '', failure_class, cause, count(*), min(last_error), {}, {} \
         FROM {{failures}} WHERE {} GROUP BY 1, 2, 3 ORDER BY 4 DESC, 1, 2, 3 LIMIT {limit}",
        list(["min(last_failed_at)", "max(last_failed_at)"].map(admin.0.dialect().clock.micros_of)),
        admin.0.dialect().to_integer("sum(count(*)) OVER ()"),
        conditions::matching(&*admin.0, query),
    );
    let mut stats = Stats::default();
    for row in &admin.read(&sql).await? {
        let mut cause = Cause::default();
        cause.consumer = text(row, 0).unwrap_or_default();
        cause.count = row.count(3);
        stats.total = row.count(7);
        [cause.failure_class, cause.cause, cause.example] = [1, 2, 4].map(|column| text(row, column));
        cause.oldest = row.time(5);
        cause.newest = row.time(6);
        stats.causes.push(cause);
    }
    Ok(stats)
}

pub(super) async fn backlogs(admin: &Admin, query: &Query) -> Result<Vec<Backlog>, StoreError> {
    let dialect = admin.0.dialect();
    let sql = format!(
        "SELECT b.*, (SELECT {} FROM {{failure_keys}} AS k WHERE k.consumer_name = b.consumer AND k.source = b.source) \
         FROM (SELECT consumer_name || '' AS consumer, source, {} FROM {{failures}} \
         WHERE key_id >= '' AND state <> 'dead' AND {} GROUP BY 1, 2) AS b ORDER BY 1, 2",
        dialect.clock.micros_between("min(due_at)", dialect.clock.now),
        list(
            ["waiting", "retrying", "early"]
                .map(|state| format!("count(CASE WHEN state = '{state}' THEN 1 END) AS {state}"))
        ),
        conditions::scope(dialect, query),
    );
    let backlog = |row: &Row| {
        let mut backlog = Backlog::default();
        [backlog.consumer, backlog.source] = [0, 1].map(|column| text(row, column).unwrap_or_default());
        [backlog.waiting, backlog.retrying, backlog.early] = [2, 3, 4].map(|column| row.count(column));
        backlog.overdue_seconds = row.count(5) / 1_000_000;
        backlog
    };
    Ok(admin.read(&sql).await?.iter().map(backlog).collect())
}
